package locks

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/cmd/internal/logging"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// contenderQuery selects which holders and waiters to show.
type contenderQuery struct {
	known  []recipes.Kind // that the command handles
	kind   string         // "" means all of them
	prefix string         // "" means the kind's default
}

func locksCommand(f *pflag.FlagSet) cli.Command {
	q := bindContenderQuery(f, append(admin.Kinds(), admin.Barriers, admin.DoubleBarriers, admin.Latches))
	watch := f.Bool("watch", false, "show the list again after each change, until interrupted")
	return cli.Command{
		Use:   "locks [NAME...]",
		Short: "Show who holds locks, semaphores, elections and queue items, and who waits",
		Long: `Show who holds locks, semaphores, elections and queue items, and who waits for them, in the order of the queue. With
names, coordctl reads and shows only those. The exit code is 1 if one of them has no holder, waiter or limit. Closed
barriers and latches count for it only with --kind, because they remain when a lock of the same name is free.

  holding   the client holds it
  waiting   the client is in the queue
  delayed   the client crashed while it held the lock, and nobody gets the lock until its lock delay has passed
  unknown   the client is first in the queue, but coordctl cannot tell whether it waits for a key below NAME/

A lock in etcd's layout alone, as of etcdctl, also waits for older data below NAME/. The list names such a key. Move the
key or rename the lock, because coordctl locks break does not delete it.

The holder ? uses etcd's library, which records no host. You cannot ask it to release the lock, but you can break the lock.
The state unknown means that you may not read the keys below NAME/. ask and break still reach that client.

Below the locks come closed barriers, the rounds of double barriers, and latches. A party of a round is in one of these states:

  entered       it waits for the other parties
  unconfirmed   all have entered, but it has not confirmed that it is alive; if it has crashed, the round breaks after its --ttl
  working       the round is open, and the party has not left it

A semaphore that nobody holds or waits for appears only by name.

A latch shows the operations that are done, and how many are missing. Open latches appear only by name or with --kind latch.
With -w json, these three are in the fields barriers, rounds and latches.

A name that workers divide with recipes.Share has a summary at the end: the number of shards, each worker with its shards,
and the shards without an owner. A worker that is "stopping" has left, but its work on some shards has not returned. With
-w json, the summary is in the field shares. "coordctl locks mail" still exits with 1, because the shards are the locks
mail/0, mail/1 and so on, and the lock mail itself is free.

The age is the time since the client began to wait, by the clock of its host.

The list includes the locks and elections of etcdctl and etcd's library. It omits what the user may not read: credentials
with --lock-prefix see their own names, and those with --role lock-viewer see all but queues.

Without names, coordctl queries each lease. If that times out in a cluster with thousands of leases, give a name, raise
--command-timeout, or use the console.

With --watch -w json, each list is one line.`,
		Example: `  coordctl locks
  coordctl locks nightly-backup -w json
  coordctl locks --kind semaphore --watch
  coordctl locks --kind latch
  coordctl locks ask nightly-backup --reason "maintenance at noon"
  coordctl locks break nightly-backup --reason "web1 burnt down"`,
		Needs:    q.needsToShow,
		Sub:      []cli.Command{cli.WithFlags(locksAskCommand), cli.WithFlags(locksBreakCommand)},
		Formats:  output.TableFormats,
		ListedBy: "coordctl locks",
		Args:     cli.AnyArguments.Naming(heldAsKind),
		Check:    q.check,
		Run: func(r cli.Request) error {
			if *watch {
				return r.Follow(q.watch)
			}
			return r.Call(q.show)
		},
	}
}

// queryOfKind selects one of the kinds that have holders, or all of them for "".
func queryOfKind(kind string) *contenderQuery {
	return &contenderQuery{known: admin.Kinds(), kind: kind}
}

func bindContenderQuery(f *pflag.FlagSet, known []recipes.Kind) *contenderQuery {
	q := &contenderQuery{known: known}
	f.StringVar(&q.kind, "kind", "", "show only one kind: "+strings.Join(q.kindNames(), ", "))
	f.StringVar(&q.prefix, "prefix", "", "prefix of the keys of --kind, if it is not the default")
	cli.SetChoices(f, "kind", q.kindNames()...)
	return q
}

func (q *contenderQuery) kindNames() (names []string) {
	for _, k := range q.known {
		names = append(names, k.Name)
	}
	return names
}

func (q *contenderQuery) check(cli.Request) error {
	switch {
	case q.kind != "" && !slices.Contains(q.kindNames(), q.kind):
		return exit.BadArguments("--kind is %q: give %s", q.kind, strings.Join(q.kindNames(), ", "))
	case q.prefix != "" && q.kind == "":
		return exit.BadArguments("--prefix needs --kind: give %s", strings.Join(q.kindNames(), ", "))
	case strings.HasSuffix(q.prefix, "/"):
		return exit.BadArguments("--prefix is %q: leave out the slash at its end", q.prefix)
	}
	return nil
}

// kinds returns the kinds that the flags select.
func (q *contenderQuery) kinds() (kinds []recipes.Kind) {
	for _, k := range q.known {
		if q.kind == "" || q.kind == k.Name {
			k.Prefix = cmp.Or(q.prefix, k.Prefix)
			kinds = append(kinds, k)
		}
	}
	return kinds
}

// list reads the places of these names; none: of all. It omits kinds that the user may not read, unless --kind selects one.
func (q *contenderQuery) list(r cli.Request, names []string) (listings, error) {
	defer r.Within(r.CommandTimeout)()
	all, err := admin.ListNames(r.Ctx, r.Client, q.kinds(), names)
	found := listings{Listings: []listing{}, now: time.Now(), readable: all}
	if err != nil {
		return found, clientv3.ContextError(r.Ctx, err)
	}

	for _, of := range all {
		for _, l := range of.Listings {
			switch of.Kind.Name {
			case admin.Barriers.Name:
				found.Barriers = append(found.Barriers, closedBarrierOf(l))
			case admin.DoubleBarriers.Name:
				found.Rounds = append(found.Rounds, roundOf(l))
			case admin.Latches.Name:
				if latch := latchOf(l); latch.Missing > 0 || len(names) > 0 || q.kind != "" {
					found.Latches = append(found.Latches, latch)
				}
			default:
				found.Listings = append(found.Listings, listing{of.Kind.Name, l})
			}
		}
	}
	return found, nil
}

// listToShow returns the places of the names in the arguments, with all states that can be found out.
func (q *contenderQuery) listToShow(r cli.Request) (listings, error) {
	found, err := q.list(r, r.Args)
	if err != nil {
		return found, err
	}
	if err := found.checkReadable(r.Args); err != nil {
		return found, err
	}
	found.resolveUnknown(r)

	// The format fields has no summaries, because scripts take each of its names for a lock.
	if slices.Contains(q.kinds(), admin.Locks) && r.Format != "fields" {
		found.Shares, err = readShares(r, found.Listings)
	}
	return found, err
}

// show prints the places of the names in the arguments.
func (q *contenderQuery) show(r cli.Request) error {
	found, err := q.listToShow(r)
	if err := r.PrintUnless(found.result(), err); err != nil {
		return err
	}
	var notHeld error
	for _, name := range r.Args {
		switch {
		case slices.ContainsFunc(found.Listings, func(l listing) bool { return l.Name == name }), found.hasParties(name):
		case found.Shares.has(name): // scripts take the exit code for whether the lock of that name is free
			notHeld = exit.Quietly(nothingHeld(name))
		case !found.hasBarrierOrLatch(name):
			return nothingHeld(name)
		case q.kind == "": // scripts take the exit code for whether the lock is free
			notHeld = exit.Quietly(nothingHeld(name))
		}
	}
	return notHeld
}

// checkReadable fails if the user may not read one of the names or keys. Otherwise it would seem that nobody holds it.
func (l listings) checkReadable(targets []string) error {
	for _, target := range targets {
		covers := func(of admin.KindListing) bool {
			return of.Covers(target) ||
				slices.ContainsFunc(of.Prefixes, func(prefix string) bool { return strings.HasPrefix(target, prefix) }) ||
				slices.ContainsFunc(of.Listings, func(l admin.Listing) bool { return l.Name == target }) // in etcd's layout
		}
		if !slices.ContainsFunc(l.readable, covers) {
			return fmt.Errorf("list the holders of %q: %w", target, rpctypes.ErrPermissionDenied)
		}
	}
	return nil
}

// nothingHeld returns the error for a name without holders and waiters.
func nothingHeld(name string) error {
	return exit.WithAdvice(
		fmt.Errorf("nobody holds %q or waits for it", name),
		fmt.Sprintf("`coordctl locks` shows all locks; `coordctl get --prefix %s` shows those of coordctl lock and etcdctl lock", input.ShellOperand(name+"/")),
	)
}

// debounceDelay is the delay after a change that collects related changes, such as a release and the next grant.
const debounceDelay = 50 * time.Millisecond

// refreshInterval is how often the list is read even if no watch reports a change. The keys of etcd's own locks can have any
// name, so no watch covers them.
const refreshInterval = 2 * time.Second

// watch shows the list now and after each change, until interrupted.
func (q *contenderQuery) watch(r cli.Request) error {
	screen := logging.IsTerminal(r.Stdout) && (r.Format == "simple" || r.Format == "table")
	var shown *listings
	var changed chan struct{}
	for refreshes, failing := time.Tick(refreshInterval), false; ; {
		found, err := q.listToShow(r)
		if shown != nil && storeerr.IsTransient(err) && r.Ctx.Err() == nil {
			if !failing {
				r.Notef("Warning: the list is out of date; trying again: %v", err)
			}
			failing = true
			time.Sleep(refreshInterval / 4)
			continue
		}
		if failing && err == nil {
			failing = false
			r.Notef("The list is current again")
		}
		if err == nil {
			err = found.printAfter(r, shown, screen)
		}
		if err != nil {
			return err
		}
		shown = &found
		if changed == nil {
			changed = watchKinds(r.Ctx, r.Client, found.readable)
		}
		select {
		case <-changed:
			time.Sleep(debounceDelay)
		case <-refreshes:
		case <-r.Ctx.Done():
			return nil
		}
	}
}

// watchKinds returns a channel that has a value after each change of these kinds, and once the watches have begun.
func watchKinds(ctx context.Context, c *clientv3.Client, kinds []admin.KindListing) chan struct{} {
	var prefixes []string
	for _, k := range kinds {
		prefixes = append(prefixes, k.Prefixes...)
	}
	changed := make(chan struct{}, 1)
	for _, prefix := range prefixes {
		changes := c.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify())
		go func() {
			for range changes {
				select {
				case changed <- struct{}{}:
				default: // a value is waiting already
				}
			}
		}()
	}
	return changed
}

func (l listings) sameAs(other listings) bool {
	return reflect.DeepEqual(l.Listings, other.Listings) && reflect.DeepEqual(l.barriers, other.barriers) && reflect.DeepEqual(l.Shares, other.Shares)
}

// printAfter prints the list if it differs from the previous one, which may be nil. On a screen, it always redraws the
// list, because the ages change.
func (l listings) printAfter(r cli.Request, previous *listings, screen bool) error {
	separator := ""
	switch {
	case screen:
		const home, erase = "\x1b[H", "\x1b[2J"
		separator = home + erase + human.Time(l.now) + "\n\n"
	case previous != nil && l.sameAs(*previous):
		return nil
	case previous != nil && r.Format != "json":
		separator = "\n"
	}
	_, err := io.WriteString(r.Stdout, separator)
	return r.PrintUnless(l.result(), err)
}
