package cli

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/recipes/input"
)

// Arity says which arguments a command needs. The zero value allows none.
type Arity struct {
	minArgs, limit int
	what           string                      // such as "a key"
	nonEmpty       bool                        // no argument may be empty
	checkEach      func(argument string) error // may be nil
	names          []Name                      // of the first arguments
}

// Exactly needs n arguments. what describes them in an error, such as "a key and a value".
func Exactly(n int, what string) Arity { return Between(n, n, what) }

// AtLeast needs n or more arguments.
func AtLeast(n int, what string) Arity { return Between(n, math.MaxInt, what) }

// Between needs a number of arguments in the closed range.
func Between(from, to int, what string) Arity { return Arity{minArgs: from, limit: to, what: what} }

// OneNonEmpty needs one argument that is not empty.
func OneNonEmpty(what string) Arity { return Arity{minArgs: 1, limit: 1, what: what, nonEmpty: true} }

// OptionalNonEmpty allows no argument, or one that is not empty.
func OptionalNonEmpty(what string) Arity { return Arity{limit: 1, what: what, nonEmpty: true} }

// AnyArguments is for a command that checks its arguments itself.
var AnyArguments = AtLeast(0, "")

// Checking returns an arity that also passes each argument to a check.
func (a Arity) Checking(check func(argument string) error) Arity {
	a.checkEach = check
	return a
}

// Naming returns an arity that says what the first arguments name, in their order. They are checked and completed accordingly.
func (a Arity) Naming(names ...Name) Arity {
	a.names = names
	return a
}

func (a Arity) check(r Request) error {
	name := strings.TrimPrefix(r.Cmd.CommandPath(), r.Cmd.Root().Name()+" ")
	switch n := len(r.Args); {
	case n > 0 && a.what == "" && a.limit == 0:
		return exit.BadArguments("%s takes no arguments, but got %q", r.Cmd.CommandPath(), r.Args)
	case n < a.minArgs || n > a.limit:
		return exit.BadArguments("%s needs %s; it has %d arguments", name, a.what, n)
	case a.nonEmpty && slices.Contains(r.Args, ""):
		return exit.BadArguments("%s needs %s, but its argument is empty", name, a.what)
	case a.checkEach == nil:
		return nil
	}

	for _, argument := range r.Args {
		if err := a.checkEach(argument); err != nil {
			return err
		}
	}
	return nil
}

// CheckRange checks a number that the user gave. what is its flag or name.
func CheckRange(what string, n, from, to int64) error {
	if n < from || n > to {
		return exit.BadArguments("%s is %d: give %d to %d", what, n, from, to)
	}
	return nil
}

// CheckConsistency checks the value of --consistency.
func CheckConsistency(flag string) error {
	if flag != "l" && flag != "s" {
		return exit.WithCode(exit.BadFeature, fmt.Errorf("--consistency is l (linearizable) or s (serializable), not %q", flag))
	}
	return nil
}

// IfChanged returns the value for an optional field of a message: nil unless the user has set the flag.
func IfChanged[T any](r Request, flag string, value T) *T {
	if !r.Changed(flag) {
		return nil
	}
	return &value
}

// OptionIf returns the option if it is wanted, and otherwise one without effect.
func OptionIf(wanted bool, option clientv3.OpOption) clientv3.OpOption {
	if !wanted {
		return func(*clientv3.Op) {}
	}
	return option
}

// PastTime reads the value of a flag that names a time, and says back what it means, unless a program reads the output.
func (r Request) PastTime(flag, text string) (time.Time, error) {
	at, err := input.Past(text, time.Now())
	if err != nil {
		return at, exit.BadArguments("--%s: %w", flag, err)
	}
	if _, err := time.Parse(time.RFC3339, text); err != nil { // that has only one reading
		r.SayBack("--%s is %s", flag, input.FormatTime(at))
	}
	return at, nil
}
