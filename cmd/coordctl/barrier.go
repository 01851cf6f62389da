package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/input"
)

// barrierTTLSeconds is the TTL of the commands that hold nothing with their lease.
const barrierTTLSeconds = 60

var barrierCommand = command{
	use:   "barrier",
	short: "Make processes wait for each other",
	long: `Make processes wait for each other. hold closes a barrier, release opens it, and wait waits until it is open. A barrier
stays closed even if the process that closed it dies.

A double barrier lets a number of parties start and end together: see barrier enter. Double barriers have their own names.

Exit codes:
  0    success: the barrier is open, or all parties have entered
  1    the cluster refused the request or did not answer
  124  no success within --timeout; or interrupted; or hold found the barrier closed
  125  a party died or gave up before all had entered, or the session was lost
  128  wrong arguments`,
	example: `  coordctl barrier hold upgrade
  coordctl barrier wait upgrade --timeout 10m && start-service
  coordctl barrier release upgrade
  coordctl barrier enter step-1 --parties 3`,
	sub: []command{withFlags(barrierHoldCommand), withFlags(barrierWaitCommand), withFlags(barrierEnterCommand), {
		use:     "release NAME",
		short:   "Open a barrier",
		long:    `Open a barrier, even if another process closed it. If the barrier is already open, nothing happens.`,
		example: `  coordctl barrier release upgrade`,
		args:    barrierName,
		run:     runBarrierCall(func(r request) error { return recipes.NewBarrier(r.owner, r.args[0], nil).Release(r.ctx) }),
	}},
}

var barrierName = exactly(1, "the name of a barrier")

func barrierHoldCommand(f *pflag.FlagSet) command {
	reason := f.String("reason", "", "why it is closed, shown to others")
	return command{
		use:     "hold NAME",
		short:   "Close a barrier",
		long:    `Close a barrier. It stays closed until coordctl barrier release. The exit code is 124 if it is already closed.`,
		example: `  coordctl barrier hold upgrade --reason "schema 42"`,
		args:    barrierName,
		run: runBarrierCall(func(r request) error {
			err := recipes.NewBarrier(r.owner, r.args[0], &recipes.BarrierOptions{Reason: *reason}).Hold(r.ctx)
			if errors.Is(err, recipes.ErrLocked) {
				return withCode(exitNotAcquired, fmt.Errorf("%s is already closed", r.args[0]))
			}
			return err
		}),
	}
}

func barrierWaitCommand(f *pflag.FlagSet) command {
	return command{
		use:   "wait NAME",
		short: "Wait until a barrier is open",
		long:  `Wait until a barrier is open, if only for a moment. Close it before the others start to wait: a new barrier is open.`,
		example: `  coordctl barrier wait upgrade
  coordctl barrier wait upgrade --timeout 10m`,
		longRunning: true,
		args:        barrierName,
		run:         runBarrierWait(f, "was not open", func(r request) error { return recipes.NewBarrier(r.owner, r.args[0], nil).Wait(r.ctx) }),
	}
}

// runBarrierCall returns the run of a command that calls f with an owner, within the command timeout.
func runBarrierCall(f func(request) error) func(request) error {
	return func(r request) error {
		return r.holdingNothing().holding(barrierTTLSeconds, func(r request) error {
			return barrierError(r.interruptibly(func(r request) error { return r.timed(f) }))
		})
	}
}

// runBarrierWait adds --timeout, and returns the run of a command that calls until with an owner. If the time is over, the error
// is the first argument and late.
func runBarrierWait(f *pflag.FlagSet, late string, until func(request) error) func(request) error {
	timeout := f.Duration("timeout", 0, "give up after this time (default: wait without limit)")
	return func(r request) error {
		if err := checkTimeout(r, *timeout); err != nil {
			return err
		}
		w := wait{ttlSeconds: barrierTTLSeconds, timeout: cmp.Or(*timeout, noTimeout), late: r.args[0] + " " + late, until: until}
		return barrierError(r.holdingNothing().holdingAfter(w, func(request) error { return nil }))
	}
}

// barrierError adds the exit code to the error of a broken barrier.
func barrierError(err error) error {
	if errors.Is(err, recipes.ErrBarrierBroken) || errors.Is(err, recipes.ErrLost) {
		return withCode(exitLost, err)
	}
	return err
}

func checkTimeout(r request, timeout time.Duration) error {
	if r.changed("timeout") && timeout <= 0 {
		return badArguments("--timeout is %v: it must be above 0; leave it out to wait without limit", timeout)
	}
	return nil
}

func barrierEnterCommand(f *pflag.FlagSet) command {
	o := new(runOptions)
	parties := f.Int("parties", 0, "number of parties; all must give the same number")
	f.DurationVar(&o.timeout, "timeout", 0, "give up after this time, which ends the round for all parties (default: wait without limit)")
	f.Int64Var(&o.ttlSeconds, "ttl", recipes.DefaultTTLSeconds, "seconds until a crashed party counts as dead")
	f.StringVar(&o.reason, "reason", "", "why this party enters, shown to others")
	return command{
		use:   "enter NAME --parties N [flags] [-- command [arg...]]",
		short: "Wait for a number of parties, run a command, and wait until all parties have finished",
		long: `Wait until the given number of parties have entered, then print the generation: the same number for all
parties, and a larger one in each round.

With a command, coordctl runs it instead of printing the generation, and then waits until all parties have finished.
The exit code is that of the command. The command gets the name of the barrier in COORDD_BARRIER, the generation in
COORDD_GENERATION, and the signals that coordctl receives. Without a command, the party counts as finished at once.
If coordctl is interrupted or killed, it treats the command's descendants as coordctl run does.

If a party dies or gives up before all have entered, all parties fail with exit code 125. The next party to enter starts
a new round. Once all have entered, a party that dies does not make the others fail.`,
		example: `  coordctl barrier enter step-1 --parties 3 --timeout 5m
  coordctl barrier enter load-test --parties 10 -- run-load`,
		longRunning: true,
		formats:     plainFormats,
		args:        atLeast(1, "the name of a barrier"),
		check: func(r request) error {
			if err := checkRange("--parties", int64(*parties), 1, recipes.MaxParties); err != nil {
				return err
			}
			if err := checkTTL(o.ttlSeconds); err != nil {
				return err
			}
			return checkTimeout(r, o.timeout)
		},
		run: func(r request) error {
			if len(r.args) == 1 {
				return o.enterBarrier(r, *parties)
			}
			return r.wrapping(func(r request) error { return o.enterBarrier(r, *parties) })
		},
	}
}

func (o *runOptions) enterBarrier(r request, parties int) error {
	var c *child
	if len(r.args) > 1 {
		o.killAfter = o.defaultKillAfter()
		c = newRunChild(r, o, r.args[1:])
		if c.Err != nil {
			return runExitCode(c.Err) // before anyone waits for this party
		}
	}
	var round *recipes.Round
	enter := func(r request) (err error) {
		round, err = recipes.NewDoubleBarrier(r.owner, r.args[0], parties, &recipes.DoubleBarrierOptions{Reason: o.reason}).Enter(r.ctx)
		return barrierError(err) // a party that has lost its session must not enter the next round
	}
	w := wait{ttlSeconds: o.ttlSeconds, timeout: cmp.Or(o.timeout, noTimeout), late: "some parties did not enter " + r.args[0], until: enter}
	return r.holdingAfter(w, func(r request) error {
		if c == nil {
			return r.print(number("Generation", round.Generation()))
		}
		c.Env = append(os.Environ(), "COORDD_BARRIER="+r.args[0], fmt.Sprintf("COORDD_GENERATION=%d", round.Generation()))
		ran := runExitCode(c.run(nil))
		left := r.interruptibly(func(r request) error { return round.Leave(r.ctx) }) // also after a failure; it waits for the others
		if ran != nil {
			return ran
		}
		return barrierError(left)
	})
}

func latchCommand() command {
	var count int64
	return command{
		use:   "latch",
		short: "Wait until a number of operations are done",
		long: `Wait until a number of operations are done, by any processes. A latch exists until you delete it.

Exit codes:
  0    success, or all operations are done
  1    the latch does not exist or has another count, or the cluster refused the request or did not answer
  124  some operations were not done within --timeout, or coordctl was interrupted
  125  the session was lost
  128  wrong arguments`,
		example: `  coordctl latch set index 2
  coordctl latch count-down index shard-a
  coordctl latch count-down index shard-b
  coordctl latch wait index --timeout 1h
  coordctl latch delete index`,
		sub: []command{withFlags(latchWaitCommand), {
			use:     "set NAME COUNT",
			short:   "Create a latch",
			long:    `Create a latch for a number of operations. If it already exists with the same count, nothing changes.`,
			example: `  coordctl latch set index 2`,
			args:    exactly(2, "a name and a count"),
			check: func(r request) (err error) {
				if count, err = input.Count(r.args[1]); err != nil || count < 1 || count > recipes.MaxLatchCount {
					return badArguments("the count %q must be a number from 1 to %d", r.args[1], recipes.MaxLatchCount)
				}
				return nil
			},
			run: runBarrierCall(func(r request) error { return r.latch().Set(r.ctx, int(count)) }),
		}, {
			use:     "count-down NAME OPERATION",
			short:   "Report that an operation is done",
			long:    `Report that an operation is done. After an error, report it again: it counts only once.`,
			example: `  coordctl latch count-down index shard-a`,
			args:    exactly(2, "a name and an operation"),
			run:     runBarrierCall(func(r request) error { return r.latch().CountDown(r.ctx, r.args[1]) }),
		}, {
			use:     "delete NAME",
			short:   "Delete a latch and its count",
			long:    `Delete a latch and its count. Commands that wait for it fail.`,
			example: `  coordctl latch delete index`,
			args:    latchName,
			run:     runBarrierCall(func(r request) error { return r.latch().Delete(r.ctx) }),
		}, {
			use:   "count NAME",
			short: "Show how many operations remain",
			example: `  coordctl latch count index
  coordctl latch count index -w json`,
			formats: plainFormats,
			args:    latchName,
			run: runBarrierCall(func(r request) error {
				n, err := r.latch().Count(r.ctx)
				return r.printUnless(number("Remaining", n), err)
			}),
		}},
	}
}

var latchName = exactly(1, "the name of a latch")

// latch returns the latch that the first argument names.
func (r request) latch() *recipes.Latch { return recipes.NewLatch(r.owner, r.args[0], nil) }

func latchWaitCommand(f *pflag.FlagSet) command {
	return command{
		use:   "wait NAME",
		short: "Wait until all operations are done",
		example: `  coordctl latch wait index
  coordctl latch wait index --timeout 1h`,
		longRunning: true,
		args:        latchName,
		run:         runBarrierWait(f, "did not open", func(r request) error { return r.latch().Wait(r.ctx) }),
	}
}
