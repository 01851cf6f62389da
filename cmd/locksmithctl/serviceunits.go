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
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/locksmith/action"
	"github.com/coordd/coordd/locksmith/elected"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/retry"
)

// These are the commands that lock-leader@, lock-timer@ and lock-guard@ run.

// exitUnfit tells systemd not to start lock-leader@ again. It is EX_CONFIG of sysexits.h.
const exitUnfit = 78

func serviceLeadCommand(f *pflag.FlagSet) command {
	q := holderFlags(f)
	var check string
	f.StringVar(&check, "check", "", `command that must exit with 0 on the leader, every 5 s; split at spaces, or a list: [/bin/sh, -c, "a | b"]`)
	f.DurationVar(&q.Deadline, "deadline", time.Minute, "how long a start may wait for other units, and a started service for its first passing --check")
	lead := func(r request) (err error) {
		q.Check, err = r.parseCheck(check)
		if err != nil {
			return &action.Error{Text: "--check: " + err.Error()}
		}
		if q.Deadline <= 0 {
			return &action.Error{Text: fmt.Sprintf("--deadline %v must be above 0", human.Duration(q.Deadline))}
		}

		q.MachineID, _ = r.machine.Agent.Machine.ReadID() // it is optional
		return q.Lead(r.Ctx)
	}
	return command{
		Use:   "lead UNIT",
		Short: "Run a service while this machine leads; lock-leader@.service runs this",
		Long: `lead stands for election, and runs the service UNIT while this machine leads. The service gets COORDD_TOKEN and the other
variables of 'coordctl run'. lead waits through outages forever.

The machine hands over when the service fails or is stopped, when systemd has restarted it after three failures without a stable
minute, or when --check has failed three times in a row. It then stays out of the election for 10 s, and twice as long after
each further failure, up to 5 minutes.

If the store does not renew the lease, the service is stopped, and its processes are killed 2 s before the lease can end.

Exit codes:
  1   it failed, and systemd starts it again
  78  the service or a setting is unfit, so systemd does not start it again`,
		Example:   `  systemctl enable --now lock-leader@scheduler`,
		LinuxOnly: true,
		Args:      cobra.ExactArgs(1),
		Check:     refuseDryRun,
		Run:       func(r request) error { return r.runHolder(q, lead) },
	}
}

func serviceTimerCommand(f *pflag.FlagSet) command {
	q := holderFlags(f)
	return command{
		Use:   "timer UNIT",
		Short: "Run the service of a timer once for each due time; lock-timer@.service runs this",
		Long: `timer holds back a start of the service UNIT until this machine has the lock. It skips the start if any machine has
run the job for the latest due time of the timer's OnCalendar=. The rules are those of 'coordctl run --schedule', and
'coordctl jobs' shows the runs. A start by hand waits for the lock, and then runs. It counts for the latest due time
if that is still open, as after 'coordctl jobs retry'.

timer supports only a service that stands alone: it conflicts with no unit but targets, and only its timer's elapsing starts
it. For other jobs, use 'coordctl run --schedule': see docs/guides/jobs.md.`,
		Example:   `  systemctl enable --now lock-timer@report`,
		LinuxOnly: true,
		Args:      cobra.ExactArgs(1),
		Check:     refuseDryRun,
		Run: func(r request) error {
			return r.runHolder(q, func(r request) error { return q.RunTimer(r.Ctx) })
		},
	}
}

// holderFlags adds the flags of a command that runs a unit under a lease.
func holderFlags(f *pflag.FlagSet) *elected.Request {
	var q elected.Request
	f.StringVar(&q.Name, "name", "", "name in the store, which all machines share (default UNIT)")
	f.DurationVar(&q.TTL, "ttl", 15*time.Second, "time until a machine that has died is replaced")
	return &q
}

// runHolder completes q, and runs a command that holds a lease for a unit. It opens no connection: q makes its own.
func (r request) runHolder(q *elected.Request, run func(request) error) error {
	q.Unit, r.serviceName = r.Args[0], cmp.Or(q.Name, r.serviceName)
	q.Connect = elected.Connector(r.client)
	q.Explain, q.Report = r.explainInOneLine, r.reportState
	q.Ready = func() { _, _ = daemon.SdNotify(false, daemon.SdNotifyReady) } // without a service manager, nobody needs it
	if err := q.CheckTTL(); err != nil {
		return r.holderFailure(err)
	}

	defer keepWatchdogFed()()
	return r.holderFailure(run(r))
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
	if unfit, ok := errors.AsType[*action.Error](err); ok {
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

func serviceFenceCommand(f *pflag.FlagSet) command {
	var killsOnly bool
	f.BoolVar(&killsOnly, "kill-only", false, "return when the processes are killed, without stopping the units")
	return command{
		Use:   "fence UNIT",
		Short: "Kill a service whose lease may end; lock-guard@.service runs this",
		Long: `fence kills the service UNIT and its parts on this machine, keeps them from starting, and waits for their cleanup. It needs
neither the store nor any settings. To move a service without harm, use 'service move'.`,
		Example:   `  systemctl stop lock-guard@scheduler`,
		Edit:      readNoSettings, // nothing may delay it
		LinuxOnly: true,
		Args:      cobra.ExactArgs(1),
		Check:     refuseDryRun,
		Run: func(r request) error {
			fence := elected.Fence
			if killsOnly {
				fence = elected.Kill
			}
			if err := fence(r.Ctx, r.Args[0]); err != nil {
				return &failure{text: "Error: " + err.Error()}
			}
			return nil
		},
	}
}
