package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/coordd/coordd/cmd/internal/secrets"
	"github.com/coordd/coordd/recipes/retry"
)

var secretSwitchCommand = command{
	use:   "switch",
	short: "Make the machines of an open cluster call each other with TLS",
	long: `Make the machines of an open cluster call each other with TLS. It changes the peer URLs of one member after the other
to https, those of the leader last, and stops if a member does not answer.
Before, restart each machine with --secret-file and --allow-plain. If one lacks the secret, nothing changes.

From then on, no machine starts without the secret. If the command is interrupted, repeat it.`,
	example: `  coordctl secret switch`,
	formats: simpleFormat,
	run:     func(r request) error { return r.connect(r.endpoints, switchToSecret) },
}

// reportAge is for how long a member reuses the answers of the others.
const reportAge = time.Second

func switchToSecret(r request) error {
	report, err := r.awaitSecrets(settleTime, nil, (*secrets.Report).Agrees)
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
		r.notef("Switched %s.", m.Name)
	}
	if report, err = r.awaitSecrets(settleTime+r.commandTimeout, nil, (*secrets.Report).Switched); err != nil {
		return err
	}
	if !report.Switched() {
		return errors.New("not all machines have confirmed the switch; see 'coordctl secret status'")
	}
	r.warnOfDiscovery(report)
	next, _ := report.NextStep() // they agree
	_, err = fmt.Fprintf(r.stdout, "All machines call each other with TLS.\n%s\n", next.Text)
	return err
}

// switchMember makes the others reconnect to a member with TLS, and waits until all members answer and have a leader.
func switchMember(r request, m secrets.PlainMember) error {
	err := r.timed(func(r request) error {
		_, err := r.MemberUpdate(r.ctx, m.ID, m.NewURLs)
		return err
	})
	if err != nil {
		return err
	}
	if !retry.Sleep(r.ctx, reportAge) {
		return r.ctx.Err()
	}
	report, err := r.awaitSecrets(settleTime+r.commandTimeout, nil, (*secrets.Report).Agrees)
	if err != nil {
		return err
	}
	return report.Disagreement()
}

func (r request) warnOfDiscovery(s *secrets.Report) {
	if warning := s.DiscoveryWarning(); warning != "" {
		r.notef("%s", warning)
	}
}
