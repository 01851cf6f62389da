package access

import (
	"errors"
	"fmt"
	"time"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/cmd/internal/secrets"
	"github.com/coordd/coordd/recipes/retry"
)

var secretSwitchCommand = cli.Command{
	Use:   "switch",
	Short: "Make the machines of an open cluster call each other with TLS",
	Long: `Make the machines of an open cluster call each other with TLS. It changes the peer URLs of one member after the other
to https, those of the leader last, and stops if a member does not answer.
Before, restart each machine with --secret-file and --allow-plain. If one lacks the secret, nothing changes.

From then on, no machine starts without the secret. If the command is interrupted, repeat it.`,
	Example: `  coordctl secret switch`,
	Formats: output.SimpleFormat,
	Needs:   cli.NeedsRoot,
	Run:     func(r cli.Request) error { return r.Connect(switchToSecret) },
}

// reportAge is for how long a member reuses the answers of the others.
const reportAge = time.Second

func switchToSecret(r cli.Request) error {
	report, err := AwaitSecrets(r, SettleTime, nil, (*secrets.Report).Agrees)
	if err != nil {
		return err
	}
	if err := report.Disagreement(); err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	if len(report.Machines[0].Fingerprints) == 0 {
		return errors.New("nothing was changed: no machine has a secret. " + report.FirstStep())
	}
	for _, m := range report.SwitchOrder() {
		if err := switchMember(r, m); err != nil {
			return fmt.Errorf("the switch has stopped at %s; repeat the command to finish it: %w", m.Name, err)
		}
		r.Notef("Switched %s.", m.Name)
	}
	if report, err = AwaitSecrets(r, SettleTime+r.CommandTimeout, nil, (*secrets.Report).Switched); err != nil {
		return err
	}
	if !report.Switched() {
		return errors.New("not all machines have confirmed the switch; see 'coordctl secret status'")
	}
	WarnOfDiscovery(r, report)
	next, _ := report.NextStep() // they agree
	_, err = fmt.Fprintf(r.Stdout, "All machines call each other with TLS.\n%s\n", next.Text)
	return err
}

// switchMember makes the others reconnect to a member with TLS, and waits until all members answer and have a leader.
func switchMember(r cli.Request, m secrets.PlainMember) error {
	err := r.Timed(func(r cli.Request) error {
		_, err := r.MemberUpdate(r.Ctx, m.ID, m.NewURLs)
		return err
	})
	if err != nil {
		return err
	}
	if !retry.Sleep(r.Ctx, reportAge) {
		return r.Ctx.Err()
	}
	report, err := AwaitSecrets(r, SettleTime+r.CommandTimeout, nil, (*secrets.Report).Agrees)
	if err != nil {
		return err
	}
	return report.Disagreement()
}

// WarnOfDiscovery prints the report's warning about discovery, if there is one.
func WarnOfDiscovery(r cli.Request, s *secrets.Report) {
	if warning := s.DiscoveryWarning(); warning != "" {
		r.Notef("%s", warning)
	}
}
