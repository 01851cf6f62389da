package locks

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// barrierTTLSeconds is the TTL of the commands that hold nothing with their lease.
const barrierTTLSeconds = 60

var barrierCommand = cli.Command{
	Use:   "barrier",
	Short: "Make processes wait for each other",
	Long: `Make processes wait for each other. hold closes a barrier, release opens it, and wait waits until it is open. A barrier
stays closed even if the process that closed it dies.

A double barrier lets a number of parties start together: see barrier enter. Double barriers have their own names. For the
steps of a batch, use coordctl latch. coordctl locks shows closed barriers, and the parties that have entered.

Exit codes:
  0    success: the barrier is open, or all parties have entered
  1    the cluster refused the request or did not answer
  124  no success within --timeout; or interrupted; or hold found the barrier closed
  125  a party died or gave up before the round opened, or the session was lost
  128  wrong arguments`,
	Example: `  coordctl barrier hold upgrade
  coordctl barrier wait upgrade --timeout 10m && start-service
  coordctl barrier release upgrade
  coordctl barrier enter start --parties 3`,
	Needs: needsName,
	Sub: []cli.Command{cli.WithFlags(barrierHoldCommand), cli.WithFlags(barrierWaitCommand), cli.WithFlags(barrierEnterCommand), {
		Use:     "release NAME",
		Short:   "Open a barrier",
		Long:    `Open a barrier, even if another process closed it. If the barrier is already open, nothing happens.`,
		Example: `  coordctl barrier release upgrade`,
		Args:    barrierName,
		Run:     runBarrierCall(func(r request) error { return recipes.NewBarrier(r.owner, r.Args[0], nil).Release(r.Ctx) }),
	}},
}

var barrierName = cli.Exactly(1, "the name of a barrier").Naming(nameBelow(recipes.DefaultBarrierPrefix))

func barrierHoldCommand(f *pflag.FlagSet) cli.Command {
	reason := f.String("reason", "", "why it is closed, shown to others")
	return cli.Command{
		Use:     "hold NAME",
		Short:   "Close a barrier",
		Long:    `Close a barrier. It stays closed until coordctl barrier release. The exit code is 124 if it is already closed.`,
		Example: `  coordctl barrier hold upgrade --reason "schema 42"`,
		Args:    barrierName.Naming(cli.NewName),
		Run: runBarrierCall(func(r request) error {
			err := recipes.NewBarrier(r.owner, r.Args[0], &recipes.BarrierOptions{Reason: *reason}).Hold(r.Ctx)
			if errors.Is(err, recipes.ErrLocked) {
				return exit.WithCode(exit.NotAcquired, fmt.Errorf("%s is already closed", r.Args[0]))
			}
			return err
		}),
	}
}

func barrierWaitCommand(f *pflag.FlagSet) cli.Command {
	return cli.Command{
		Use:   "wait NAME",
		Short: "Wait until a barrier is open",
		Long:  `Wait until a barrier is open, if only for a moment. Close it before the others start to wait: a new barrier is open.`,
		Example: `  coordctl barrier wait upgrade
  coordctl barrier wait upgrade --timeout 10m`,
		LongRunning: true,
		Args:        barrierName,
		Run:         runBarrierWait(f, "was not open", func(r request) error { return recipes.NewBarrier(r.owner, r.Args[0], nil).Wait(r.Ctx) }),
	}
}

// runBarrierCall returns the run of a command that calls f with an owner, within the command timeout.
func runBarrierCall(f func(request) error) func(cli.Request) error {
	return func(r cli.Request) error {
		return holdingNothing(r).holding(barrierTTLSeconds, func(r request) error {
			return barrierError(r.interruptibly(func(r request) error {
				defer r.Within(r.CommandTimeout)()
				return f(r)
			}))
		})
	}
}

// runBarrierWait adds --timeout, and returns the run of a command that calls until with an owner. If the time is over, the error
// is the first argument and late.
func runBarrierWait(f *pflag.FlagSet, late string, until func(request) error) func(cli.Request) error {
	timeout := f.Duration("timeout", 0, "give up after this time (default: wait without limit)")
	return func(r cli.Request) error {
		if err := checkTimeout(r, *timeout); err != nil {
			return err
		}
		w := wait{ttlSeconds: barrierTTLSeconds, timeout: cmp.Or(*timeout, noTimeout), late: r.Args[0] + " " + late, until: until}
		return barrierError(holdingNothing(r).holdingAfter(w, func(request) error { return nil }))
	}
}

// barrierError adds the exit code to the error of a broken barrier.
func barrierError(err error) error {
	if errors.Is(err, recipes.ErrBarrierBroken) || errors.Is(err, recipes.ErrLost) {
		return exit.WithCode(exit.Lost, err)
	}
	return err
}

func checkTimeout(r cli.Request, timeout time.Duration) error {
	if r.Changed("timeout") && timeout <= 0 {
		return exit.BadArguments("--timeout is %v: it must be above 0; leave it out to wait without limit", human.Duration(timeout))
	}
	return nil
}

func barrierEnterCommand(f *pflag.FlagSet) cli.Command {
	o := new(runOptions)
	parties := f.Int("parties", 0, "number of parties; all must give the same number")
	f.DurationVar(&o.timeout, "timeout", 0, "give up after this time, which ends the round for all parties (default: wait without limit)")
	f.Int64Var(&o.ttlSeconds, "ttl", recipes.DefaultTTLSeconds, "seconds until a crashed party counts as dead")
	f.StringVar(&o.reason, "reason", "", "why this party enters, shown to others")
	return cli.Command{
		Use:   "enter NAME --parties N [flags] [-- command [arg...]]",
		Short: "Wait for a number of parties, run a command, and wait until all parties have finished or died",
		Long: `Wait until the given number of parties have entered, then print the generation: the same number for all
parties, and a larger one in each round.

With a command, coordctl runs it instead of printing the generation, and then waits until all parties have finished or died.
The exit code is that of the command. The command gets the name of the barrier in COORDD_BARRIER, the generation in
COORDD_GENERATION, and the signals that coordctl receives. Without a command, the party counts as finished immediately.
If coordctl is interrupted or killed, it treats the command's descendants as coordctl run does by default. A barrier is not a
lock, so the command continues through an outage.

The round opens only if all parties were alive when the last one entered. If a party gives up before the round opens, the
others fail with exit code 125. If it dies, they fail after its --ttl. The next party to enter starts a new round.

A party that dies in an open round does not make the others fail, so they cannot tell whether its command has finished.
If a step needs the results of the step before, use coordctl latch: see docs/guides/batches.md.`,
		Example: `  coordctl barrier enter start --parties 3 --timeout 5m
  coordctl barrier enter load-test --parties 10 -- run-load`,
		LongRunning: true,
		Formats:     output.PlainFormats,
		Args:        cli.AtLeast(1, "the name of a barrier").Naming(nameBelow(recipes.DefaultDoubleBarrierPrefix)),
		Check: func(r cli.Request) error {
			if err := cli.CheckRange("--parties", int64(*parties), 1, recipes.MaxParties); err != nil {
				return err
			}
			if err := checkTTL(o.ttlSeconds); err != nil {
				return err
			}
			return checkTimeout(r, o.timeout)
		},
		Run: func(r cli.Request) error {
			if len(r.Args) == 1 {
				return o.enterBarrier(newRequest(r), *parties)
			}
			return newRequest(r).wrapping(func(r request) error { return o.enterBarrier(r, *parties) })
		},
	}
}

func (o *runOptions) enterBarrier(r request, parties int) error {
	var c *child
	if len(r.Args) > 1 {
		o.killAfter = o.defaultKillAfter()
		c = newRunChild(r, o, r.Args[1:])
		if c.Err != nil {
			return runExitCode(c.Err) // before anyone waits for this party
		}
	}
	var round *recipes.Round
	enter := func(r request) (err error) {
		round, err = recipes.NewDoubleBarrier(r.owner, r.Args[0], parties, &recipes.DoubleBarrierOptions{Reason: o.reason}).Enter(r.Ctx)
		return barrierError(err) // a party that has lost its session must not enter the next round
	}
	w := wait{ttlSeconds: o.ttlSeconds, timeout: cmp.Or(o.timeout, noTimeout), late: "some parties did not enter " + r.Args[0], until: enter}
	return r.holdingAfter(w, func(r request) error {
		if c == nil {
			return r.Print(output.Number("Generation", round.Generation()))
		}
		c.Env = append(os.Environ(), "COORDD_BARRIER="+r.Args[0], fmt.Sprintf("COORDD_GENERATION=%d", round.Generation()))
		ran := runExitCode(c.run(nil))
		left := r.interruptibly(func(r request) error { return round.Leave(r.Ctx) }) // also after a failure; it waits for the others
		if ran != nil {
			return ran
		}
		return barrierError(left)
	})
}

func latchCommand() cli.Command {
	var count int64
	return cli.Command{
		Use:   "latch",
		Short: "Wait until a number of operations are done",
		Long: `Wait until a number of operations are done, by any processes. With one latch for each step of a batch, no worker
begins a step before all have finished the last one: see docs/guides/batches.md.

A latch exists until you delete it. coordctl locks NAME shows which operations are done.

Exit codes:
  0    success, or all operations are done
  1    the latch does not exist or has another count, or the cluster refused the request or did not answer
  124  some operations were not done within --timeout, or coordctl was interrupted
  125  the session was lost
  128  wrong arguments`,
		Example: `  coordctl latch set index 2
  coordctl latch count-down index shard-a
  coordctl latch count-down index shard-b
  coordctl latch wait index --timeout 1h
  coordctl latch delete index`,
		Needs: needsName,
		Sub: []cli.Command{cli.WithFlags(latchWaitCommand), {
			Use:     "set NAME COUNT",
			Short:   "Create a latch",
			Long:    `Create a latch for a number of operations. If it already exists with the same count, nothing changes.`,
			Example: `  coordctl latch set index 2`,
			Args:    cli.Exactly(2, "a name and a count").Naming(cli.NewName),
			Check: func(r cli.Request) (err error) {
				if count, err = input.Count(r.Args[1]); err != nil || count < 1 || count > recipes.MaxLatchCount {
					return exit.BadArguments("the count %q must be a number from 1 to %d", r.Args[1], recipes.MaxLatchCount)
				}
				return nil
			},
			Run: runBarrierCall(func(r request) error { return r.latch().Set(r.Ctx, int(count)) }),
		}, {
			Use:     "count-down NAME OPERATION",
			Short:   "Report that an operation is done",
			Long:    `Report that an operation is done. After an error, report it again: it counts only once.`,
			Example: `  coordctl latch count-down index shard-a`,
			Args:    cli.Exactly(2, "a name and an operation").Naming(nameBelow(recipes.DefaultLatchPrefix)),
			Run:     runBarrierCall(func(r request) error { return r.latch().CountDown(r.Ctx, r.Args[1]) }),
		}, {
			Use:     "delete NAME",
			Short:   "Delete a latch and its count",
			Long:    `Delete a latch and its count. Commands that wait for it fail, so delete it only after all workers have ended.`,
			Example: `  coordctl latch delete index`,
			Args:    latchName,
			Run:     runBarrierCall(func(r request) error { return r.latch().Delete(r.Ctx) }),
		}, {
			Use:   "count NAME",
			Short: "Show how many operations remain",
			Example: `  coordctl latch count index
  coordctl latch count index -w json`,
			Formats: output.PlainFormats,
			Args:    latchName,
			Run: runBarrierCall(func(r request) error {
				n, err := r.latch().Count(r.Ctx)
				return r.PrintUnless(output.Number("Remaining", n), err)
			}),
		}},
	}
}

var latchName = cli.Exactly(1, "the name of a latch").Naming(nameBelow(recipes.DefaultLatchPrefix))

// latch returns the latch that the first argument names.
func (r request) latch() *recipes.Latch { return recipes.NewLatch(r.owner, r.Args[0], nil) }

func latchWaitCommand(f *pflag.FlagSet) cli.Command {
	return cli.Command{
		Use:   "wait NAME",
		Short: "Wait until all operations are done",
		Example: `  coordctl latch wait index
  coordctl latch wait index --timeout 1h`,
		LongRunning: true,
		Args:        latchName,
		Run:         runBarrierWait(f, "did not open", func(r request) error { return r.latch().Wait(r.Ctx) }),
	}
}
