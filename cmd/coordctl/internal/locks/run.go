package locks

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// runOptions configure the lock or semaphore under which a command runs.
type runOptions struct {
	lock       string
	weight     int64 // above 0: lock names a semaphore, and this is the number of slots to acquire
	limit      int64 // see recipes.SemaphoreOptions.Limit
	eitherKind bool  // one flag names both a lock and a semaphore: see refuseOtherKind
	shared     bool
	etcdLayout bool
	reason     string
	ttlSeconds int64
	killAfter  time.Duration    // between TERM and KILL if the hold is in danger; 0: no TERM
	timeout    time.Duration    // or noTimeout
	oncePer    time.Duration    // above 0: skip the command if it already ran for the same scheduled time
	start      recipes.JobStart // with a schedule: skip the command if it already ran for the due time
	quiet      bool             // say nothing of a skip or a wait
	yield      bool             // release, or send TERM to the command, when another client asks for the release
}

const runHelp = `Run a command under a lock, or with -n in one of several slots. coordctl lock and coordd's libraries use the same locks.
So do etcdctl lock and etcd's library, if the user may write the keys below NAME/. The command gets these variables:

  COORDD_TOKEN          the fencing token, see docs/guides/fencing.md
  COORDD_SORT_KEY       the token as a text that a database can compare
  COORDD_LOCK           the name
  COORDD_LOCK_KEY       the holder's key in the store
  COORDD_LOCK_REVISION  the revision of the grant
  COORDD_SLOT           with -n: the number of the slot, from 0. No other holder has the same one
  COORDD_DUE            with --schedule: the due time, such as 2027-01-05T02:00:00+01:00

The first -n becomes the semaphore's limit, and a higher -n raises it if nobody holds or waits. A limit from coordctl semaphore
limit overrides every -n.

A semaphore and a lock of one name do not wait for each other. So if the semaphore's limit is 1, coordctl refuses to run
the command under one of them while another client holds the other.

coordctl waits for the lock through outages of the cluster, and prints why. A refusal, such as a wrong password, ends the
wait. Locks are not reentrant. coordctl warns if it waits for a lock under which it runs, but cannot tell across sudo or ssh.
If somebody asks for the lock (coordctl locks ask), coordctl prints who and why. With --yield, the command also gets TERM.

Signals and processes:

The command gets the standard input and the terminal, as under flock. On a terminal it shares coordctl's process group,
and otherwise it has its own. coordctl passes INT, TERM, HUP, QUIT, USR1 and USR2 on to the command and its descendants in
that group. If the caller ignores INT, HUP or a signal of job control, the command does too. Other signals are reset, so
use env --ignore-signal for those.

coordctl releases the lock when the command and its descendants in that group have exited. A daemon that has left the group
keeps running. If the cluster does not confirm the release, coordctl only warns, and the lock expires after its TTL.

After TERM, INT or --yield, or if the command dies of a signal, coordctl keeps the lock until all descendants have exited,
in any group or session. It names those for which it waits. A further TERM or INT sends TERM to all of them.

If the lock is in danger:

If the cluster does not confirm the lock in time, or coordctl stays suspended (Ctrl-Z), all descendants get TERM and, after
--kill-after, KILL. Only then can another client get the lock. A suspended job that coordctl may not kill, as under sudo,
continues in the background and keeps the lock. If somebody breaks the lock, all descendants get KILL as soon as coordctl
is notified: immediately, or up to about 20 s later while a member is degraded.

If coordctl is killed, a second process, lock-supervisor, sends TERM immediately and KILL within 5 s. The lock then lasts
for its TTL. If lock-supervisor is killed, all descendants get KILL, and the exit code is 137.

This work can continue without the lock, and only a check of the token protects resources from it:
  - processes of other users, as under sudo, unless coordctl runs as root
  - work that another program does for the command, as with ssh, docker or systemctl
  - everything, for a moment, when a paused machine wakes up
  - the command's descendants, if coordctl and lock-supervisor are both killed
  - without Linux and /proc: processes that left the group, and all while coordctl is stopped or after it was killed

Without Linux and /proc, Ctrl-Z has no effect, and a prompt on /dev/tty fails. Such a prompt works under coordctl lock
on a terminal, but that can then stop only the command's own process.

Jobs:

--schedule runs a job once for each due time, although a timer or cron starts it on several hosts: see docs/guides/jobs.md.
The other hosts wait while it runs. Then they skip it and exit with 0, even if it failed. A job does not start while the
store has no space to record it. docs/reference/schedules.md says which due time a start belongs to.

Another host repeats a job that was interrupted: its host died or lost the lock, or coordctl got INT, TERM, HUP or QUIT.
A command of root that fails while systemd stops the units for a shutdown counts as interrupted too. Other users cannot
query systemd that late, so start their jobs with a timer instead of cron if they must be repeated.

A command that dies of a signal has failed, unless it was interrupted before or within a second. So a script with
trap 'kill 0' EXIT fails, or on a terminal interrupts its own run. In bash, stop its background processes with:
  trap 'kill $(jobs -p) 2>/dev/null || true' EXIT

--once-per does the same without a schedule. It skips the job if a run started within half of that duration, by the
hosts' clocks, so a host that starts late can cancel the next run. Do not mix it with --schedule or the libraries for one name.

Exit codes:
  the command's, or 128 and the number of the signal that ended it
  124  no lock within --timeout, or interrupted before; after Ctrl-C, a shell shows 130
  125  the lock was in danger or lost, so coordctl ended the command
  126  the command cannot be run
  127  the command is not found
  1    the cluster refused, was still away at the end of --timeout or at the next due time, or did not record the run of a job;
       or the name is held as the other kind, lock or semaphore
  2    the cluster refused the login, or did not answer it
  128  wrong arguments`

func runCommand(f *pflag.FlagSet) cli.Command {
	o := bindRunOptions(f)
	o.eitherKind = true
	names := &lockFlag{last: &o.lock}
	f.Var(names, "lock", "name of the lock, or with -n of the semaphore")
	f.Int64VarP(&o.limit, "slots", "n", 0, "run in a slot of the semaphore NAME, if fewer than this many are in use")
	f.BoolVar(&o.shared, "shared", false, "share the lock with others that share it")
	f.BoolVar(&o.etcdLayout, "etcd-layout", false, "the command gets the key and the token of etcd's layout")
	f.DurationVar(&o.oncePer, "once-per", 0, "time between two runs of a schedule; only one of the hosts that start the command runs it")
	f.String("schedule", "", "when the job is due, as in '02:00 Europe/Berlin', systemd's OnCalendar= or a crontab; one host runs it")
	f.BoolVar(&o.quiet, "quiet", false, "with --schedule or --once-per: print nothing for a skip or a wait, so that cron sends no mail")
	return cli.Command{
		Use:   "run --lock NAME [flags] -- command [arg...]",
		Short: "Run a command under a lock or in a slot of a semaphore",
		Long:  runHelp,
		Example: `  coordctl run --lock nightly-backup -- /usr/local/bin/backup --full
  coordctl run --lock nightly-backup --timeout 0 -- backup   # fails if it runs elsewhere
  coordctl run --lock builders -n 3 --reason "build 4711" -- make
  coordctl run --lock inventory --shared -- report
  coordctl run --lock report --schedule '02:00 Europe/Berlin' -- report --mail   # in a timer or cron, on each host`,
		Edit:        func(cmd *cobra.Command) { cmd.Flags().SetInterspersed(false) }, // flags after the command's name belong to the command
		LongRunning: true,
		Needs:       o.needs,
		FlagNames:   map[string]cli.Name{"lock": heldByRun},
		Args:        cli.AnyArguments,
		Check: func(r cli.Request) error {
			if err := names.check(); err != nil {
				return err
			}
			return o.checkRun(r)
		},
		Run: func(r cli.Request) error { return o.run(r, r.Args) },
	}
}

// bindRunOptions adds the flags that all commands with a hold share.
func bindRunOptions(f *pflag.FlagSet) *runOptions {
	o := new(runOptions)
	f.StringVar(&o.reason, "reason", "", "reason that coordctl locks shows (default the command)")
	f.Int64Var(&o.ttlSeconds, "ttl", recipes.DefaultTTLSeconds, "seconds until a crashed holder loses it")
	f.DurationVar(&o.killAfter, "kill-after", 0, "time between TERM and KILL if the cluster does not answer (default a tenth of --ttl)")
	f.DurationVar(&o.timeout, "timeout", 0, "give up after this time; 0: do not wait (default: wait without limit)")
	f.BoolVar(&o.yield, "yield", false, yieldUsage)
	return o
}

// yieldUsage is the help text of --yield for locks and semaphores.
const yieldUsage = "release it on request, see coordctl locks ask; a command gets TERM"

func (o *runOptions) checkRun(r cli.Request) error {
	switch slots := r.Changed("slots"); {
	case o.lock == "":
		return exit.BadArguments("run needs --lock NAME")
	case len(r.Args) == 0:
		return exit.BadArguments("run needs a command: coordctl run --lock NAME -- command")
	case o.shared && slots, o.etcdLayout && (o.shared || slots || o.yield):
		return exit.BadArguments("-n excludes --shared, and --etcd-layout excludes -n, --shared and --yield")
	case r.Changed("once-per"), r.Changed("schedule"):
		if err := o.checkJob(r); err != nil {
			return err
		}
	case o.quiet:
		return exit.BadArguments("--quiet needs --schedule or --once-per")
	case slots:
		o.weight = 1
		if err := cli.CheckRange("-n", o.limit, 1, recipes.MaxLimit); err != nil {
			return err
		}
	}
	return o.check(r)
}

// check checks the flags of bindRunOptions, and sets their defaults.
func (o *runOptions) check(r cli.Request) error {
	ttl := time.Duration(o.ttlSeconds) * time.Second
	switch err := checkTTL(o.ttlSeconds); {
	case o.timeout < 0:
		return exit.BadArguments("--timeout is %v: give 0 or more, or leave it out to wait without limit", human.Duration(o.timeout))
	case err != nil:
		return err
	case o.killAfter < 0 || o.killAfter > ttl/2:
		return exit.BadArguments("--kill-after is %v: give at most half of --ttl, %v", human.Duration(o.killAfter), human.Duration(ttl/2))
	}
	if !r.Changed("timeout") {
		o.timeout = noTimeout
	}
	if !r.Changed("kill-after") {
		o.killAfter = o.defaultKillAfter()
	}
	return nil
}

// run runs a command while it holds what the options name.
func (o *runOptions) run(r cli.Request, command []string) error {
	return newRequest(r).wrapping(func(r request) error { return o.runChild(r, newRunChild(r, o, command)) })
}

func (o *runOptions) runChild(r request, c *child) error {
	// A missing command fails before anyone waits for the lock. But a job needs the lock to record that it has failed.
	isFailedJob := o.isJob() && errors.Is(c.Err, exec.ErrNotFound)
	if c.Err != nil && !isFailedJob {
		return runExitCode(c.Err)
	}

	o.reason = cmp.Or(o.reason, c.Args[0])
	if !o.beginStart(r.Request) {
		return nil
	}
	err := o.withHold(r, func(r request, hold *recipes.Hold) error {
		c.Env = append(os.Environ(), tokenVariables(hold)...)
		c.Env = append(c.Env, "COORDD_LOCK="+o.lock, "COORDD_LOCK_KEY="+hold.Key(), fmt.Sprintf("COORDD_LOCK_REVISION=%d", hold.Token().Revision()))
		if slot := hold.Token().Fields().Slot; slot != "" {
			c.Env = append(c.Env, "COORDD_SLOT="+slot)
		}
		if o.isJob() {
			return o.runJob(r.Request, c, hold)
		}
		return runByHand(r.Request, c, hold)
	})
	if errors.Is(err, recipes.ErrSuperseded) {
		o.saySkip(r.Request, " for %s: a start for a later due time waits too", input.FormatTime(o.start.Due(o.start.Time)))
		return nil
	}
	return err
}

// tokenVariables returns the part of a command's environment that fences its writes.
func tokenVariables(hold *recipes.Hold) []string {
	return []string{"COORDD_TOKEN=" + hold.Token().String(), "COORDD_SORT_KEY=" + hold.Token().SortKey()}
}

// runExitCode adds the exit code to the error of a child that was ended or did not start.
func runExitCode(err error) error {
	switch _, hasCode := exit.ExplicitCode(err); {
	case hasCode:
		return err
	case errors.Is(err, errLost):
		return exit.WithCode(exit.Lost, err)
	case errors.Is(err, exec.ErrNotFound), errors.Is(err, fs.ErrNotExist):
		return exit.WithCode(exit.NotFound, err)
	}
	return exit.WithCode(exit.CannotRun, err)
}
