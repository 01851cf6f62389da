package main

import (
	"bufio"
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/recipes/input"
)

// command describes a command of coordctl. One without ask and run only groups others.
type command struct {
	use, short, long, example string
	sub                       []command
	define                    func(*pflag.FlagSet) command // see withFlags
	edit                      func(*cobra.Command)         // sets what few commands need

	offline     bool // it talks to no server
	longRunning bool // it waits for events, for its turn or for input, so also for a cluster that does not run yet

	// These are checked in this order, before the command connects. If a change succeeded but printing failed, the user
	// might repeat it.
	formats formats // of --write-out; empty: messageFormats with ask, and run ignores the flag
	args    arity
	check   func(request) error

	// ask returns the result to print. Unless the command is offline, it gets a client and the command timeout.
	ask func(request) (result, error)
	// run is for commands that connect and print by themselves.
	run func(request) error
}

// withFlags returns a command that is defined together with its flags, anew for each run. The flags of a group belong to
// all its commands.
func withFlags(define func(*pflag.FlagSet) command) command { return command{define: define} }

// setChoices gives a flag fixed values for shell completion. cobra keeps them by flag, so any command can register them.
func setChoices(f *pflag.FlagSet, name string, values ...string) {
	var cmd cobra.Command
	cmd.Flags().AddFlag(f.Lookup(name))
	_ = cmd.RegisterFlagCompletionFunc(name, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp)) // the flag exists
}

// build returns a command and those below it in the form that cobra needs.
func (s *session) build(c command) *cobra.Command {
	own := pflag.NewFlagSet("", pflag.ContinueOnError)
	if c.define != nil {
		c = c.define(own)
	}
	cmd := &cobra.Command{Use: c.use, Short: c.short, Long: c.long, Example: c.example}
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return c.execute(s.newRequest(cmd, args)) }
	flags := cmd.Flags()
	if c.ask == nil && c.run == nil {
		flags, cmd.RunE = cmd.PersistentFlags(), showGroup
	}
	flags.AddFlagSet(own)
	if c.edit != nil {
		c.edit(cmd)
	}
	for _, sub := range c.sub {
		cmd.AddCommand(s.build(sub))
	}
	return cmd
}

// showGroup prints the help of a group. An argument is an unknown command.
func showGroup(cmd *cobra.Command, args []string) error {
	if len(args) > 0 {
		return usageError(cmd, fmt.Errorf("unknown command %q for %q", args[0], cmd.CommandPath()))
	}
	return cmd.Help()
}

// execute runs the command. It fails soon if no server listens at any endpoint, unless the command is long-running or has
// --command-timeout. Its error explains why no response came; a long-running command warns.
func (c command) execute(r request) error {
	if c.offline {
		return c.checkAndRun(r)
	}
	switch err := r.discover(); {
	case err != nil:
		return err
	case c.longRunning:
		r.longRunning = true
		defer time.AfterFunc(r.commandTimeout, r.warnIfUnreachable).Stop()
	case !r.changed("command-timeout"):
		defer r.untilRefused(diagnose.RestartGrace, r.endpoints...)()
		r.cmd.SetContext(r.ctx)
	}
	return r.explainRefusal(r.explain(c.checkAndRun(r)))
}

func (c command) checkAndRun(r request) error {
	if c.ask != nil {
		c.formats = cmp.Or(c.formats, messageFormats)
	}
	if err := r.checkFormat(c.formats); err != nil {
		return err
	}
	if err := c.args.check(r); err != nil {
		return err
	}
	if c.check != nil {
		if err := c.check(r); err != nil {
			return err
		}
	}
	switch {
	case c.ask != nil && c.offline:
		return r.printUnless(c.ask(r))
	case c.ask != nil:
		return r.call(func(r request) error { return r.printUnless(c.ask(r)) })
	case c.formats == recordFormats:
		buffered := bufio.NewWriter(r.stdout)
		r.stdout = buffered
		err := c.run(r)
		flushErr := buffered.Flush() // also the records before a failure
		if err != nil {
			return err
		}
		return flushErr
	}
	return c.run(r)
}

// arity says which arguments a command needs. The zero value allows none.
type arity struct {
	minArgs, limit int
	what           string // such as "a key"
	nonEmpty       bool   // no argument may be empty
}

func exactly(n int, what string) arity        { return between(n, n, what) }
func atLeast(n int, what string) arity        { return between(n, math.MaxInt, what) }
func between(from, to int, what string) arity { return arity{from, to, what, false} }
func oneNonEmpty(what string) arity           { return arity{1, 1, what, true} }

// anyArguments is for a command that checks its arguments itself.
var anyArguments = atLeast(0, "")

func (a arity) check(r request) error {
	name := strings.TrimPrefix(r.cmd.CommandPath(), r.cmd.Root().Name()+" ")
	switch n := len(r.args); {
	case n > 0 && a.what == "" && a.limit == 0:
		return badArguments("%s takes no arguments, but got %q", r.cmd.CommandPath(), r.args)
	case n < a.minArgs || n > a.limit:
		return badArguments("%s needs %s; it has %d arguments", name, a.what, n)
	case a.nonEmpty && slices.Contains(r.args, ""):
		return badArguments("%s needs %s, but its argument is empty", name, a.what)
	}
	return nil
}

// checkRange checks a number that the user gave. what is its flag or name.
func checkRange(what string, n, from, to int64) error {
	if n < from || n > to {
		return badArguments("%s is %d: give %d to %d", what, n, from, to)
	}
	return nil
}

// cleanNames removes hidden characters from the ends of the arguments that name a user, a role, a member or a lock, and
// refuses them inside. Keys and values stay as they are.
func cleanNames(cmd *cobra.Command, args []string) error {
	_, path, _ := strings.Cut(cmd.CommandPath(), " ")
	first, _, _ := strings.Cut(path, " ")
	names := map[string]int{"user": 2, "role": 1, "member": 1, "lock": 1, "elect": 1, "semaphore": 1, "barrier": 1, "latch": 1}[first]
	for i, arg := range args[:min(names, len(args))] {
		clean, err := setting.Exact(arg)
		if err != nil {
			return badArguments("argument %d: %w", i+1, err)
		}
		name := clean
		if first == "user" {
			name, _, _ = strings.Cut(clean, ":") // a warning must not show the password
		}
		if err := input.CheckLiteral(name); err != nil {
			fmt.Fprintf(cmd.ErrOrStderr(), "Warning: argument %d: %v\n", i+1, err)
		}
		args[i] = clean
	}
	return nil
}
