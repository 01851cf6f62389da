package access

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/cluster"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/cmd/internal/secrets"
	"github.com/coordd/coordd/proto/coordv1"
)

func secretStatusCommand(f *pflag.FlagSet) cli.Command {
	lost := f.StringSlice("lost", nil, "names of observers that are lost or stolen: they get no new secret, so do not wait for them")
	return cli.Command{
		Use:   "status",
		Short: "Show which secrets the machines use, and the next step",
		Long: `Show the fingerprints of the secrets that each member and observer uses, and the next step of a change of the secret
or of the move of an open cluster. It also names members whose --client-names differ, and users with a certificate of an
old secret.

It exits with 1 while the next step is not safe: if the machines differ, a member does not answer, a file cannot be used,
or an observer of --lost can get a vote.
Observers that are off or cut off are not listed: check that none is missing.

A stolen machine may continue as an observer after 'member remove', until its secret is deleted. Name it with --lost.`,
		Example: `  coordctl secret status
  coordctl secret status --lost n4`,
		Formats: output.RecordFormats,
		Run: func(r cli.Request) error {
			return r.Connect(func(r cli.Request) error { return showSecrets(r, *lost) })
		},
	}
}

func showSecrets(r cli.Request, lost []string) error {
	report, err := AwaitSecrets(r, SettleTime, lost, (*secrets.Report).Agrees)
	if err != nil {
		return err
	}
	next, unsafe := report.NextStep()
	report.Safe, report.Next = unsafe == nil, next.Text
	if err := r.Print(output.Result{JSON: report, Text: func(t *output.Text) { writeSecrets(t, report) }}); err != nil {
		return err
	}
	if report.Safe {
		WarnOfDiscovery(r, report)
	}
	return unsafe
}

// SettleTime is how long the reports of the machines may lag behind their files and restarts.
const SettleTime = 3 * time.Second

// AwaitSecrets returns the first report that is good enough, or after the timeout the last one.
func AwaitSecrets(r cli.Request, timeout time.Duration, lost []string, enough func(*secrets.Report) bool) (*secrets.Report, error) {
	report := &secrets.Report{LostNames: lost}
	ctx, cancel := context.WithCancelCause(r.Ctx)
	defer cancel(nil)
	limit := time.AfterFunc(r.CommandTimeout, func() { cancel(context.DeadlineExceeded) })
	defer limit.Stop()
	stream, err := coordv1.NewMembersClient(r.ActiveConnection()).Observe(ctx, &coordv1.ObserveMembersRequest{}, grpc.WaitForReady(true))
	if err != nil {
		return nil, noView(ctx, err)
	}
	for first := true; first || !enough(report); first = false {
		view, err := stream.Recv()
		if err != nil && !first && ctx.Err() != nil {
			break
		}
		if err != nil {
			return nil, noView(ctx, err)
		}
		if report.Update(view, time.Now()); first {
			limit.Reset(timeout)
		}
	}
	if !report.Agrees() { // then there may be no leader to ask
		return report, nil
	}
	return report, r.Timed(func(r cli.Request) error {
		if err := report.AskCluster(r.Ctx, r.Client); err != nil {
			return err
		}
		return askCandidates(r, report)
	})
}

// noView returns the error of a call for the first report.
func noView(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return cli.IfUnimplemented(rpctypes.Error(err), errors.New("only coordd can use a secret"))
}

// askCandidates finds the lost observers that can get a vote.
func askCandidates(r cli.Request, s *secrets.Report) error {
	if len(s.Lost) == 0 {
		return nil
	}
	plan, err := cluster.AskPlan(r)
	for _, o := range plan.GetCandidates() {
		if slices.Contains(s.LostNames, o.GetName()) {
			s.MayVote = append(s.MayVote, o.GetName())
		}
	}
	return err
}

func writeSecrets(t *output.Text, s *secrets.Report) {
	t.Line("MACHINE\tROLE\tSIGNS WITH\tALSO TRUSTS\tNOTE")
	for _, m := range s.Machines {
		signs, trusts, note := "-", "-", m.Error
		if len(m.Fingerprints) > 0 {
			signs, trusts = m.Fingerprints[0], cmp.Or(strings.Join(m.Fingerprints[1:], ","), "-")
		}
		if note == "" && m.AllowPlain {
			note = "not protected: --allow-plain"
		} else if note == "" && len(m.Fingerprints) > 0 && len(s.SwitchOrder()) > 0 {
			note = "refuses clients without TLS: no --allow-plain"
		}
		t.Linef("%s\t%s\t%s\t%s\t%s", t.Cell([]byte(m.Name)), m.Role, signs, trusts, t.Cell([]byte(note)))
	}
	for _, m := range s.Lost {
		t.Linef("%s\t%s\t-\t-\tlost, but still connected", t.Cell([]byte(m.Name)), m.Role)
	}
	t.Align(0)
	for _, note := range s.MissingNames() {
		t.Linef("\n%s", note)
	}
	if s.Next != "" {
		t.Linef("\n%s", s.Next)
	}
}
