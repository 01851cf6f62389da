package locks

import (
	"github.com/spf13/pflag"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/input"
)

func semaphoreCommand() cli.Command {
	limit := int64(-1) // to set; negative: show it
	return cli.Command{
		Use:   "semaphore",
		Short: "Hold slots of a semaphore, show or set its limit",
		Long: `Hold slots of a semaphore, show or set its limit. Clients get free slots in the order in which they asked for them. The
slots of a client that crashes become free.`,
		Example: `  coordctl semaphore limit builders 4
  coordctl semaphore acquire builders -n 2 -- make -j2
  coordctl semaphore status builders`,
		Needs: needsSemaphore,
		Sub: []cli.Command{cli.WithFlags(semaphoreAcquireCommand), {
			Use:   "limit NAME [LIMIT]",
			Short: "Show or set the limit of a semaphore",
			Long: `Show or set the limit of a semaphore. A lower limit takes no slots away: nobody gets a slot until enough are free.
The limit applies to all clients, even to those that ask for a lower one, and no client raises it.`,
			Example: `  coordctl semaphore limit builders
  coordctl semaphore limit builders 8`,
			Formats: output.PlainFormats,
			Args:    cli.Between(1, 2, "the name of a semaphore, and may have a new limit").Naming(semaphoreName),
			Check: func(r cli.Request) (err error) {
				if len(r.Args) == 1 {
					return nil
				}
				if limit, err = input.Count(r.Args[1]); err != nil || limit > recipes.MaxLimit {
					return exit.BadArguments("limit is %q: give 0 to %d", r.Args[1], recipes.MaxLimit)
				}
				return nil
			},
			Run: func(r cli.Request) error {
				return r.Call(func(r cli.Request) error { return r.PrintUnless(semaphoreLimit(r, limit)) })
			},
		}, {
			Use:   "status NAME...",
			Short: "Show who holds slots of a semaphore, and who waits",
			Long:  `Show who holds slots of a semaphore, and who waits: coordctl locks --kind semaphore NAME.`,
			Example: `  coordctl semaphore status builders
  coordctl semaphore status builders -w json`,
			Formats: output.TableFormats,
			Needs:   needsViewer,
			Args:    cli.AtLeast(1, "the name of a semaphore (coordctl locks --kind semaphore shows those in use)").Naming(semaphoreName),
			Run:     func(r cli.Request) error { return r.Call(queryOfKind("semaphore").show) },
		}},
	}
}

// semaphoreLimit sets the limit, or reads it if limit is negative.
func semaphoreLimit(r cli.Request, limit int64) (output.Result, error) {
	semaphore := recipes.NewSemaphore(recipes.AttachSession(r.Ctx, r.Client, clientv3.NoLease), r.Args[0], nil)
	if limit >= 0 {
		return output.Number("Limit", limit), semaphore.SetLimit(r.Ctx, limit)
	}
	current, err := semaphore.Limit(r.Ctx)
	return output.Number("Limit", current), err
}

func semaphoreAcquireCommand(f *pflag.FlagSet) cli.Command {
	o := bindRunOptions(f)
	f.Int64VarP(&o.weight, "weight", "n", 1, "number of slots")
	f.Int64Var(&o.limit, "limit", 0, "limit to keep to, unless semaphore limit has set one; it also raises the limit of an idle semaphore")
	return cli.Command{
		Use:   "acquire NAME [flags] [-- command [arg...]]",
		Short: "Hold slots of a semaphore while a command runs, or until interrupted",
		Long: `Hold slots of a semaphore while a command runs, or until interrupted. The command has the environment, signals and exit
codes of coordctl run. Without a command, coordctl prints the key and the fencing token when it holds the slots.

Exit codes without a command:
  0    coordctl was interrupted, or released the slots because of --yield
  1    the cluster refused or did not answer; the semaphore has no limit, or -n is above the limit
  124  no slots within --timeout, or interrupted before
  125  the slots were lost
  128  wrong arguments`,
		Example: `  coordctl semaphore acquire builders -n 2 --limit 4 -- make -j2
  coordctl semaphore acquire licences --limit 2 --timeout 0 -- simulate   # fails if no slot is free
  coordctl semaphore acquire licences --reason "by hand"                  # until Ctrl-C`,
		LongRunning: true,
		Formats:     output.PlainFormats,
		Args:        cli.AtLeast(1, "the name of a semaphore, and may have a command after --").Naming(semaphoreName),
		Check: func(r cli.Request) error {
			if err := cli.CheckRange("--limit", o.limit, 1, recipes.MaxLimit); err != nil && r.Changed("limit") {
				return err
			}
			if err := cli.CheckRange("-n", o.weight, 1, recipes.MaxLimit); err != nil {
				return err
			}
			return o.check(r)
		},
		Run: func(r cli.Request) error {
			o.lock = r.Args[0]
			if len(r.Args) > 1 {
				return o.run(r, r.Args[1:])
			}
			defer r.UntilInterrupted()()
			return o.withHold(newRequest(r), o.holdSlots)
		},
	}
}

func (o *runOptions) holdSlots(r request, hold *recipes.Hold) error {
	if err := r.Print(holdResult(hold)); err != nil {
		return err
	}
	return exit.WithCode(exit.Lost, awaitEnd(r, o.resourceName(), hold, o.yield))
}
