package main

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

	"github.com/coordd/coordd/cmd/internal/secrets"
	"github.com/coordd/coordd/proto/coordv1"
)

func secretStatusCommand(f *pflag.FlagSet) command {
	lost := f.StringSlice("lost", nil, "names of observers that are lost or stolen: they get no new secret, so do not wait for them")
	return command{
		use:   "status",
		short: "Show which secrets the machines use, and the next step",
		long: `Show the fingerprints of the secrets that each member and observer uses, and the next step of a change of the secret
or of the move of an open cluster. It also names members whose --client-names differ, and users with a certificate of an
old secret.

It exits with 1 while the next step is not safe: if the machines differ, a member does not answer, a file cannot be used,
or an observer of --lost can get a vote.
Observers that are off or cut off are not listed: check that none is missing.

A stolen machine may go on as an observer after 'member remove', until its secret is deleted. Name it with --lost.`,
		example: `  coordctl secret status
  coordctl secret status --lost n4`,
		formats: recordFormats,
		run: func(r request) error {
			return r.connect(r.endpoints, func(r request) error { return showSecrets(r, *lost) })
		},
	}
}

func showSecrets(r request, lost []string) error {
	report, err := r.awaitSecrets(settleTime, lost, (*secrets.Report).Agrees)
	if err != nil {
		return err
	}
	next, unsafe := report.NextStep()
	report.Safe, report.Next = unsafe == nil, next.Text
	if err := r.print(result{json: report, text: func(t *text) { t.secrets(report) }}); err != nil {
		return err
	}
	if report.Safe {
		r.warnOfDiscovery(report)
	}
	return unsafe
}

// settleTime is how long the reports of the machines may lag behind their files and restarts.
const settleTime = 3 * time.Second

// awaitSecrets returns the first report that is good enough, or after the timeout the last one.
func (r request) awaitSecrets(timeout time.Duration, lost []string, enough func(*secrets.Report) bool) (*secrets.Report, error) {
	report := &secrets.Report{LostNames: lost}
	ctx, cancel := context.WithCancelCause(r.ctx)
	defer cancel(nil)
	limit := time.AfterFunc(r.commandTimeout, func() { cancel(context.DeadlineExceeded) })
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
	return report, r.timed(func(r request) error {
		if err := report.AskCluster(r.ctx, r.Client); err != nil {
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
	return ifUnimplemented(rpctypes.Error(err), errors.New("only coordd can use a secret"))
}

// askCandidates finds the lost observers that can get a vote.
func askCandidates(r request, s *secrets.Report) error {
	if len(s.Lost) == 0 {
		return nil
	}
	plan, err := askPlan(r)
	for _, o := range plan.GetCandidates() {
		if slices.Contains(s.LostNames, o.GetName()) {
			s.MayVote = append(s.MayVote, o.GetName())
		}
	}
	return err
}

func (t *text) secrets(s *secrets.Report) {
	t.line("MACHINE\tROLE\tSIGNS WITH\tALSO TRUSTS\tNOTE")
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
		t.linef("%s\t%s\t%s\t%s\t%s", t.cell([]byte(m.Name)), m.Role, signs, trusts, t.cell([]byte(note)))
	}
	for _, m := range s.Lost {
		t.linef("%s\t%s\t-\t-\tlost, but still connected", t.cell([]byte(m.Name)), m.Role)
	}
	t.align(0)
	for _, note := range s.MissingNames() {
		t.linef("\n%s", note)
	}
	if s.Next != "" {
		t.linef("\n%s", s.Next)
	}
}
