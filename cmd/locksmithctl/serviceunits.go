package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/spf13/cobra"

	"github.com/coordd/coordd/locksmith/app"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/retry"
)

// These are the commands that lock-leader@, lock-timer@ and lock-guard@ run.

// exitUnfit tells systemd not to start lock-leader@ again. It is EX_CONFIG of sysexits.h.
const exitUnfit = 78

func newServiceLeadCommand(s *session) *cobra.Command {
	var q app.ServiceRequest
	var check string
	cmd := s.holderCommand(&q, &cobra.Command{
		Use:   "lead UNIT",
		Short: "Run a service while this machine leads; lock-leader@.service runs this",
		Long: `lead stands for election, and runs the service UNIT while this machine leads. The service gets COORDD_TOKEN and the other
variables of 'coordctl run'. lead waits through outages for ever.

The machine hands over when the service fails or is stopped, when systemd has restarted it after three failures without a stable
minute, or when --check has failed three times in a row. It then stays out of the election for 10 s, and twice as long after
each further failure, up to 5 minutes.

If the store does not renew the lease, the service is stopped, and its processes are killed 2 s before the lease can end.

Exit codes:
  1   it failed, and systemd starts it again
  78  the service or a setting is unfit, so systemd does not start it again`,
		Example: `  systemctl enable --now lock-leader@scheduler`,
	}, func(ctx context.Context) (err error) {
		if q.Check, err = s.parseCheck(check); err != nil {
			return &app.Error{Text: "--check: " + err.Error()}
		}
		if q.Deadline <= 0 {
			return &app.Error{Text: fmt.Sprintf("--deadline %v must be above 0", human.Duration(q.Deadline))}
		}
		return s.machine.Lead(ctx, &q)
	})
	cmd.Flags().StringVar(&check, "check", "", `command that must exit with 0 on the leader, every 5 s; split at spaces, or a list: [/bin/sh, -c, "a | b"]`)
	cmd.Flags().DurationVar(&q.Deadline, "deadline", time.Minute, "how long a start may wait for other units, and a started service for its first passing --check")
	return cmd
}

func newServiceTimerCommand(s *session) *cobra.Command {
	var q app.ServiceRequest
	return s.holderCommand(&q, &cobra.Command{
		Use:   "timer UNIT",
		Short: "Run the service of a timer once for each due time; lock-timer@.service runs this",
		Long: `timer holds back a start of the service UNIT until this machine has the lock. It skips the start if any machine has
run the job for the latest due time of the timer's OnCalendar=. The rules are those of 'coordctl run --schedule', and
'coordctl jobs' shows the runs. A start by hand waits for the lock, and then runs. It counts for the latest due time
if that is still open, as after 'coordctl jobs retry'.

timer supports only a service that stands alone: it conflicts with no unit but targets, and only its timer's elapsing starts
it. For other jobs, use 'coordctl run --schedule': see docs/guides/jobs.md.`,
		Example: `  systemctl enable --now lock-timer@report`,
	}, func(ctx context.Context) error { return s.machine.RunTimer(ctx, &q) })
}

// holderCommand completes a command that runs a unit under a lease. It keeps no connection of its own.
func (s *session) holderCommand(q *app.ServiceRequest, cmd *cobra.Command, run func(context.Context) error) *cobra.Command {
	cmd.Args = cobra.ExactArgs(1)
	cmd.Flags().StringVar(&q.Name, "name", "", "name in the store, which all machines share (default UNIT)")
	cmd.Flags().DurationVar(&q.TTL, "ttl", 15*time.Second, "time until a machine that has died is replaced")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		const maxTTL = recipes.MaxTTLSeconds * time.Second
		q.Unit, s.serviceName = args[0], cmp.Or(q.Name, s.serviceName)
		q.Connect = app.Connector(s.client)
		q.Explain, q.Report = s.explainInOneLine, s.reportState
		q.Ready = func() { _, _ = daemon.SdNotify(false, daemon.SdNotifyReady) } // without a service manager, nobody needs it
		var err error
		switch {
		case s.dryRun:
			return &failure{text: "-dry-run is not supported here."}
		case q.TTL < app.MinServiceTTL || q.TTL > maxTTL || q.TTL%time.Second != 0:
			err = &app.Error{Text: fmt.Sprintf("--ttl is %v: give whole seconds from %v to %v",
				human.Duration(q.TTL), human.Duration(app.MinServiceTTL), human.Duration(maxTTL))}
		default:
			defer keepWatchdogFed()()
			err = run(cmd.Context())
		}
		return s.holderFailure(err)
	}
	return cmd
}

// keepWatchdogFed tells systemd that this process is not frozen, until stop is called.
func keepWatchdogFed() (stop func()) {
	timeout, _ := daemon.SdWatchdogEnabled(false) // 0 after an error: it is invalid, or for another process
	if timeout == 0 {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var feeding sync.WaitGroup
	feeding.Go(func() {
		for retry.Sleep(ctx, timeout/4) {
			_, _ = daemon.SdNotify(false, daemon.SdNotifyWatchdog) // the next one may succeed
		}
	})
	return func() { cancel(); feeding.Wait() }
}

func (s *session) holderFailure(err error) error {
	if err == nil {
		return nil
	}
	_, _ = daemon.SdNotify(false, "STATUS="+strings.ReplaceAll(err.Error(), "\n", "; ")) // without a service manager, nobody needs it
	f := &failure{text: "Error: " + err.Error()}
	if unfit, ok := errors.AsType[*app.Error](err); ok {
		f.hint, f.code = unfit.Hint, exitUnfit
	}
	return f
}

// explainInOneLine is explain for the status of a unit.
func (s *session) explainInOneLine(err error) string {
	f, _ := errors.AsType[*failure](s.explain("", err))
	return strings.Join(strings.Fields(strings.TrimPrefix(f.text, "Error : ")+". "+f.hint), " ")
}

// reportState tells systemctl first, so that a reader of the output finds the same text there.
func (s *session) reportState(line string) {
	_, _ = daemon.SdNotify(false, "STATUS="+line) // without a service manager, nobody needs it
	fmt.Fprintln(s.cmd.ErrOrStderr(), line)
}

func newServiceFenceCommand() *cobra.Command {
	var killsOnly bool
	cmd := &cobra.Command{
		Use:   "fence UNIT",
		Short: "Kill a service whose lease may end; lock-guard@.service runs this",
		Long: `fence kills the service UNIT and its parts on this machine, keeps them from starting, and waits for their cleanup. It needs
neither the store nor any settings. To move a service without harm, use 'service move'.`,
		Example:           `  systemctl stop lock-guard@scheduler`,
		Args:              cobra.ExactArgs(1),
		PersistentPreRunE: func(*cobra.Command, []string) error { return nil }, // nothing may delay it
		RunE: func(cmd *cobra.Command, args []string) error {
			if dryRun, _ := cmd.Flags().GetBool("dry-run"); dryRun { // the flag exists
				return &failure{text: "-dry-run is not supported here."}
			}
			fence := app.FenceService
			if killsOnly {
				fence = app.KillService
			}
			if err := fence(cmd.Context(), args[0]); err != nil {
				return &failure{text: "Error: " + err.Error()}
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&killsOnly, "kill-only", false, "return when the processes are killed, without stopping the units")
	return cmd
}
