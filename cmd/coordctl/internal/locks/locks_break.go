package locks

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/user"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/cmd/internal/logging"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
)

// What the output says of the places that an action has changed.
const (
	verbAsked  = "asked"
	verbBroken = "broken"
)

func locksAskCommand(f *pflag.FlagSet) cli.Command {
	a := newAction(f, verbAsked, (*recipes.Session).AskToRelease, recipes.Holding, recipes.Unknown)
	return cli.Command{
		Use:   "ask NAME",
		Short: "Ask the holders of a lock, semaphore, election or queue item to release it",
		Long: `Ask the holders of a lock, semaphore, election or queue item to release it. They need not do it: a program gets the
request from Hold.ReleaseAsked, and coordctl prints it, or releases with --yield. To force a release, use coordctl locks
break. The exit code is 1 if nobody holds NAME, and 128 if NAME exists in several kinds and --kind is missing.`,
		Example: `  coordctl locks ask nightly-backup --reason "maintenance at noon"
  coordctl locks ask scheduler --kind election`,
		Formats: output.PlainFormats,
		Needs:   a.needs,
		Args:    cli.Exactly(1, "one name").Naming(heldAsKind),
		Check:   a.check,
		Run:     a.run,
	}
}

func locksBreakCommand(f *pflag.FlagSet) cli.Command {
	a := newAction(f, verbBroken, (*recipes.Session).Break, recipes.Holding, recipes.Delayed, recipes.Unknown)
	force := f.Bool("force", false, "do not ask for confirmation")
	return cli.Command{
		Use:   "break NAME|KEY",
		Short: "Take a lock, semaphore, election or queue item away from its holders",
		Long: `Take a lock, semaphore, election or queue item away from its holders. The next client in the queue gets it. This also ends
a lock delay. With KEY, as coordctl locks -w json shows it, only that holder or waiter is removed. NAME includes a
client whose state is unknown. A plain key that blocks the lock is never deleted.

A running holder notices immediately, or up to about 20 s later while a member is degraded: its Hold.Context ends, and coordctl
run kills its command. Python and Node notice at their next renewal.
A holder that is disconnected or frozen does not notice, and may still write when it continues.
Resources that check fencing tokens refuse such writes. For other resources, make sure that the holder has ended before you
break its lock.

On a terminal, coordctl asks for confirmation; elsewhere it needs --force. The exit code is 1 if nothing was broken, and
128 if NAME exists in several kinds and --kind is missing.`,
		Example: `  coordctl locks break nightly-backup --reason "web1 burnt down"
  coordctl locks break --kind semaphore builders --reason "stuck" --force
  coordctl locks break /coordd/locks/report/q/w/0123456789abcdef0123456789abcdef --reason "wrong queue" --force`,
		Formats: output.PlainFormats,
		Needs:   a.needs,
		Args:    cli.Exactly(1, "one name or key, and --reason").Naming(heldAsKind),
		Check:   a.check,
		Run: func(r cli.Request) error {
			if a.reason == "" {
				return exit.BadArguments("break needs one name or key, and --reason")
			}
			a.confirms = !*force
			return a.run(r)
		},
	}
}

// action is an operation on the places that match a name or key.
type action struct {
	*contenderQuery
	verb     string
	do       contenderOperation
	states   []recipes.State // of the places that a name selects
	reason   string
	confirms bool // it asks the user first
}

type contenderOperation = func(s *recipes.Session, ctx context.Context, p recipes.Place, reason string) error

func newAction(f *pflag.FlagSet, verb string, do contenderOperation, states ...recipes.State) *action {
	a := &action{contenderQuery: bindContenderQuery(f, admin.Kinds()), verb: verb, do: do, states: states}
	f.StringVar(&a.reason, "reason", "", "reason that the holder sees")
	return a
}

func (a *action) check(r cli.Request) error {
	if len(a.reason) > recipes.MaxReasonBytes {
		return exit.BadArguments("--reason has %d bytes; the maximum is %d", len(a.reason), recipes.MaxReasonBytes)
	}
	return a.contenderQuery.check(r)
}

func (a *action) run(r cli.Request) error {
	return r.Connect(func(r cli.Request) error {
		found, err := a.pick(r, r.Args[0])
		if err == nil && a.confirms {
			err = confirmBreak(r, found)
		}
		if err != nil {
			return err
		}
		changed, err := a.apply(r, found.Places)
		if storeerr.Is(err, rpctypes.ErrPermissionDenied) {
			err = exit.WithAdvice(err, cli.LockGrantAdvice(r.Username, found.Name))
		}
		return errors.Join(r.Print(output.Result{JSON: map[string][]recipes.Place{a.verb: changed}, Text: func(t *output.Text) {
			for _, p := range changed {
				t.Linef("%s %s %s", a.verb, p.Key, who(t, p.Holder))
				writePlace(t, p)
			}
		}}), err)
	})
}

// etcdKeyPattern matches the key of a place in etcd's layout: its name, its lease, and perhaps more.
var etcdKeyPattern = regexp.MustCompile(`(?s)^(.*)/[0-9a-f]+(-[^/]*)?$`)

// namesOf returns the lock names to read for a target. The target may be a name, or a key that contains one.
func (a *action) namesOf(target string) []string {
	for _, k := range a.kinds() {
		rest, isBelow := strings.CutPrefix(target, k.Prefix+"/")
		escaped, _, _ := strings.Cut(rest, "/")
		if name, err := url.PathUnescape(escaped); isBelow && err == nil {
			return []string{target, name}
		}
	}
	if match := etcdKeyPattern.FindStringSubmatch(target); match != nil {
		return []string{target, match[1]}
	}
	return []string{target}
}

// pick returns the places that match a name or key. They must be of one kind.
func (a *action) pick(r cli.Request, target string) (found listing, err error) {
	all, err := a.list(r, a.namesOf(target))
	if err == nil {
		err = all.checkReadable([]string{target})
	}
	var kinds []string
	noHolder := nothingHeld(target)
	for _, l := range all.Listings {
		if key := l.blockedBy(); l.Name == target && key != "" {
			noHolder = exit.WithAdvice(fmt.Errorf("nobody holds %q: it is blocked by the key %q", target, key), blockedAdvice)
		}
		l.Places = slices.DeleteFunc(l.Places, func(p recipes.Place) bool {
			return p.Key != target && (l.Name != target || !slices.Contains(a.states, p.State))
		})
		if len(l.Places) > 0 {
			found, kinds = l, append(kinds, l.Kind)
		}
	}
	switch {
	case err != nil || len(kinds) == 1:
		return found, err
	case len(kinds) == 0:
		return found, noHolder
	}
	return found, exit.BadArguments("%q is a %s: choose one with --kind", target, strings.Join(kinds, " and a "))
}

// apply returns the places that it has changed. It skips those that have gone in the meantime.
func (a *action) apply(r cli.Request, places []recipes.Place) ([]recipes.Place, error) {
	changed := []recipes.Place{}
	as, err := holdingNothing(r).openSession(&recipes.SessionOptions{Identity: operator()})
	if err != nil {
		return changed, err
	}
	defer as.Close() // its lease holds nothing
	for _, place := range places {
		if err := r.Timed(func(r cli.Request) error { return a.do(as, r.Ctx, place, a.reason) }); err == nil {
			changed = append(changed, place)
		} else if !errors.Is(err, recipes.ErrKeyDeleted) {
			return changed, err
		}
	}
	if len(changed) == 0 {
		return changed, exit.WithAdvice(fmt.Errorf("the holder of %q has already left, so nothing was changed", r.Args[0]),
			"another client may hold it now; `coordctl locks` shows who")
	}
	return changed, nil
}

// confirmBreak shows what will be broken and asks for confirmation on the terminal.
func confirmBreak(r cli.Request, l listing) error {
	if !logging.IsTerminal(r.Cmd.InOrStdin()) {
		return exit.BadArguments("break needs --force without a terminal")
	}
	shown, _ := listings{Listings: []listing{l}, now: time.Now()}.result().Encode("simple", false) // only other formats fail
	fmt.Fprintf(r.Stderr, "%sTake this away? [y/N] ", shown)
	line, err := bufio.NewReader(r.Cmd.InOrStdin()).ReadString('\n')
	if answer := strings.ToLower(strings.TrimSpace(line)); err != nil || answer != "y" && answer != "yes" {
		return errors.New("nothing was broken")
	}
	return nil
}

// operator returns the user who runs coordctl, as user@host.
func operator() string {
	host, err := os.Hostname()
	if err != nil {
		host = "unknown"
	}
	if who, err := user.Current(); err == nil {
		return who.Username + "@" + host
	}
	return host
}
