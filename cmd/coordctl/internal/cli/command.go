// Package cli runs the commands of coordctl. It knows the global flags, connects to the cluster, and explains failures.
//
// A [Command] declares its help, its arguments and what they name, its rights and its output formats. Most commands then
// need only Ask, which gets a connected [Request] and returns what to print:
//
//	Ask: func(r cli.Request) (output.Result, error) {
//		resp, err := r.Get(r.Ctx, r.Args[0])
//		return output.Range((*pb.RangeResponse)(resp)), err
//	}
//
// A command with Run connects by itself, in one of these ways:
//
//   - [Request.Call] for one exchange within the command timeout.
//   - [Request.Connect] for several exchanges, each in [Request.Timed].
//   - [Request.Follow] for a stream that the user ends.
//   - [Request.AskOne] for one chosen member.
//
// A command returns its error. Package exit adds an exit code or a hint, and [Report] prints it.
package cli

import (
	"bufio"
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/cmd/internal/help"
)

// Command describes a command of coordctl. One without Ask and Run only groups others.
type Command struct {
	Use, Short, Long, Example string // the help, as in cobra.Command
	Sub                       []Command
	define                    func(*pflag.FlagSet) Command // see WithFlags
	Edit                      func(*cobra.Command)         // sets what few commands need

	Offline     bool // it talks to no server
	LongRunning bool // it waits for events, for its turn or for input, so also for a cluster that does not run yet

	// ListedBy is the command that lists the names which this command takes. People who type "list" for a name are told of it.
	ListedBy string

	// Needs names the least grant that permits the command. One without it has that of its group, or else any user may run it.
	Needs Rights
	// FlagNames says what the values of flags name, for completion.
	FlagNames map[string]Name

	// These are checked in this order, before the command connects. If a change succeeded but printing failed, the user
	// might repeat it.
	Formats output.Formats // of --write-out; empty: output.MessageFormats with Ask, and Run ignores the flag
	Args    Arity
	Check   func(Request) error

	// Ask returns the result to print. Unless the command is offline, it gets a client and the command timeout.
	Ask func(Request) (output.Result, error)
	// Run is for commands that connect and print by themselves.
	Run func(Request) error
}

// WithFlags returns a command that is defined together with its flags, anew for each run. The flags of a group belong to
// all its commands.
func WithFlags(define func(*pflag.FlagSet) Command) Command { return Command{define: define} }

// SetChoices gives a flag fixed values for shell completion. cobra keeps them by flag, so any command can register them.
func SetChoices(f *pflag.FlagSet, name string, values ...string) {
	var cmd cobra.Command
	cmd.Flags().AddFlag(f.Lookup(name))
	_ = cmd.RegisterFlagCompletionFunc(name, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp)) // the flag exists
}

// Build returns a command and those below it in the form that cobra needs.
func (s *Session) Build(c Command) *cobra.Command { return s.build(c, nil) }

func (s *Session) build(c Command, groupNeeds Rights) *cobra.Command {
	own := pflag.NewFlagSet("", pflag.ContinueOnError)
	if c.define != nil {
		c = c.define(own)
	}
	if c.Needs == nil {
		c.Needs = groupNeeds
	}

	cmd := &cobra.Command{Use: c.Use, Short: c.Short, Long: c.Long, Example: c.Example, Args: c.Args.cleanNames}
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return c.execute(s.newRequest(cmd, args)) }
	flags := cmd.Flags()
	if c.Ask == nil && c.Run == nil {
		flags, cmd.RunE = cmd.PersistentFlags(), showGroup
	}
	flags.AddFlagSet(own)

	if slices.ContainsFunc(c.Args.names, func(n Name) bool { return n.Suggest != nil }) {
		cmd.ValidArgsFunction = s.complete(c.Args.names...)
	}
	for flag, name := range c.FlagNames {
		_ = cmd.RegisterFlagCompletionFunc(flag, s.complete(name)) // the flag exists
	}

	if c.Edit != nil {
		c.Edit(cmd)
	}
	for _, sub := range c.Sub {
		cmd.AddCommand(s.build(sub, c.Needs))
	}
	return cmd
}

// showGroup prints the help of a group. An argument is an unknown command.
func showGroup(cmd *cobra.Command, args []string) error {
	if len(args) > 0 {
		return UsageError(cmd, fmt.Errorf("unknown command %q for %q", args[0], cmd.CommandPath()))
	}
	return cmd.Help()
}

// execute runs the command. It fails soon if no server listens at any endpoint, unless the command is long-running or has
// --command-timeout. Its error explains why no response came; a long-running command warns.
func (c Command) execute(r Request) error {
	r.needs = c.Needs
	if c.Offline {
		return c.checkAndRun(r)
	}
	switch err := r.discover(); {
	case err != nil:
		return err
	case c.LongRunning:
		r.longRunning = true
		defer time.AfterFunc(r.CommandTimeout, r.warnIfUnreachable).Stop()
	case !r.Changed("command-timeout"):
		defer r.UntilRefused(diagnose.RestartGrace, r.Addresses...)()
		r.Cmd.SetContext(r.Ctx)
	}
	hint := c.listHint(r.Args)
	if hint != "" && c.LongRunning { // it would wait with that name
		r.Notef("Hint: %s", hint)
	}
	err := r.ExplainRefusal(r.Explain(c.checkAndRun(r)))
	if err != nil && hint != "" && !c.LongRunning {
		return exit.WithAdvice(err, hint)
	}
	return err
}

// listHint returns a hint if the only argument is a word such as "list", and otherwise "".
func (c Command) listHint(args []string) string {
	if c.ListedBy == "" || len(args) != 1 || !help.AsksForList(args[0]) {
		return ""
	}
	return fmt.Sprintf("%q is taken for a name, not for a command. For a list, run: %s", args[0], c.ListedBy)
}

func (c Command) checkAndRun(r Request) error {
	if c.Ask != nil {
		c.Formats = cmp.Or(c.Formats, output.MessageFormats)
	}
	if err := r.CheckFormat(c.Formats); err != nil {
		return err
	}
	if err := c.Args.check(r); err != nil {
		return err
	}
	if c.Check != nil {
		if err := c.Check(r); err != nil {
			return err
		}
	}
	switch {
	case c.Ask != nil && c.Offline:
		return r.PrintUnless(c.Ask(r))
	case c.Ask != nil:
		return r.Call(func(r Request) error { return r.PrintUnless(c.Ask(r)) })
	case c.Formats == output.RecordFormats:
		buffered := bufio.NewWriter(r.Stdout)
		r.Stdout = buffered
		err := c.Run(r)
		flushErr := buffered.Flush() // also the records before a failure
		if err != nil {
			return err
		}
		return flushErr
	}
	return c.Run(r)
}
