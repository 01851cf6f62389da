package main

import (
	"github.com/spf13/pflag"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/input"
)

func semaphoreCommand() command {
	limit := int64(-1) // to set; negative: show it
	return command{
		use:   "semaphore",
		short: "Hold slots of a semaphore, show or set its limit",
		long: `Hold slots of a semaphore, show or set its limit. Clients get free slots in the order in which they asked for them. The
slots of a client that crashes become free.`,
		example: `  coordctl semaphore limit builders 4
  coordctl semaphore acquire builders -n 2 -- make -j2
  coordctl semaphore status builders`,
		sub: []command{withFlags(semaphoreAcquireCommand), {
			use:   "limit NAME [LIMIT]",
			short: "Show or set the limit of a semaphore",
			long:  `Show or set the limit of a semaphore. A lower limit takes no slots away: nobody gets a slot until enough are free.`,
			example: `  coordctl semaphore limit builders
  coordctl semaphore limit builders 8`,
			formats: plainFormats,
			args:    between(1, 2, "the name of a semaphore, and may have a new limit"),
			check: func(r request) (err error) {
				if len(r.args) == 1 {
					return nil
				}
				if limit, err = input.Count(r.args[1]); err != nil || limit > recipes.MaxLimit {
					return badArguments("limit is %q: give 0 to %d", r.args[1], recipes.MaxLimit)
				}
				return nil
			},
			run: func(r request) error {
				return r.call(func(r request) error { return r.printUnless(semaphoreLimit(r, limit)) })
			},
		}, {
			use:   "status NAME...",
			short: "Show who holds slots of a semaphore, and who waits",
			long:  `Show who holds slots of a semaphore, and who waits: coordctl locks --kind semaphore NAME.`,
			example: `  coordctl semaphore status builders
  coordctl semaphore status builders -w json`,
			formats: tableFormats,
			args:    atLeast(1, "the name of a semaphore (coordctl locks --kind semaphore shows all)"),
			run:     func(r request) error { return r.call((&contenderQuery{kind: "semaphore"}).show) },
		}},
	}
}

// semaphoreLimit sets the limit, or reads it if limit is negative.
func semaphoreLimit(r request, limit int64) (result, error) {
	semaphore := recipes.NewSemaphore(recipes.AttachSession(r.ctx, r.Client, clientv3.NoLease), r.args[0], nil)
	if limit >= 0 {
		return number("Limit", limit), semaphore.SetLimit(r.ctx, limit)
	}
	current, err := semaphore.Limit(r.ctx)
	return number("Limit", current), err
}

func semaphoreAcquireCommand(f *pflag.FlagSet) command {
	o := bindRunOptions(f)
	f.Int64VarP(&o.weight, "weight", "n", 1, "number of slots")
	f.Int64Var(&o.limit, "limit", 0, "limit to set if the semaphore has none yet")
	return command{
		use:   "acquire NAME [flags] [-- command [arg...]]",
		short: "Hold slots of a semaphore while a command runs, or until interrupted",
		long: `Hold slots of a semaphore while a command runs, or until interrupted. The command has the environment, signals and exit
codes of coordctl run. Without a command, coordctl prints the key and the fencing token when it holds the slots.

Exit codes without a command:
  0    coordctl was interrupted, or released the slots because of --yield
  1    the cluster refused or did not answer; the semaphore has no limit, or a lower one than -n
  124  no slots within --timeout, or interrupted before
  125  the slots were lost
  128  wrong arguments`,
		example: `  coordctl semaphore acquire builders -n 2 --limit 4 -- make -j2
  coordctl semaphore acquire licences --limit 2 --timeout 0 -- simulate   # fails if no slot is free
  coordctl semaphore acquire licences --reason "by hand"                  # until Ctrl-C`,
		longRunning: true,
		formats:     plainFormats,
		args:        atLeast(1, "the name of a semaphore, and may have a command after --"),
		check: func(r request) error {
			if err := checkRange("--limit", o.limit, 1, recipes.MaxLimit); err != nil && r.changed("limit") {
				return err
			}
			if err := checkRange("-n", o.weight, 1, recipes.MaxLimit); err != nil {
				return err
			}
			return o.check(r)
		},
		run: func(r request) error {
			o.lock = r.args[0]
			if len(r.args) > 1 {
				return o.run(r, r.args[1:])
			}
			defer r.untilInterrupted()()
			return o.withHold(r, o.holdSlots)
		},
	}
}

func (o *runOptions) holdSlots(r request, hold *recipes.Hold) error {
	if err := r.print(holdResult(hold)); err != nil {
		return err
	}
	return withCode(exitLost, awaitEnd(r, hold, o.yield))
}
