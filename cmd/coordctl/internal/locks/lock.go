package locks

import (
	"fmt"
	"os"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/cmd/internal/logging"
	"github.com/coordd/coordd/recipes"
)

func lockCommand(f *pflag.FlagSet) cli.Command {
	o := &runOptions{timeout: noTimeout}
	f.Int64Var(&o.ttlSeconds, "ttl", recipes.DefaultTTLSeconds, "seconds until a crashed holder loses the lock")
	f.BoolVar(&o.etcdLayout, "etcd-layout", true, "print the key as etcdctl does; false: the key of coordd's recipes and a fencing token")
	f.BoolVar(&o.yield, "yield", false, yieldUsage)
	return cli.Command{
		Use:   "lock <lockname> [-- exec-command arg1 arg2 ...]",
		Short: "Hold a lock while a command runs, or until interrupted",
		Long: `Hold a lock while a command runs, or until interrupted. coordctl run and coordd's libraries use the same locks. So do
etcdctl lock and etcd's library, if the user may write the keys below NAME/. coordctl waits for the lock through outages of
the cluster. Without a command, it prints the key of the lock when it holds it. A user who may write only the keys below
NAME/ must give --etcd-layout, and then excludes only those who have a key there.

The command gets these variables. Its exit code is coordctl's, or 128 and the number of the signal that ended it.

  ETCD_LOCK_KEY, COORDD_LOCK_KEY  the holder's key in the store
  ETCD_LOCK_REV, COORDD_LOCK_REV  a number that is larger for each later holder

coordctl releases the lock when the command has ended. After TERM or INT, it waits for all descendants of the command too.
If the lock is in danger or coordctl is killed, they all get TERM, and KILL before another holder can get the lock. If the
lock is broken, they get KILL immediately. The exit code for a lost lock or an interrupted wait is 1. coordctl cannot end
processes of other users, or work begun through ssh or docker. coordctl run --help has the details, and the default of its
--kill-after applies here.

The command can read from a terminal, but as with etcdctl it gets no other standard input. coordctl warns if a pipe or a
file has data for it. Use coordctl run for such input, and for fencing tokens.`,
		Example: `  coordctl lock nightly-backup -- /usr/local/bin/backup --full
  coordctl lock maintenance --ttl 30
  coordctl lock inventory --etcd-layout=false`,
		LongRunning: true,
		Formats:     output.AllFormats,
		ListedBy:    "coordctl locks",
		Needs:       needsNameOrEtcdLayout,
		Args:        cli.AtLeast(1, "the name of a lock, and may have a command").Naming(heldAs("lock")),
		Run: func(r cli.Request) error {
			if err := r.CheckFormat(output.PlainFormats); err != nil && !o.etcdLayout {
				return err
			}
			o.lock, o.reason, o.killAfter = r.Args[0], r.Arg(1), o.defaultKillAfter()
			if len(r.Args) > 1 {
				return newRequest(r).wrapping(o.lockAndHold)
			}
			return o.lockAndHold(newRequest(r))
		},
	}
}

func (o *runOptions) lockAndHold(r request) error {
	defer r.UntilInterrupted()()
	return withEtcdctlCode(o.withHold(r, o.holdLock))
}

func (o *runOptions) holdLock(r request, hold *recipes.Hold) (err error) {
	switch {
	case len(r.Args) > 1:
		return o.runLocked(r, hold)
	case o.etcdLayout:
		err = showHeld(r.Request, o.resourceName(), hold.Key())
	default:
		err = r.Print(holdResult(hold))
	}
	if err != nil {
		return err
	}
	return awaitEnd(r, o.resourceName(), hold, o.yield)
}

// runLocked runs a command as etcdctl does. Standard input is passed on only if it is a terminal, so that a script that
// reads a list line by line and locks for each line does not lose the rest. A normal end is that of the command itself,
// even if its child processes still run.
func (o *runOptions) runLocked(r request, hold *recipes.Hold) error {
	c := newChild(r, o, r.Args[1:])
	if logging.IsTerminal(os.Stdin) {
		c.Stdin = os.Stdin
	} else if warned := warnOfUnreadInput(r.Request); !warned {
		defer warnOfUnreadInput(r.Request) // the writer of a pipe may be slow
	}
	c.Env = os.Environ()
	for _, prefix := range []string{"ETCD", "COORDD"} {
		c.Env = append(c.Env, fmt.Sprintf("%s_LOCK_KEY=%s", prefix, hold.Key()), fmt.Sprintf("%s_LOCK_REV=%d", prefix, hold.Header().GetRevision()))
	}
	if !o.etcdLayout {
		c.Env = append(c.Env, tokenVariables(hold)...)
	}
	return c.run(hold)
}

// warnOfUnreadInput warns if standard input has data, which the command of lock does not get.
func warnOfUnreadInput(r cli.Request) (warned bool) {
	if !hasUnreadInput() {
		return false
	}
	r.Notef("Warning: coordctl lock does not pass its standard input to %s; use coordctl run, "+
		"or add </dev/null if the data is for another reader", r.Args[1])
	return true
}
