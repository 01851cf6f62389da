package main

import (
	"cmp"
	"runtime"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/locksmith/operator/plan"
)

// command describes a command of locksmithctl, in the same way as cli.Command does for coordctl. Most need only Ask, which
// gets a connected request and returns what to print:
//
//	Ask: func(r request) (result, error) {
//		paused, err := r.actions().Pause(r.Ctx, cluster, reason)
//		…
//		return say(paused, "Paused.\n"), nil
//	}
//
// A command without Ask and Run only groups others.
type command struct {
	Use, Short, Long, Example string // the help, as in cobra.Command
	Sub                       []command
	define                    func(*pflag.FlagSet) command // see withFlags
	Edit                      func(*cobra.Command)         // sets what few commands need

	Doing     string // what the command does, for errors such as "Error locking: …"
	LinuxOnly bool   // it needs systemd

	// A command that leaves one of these out has that of the command above it.
	Group groupUse                                 // the default is showsGroup
	Needs rights                                   // the default is needsReboots
	Call  func(request, func(request) error) error // connects for Ask; the default is request.callGroup

	// Suggest chooses the machines of the group with which the shell completes the first argument.
	Suggest func(*plan.Machine) bool

	// These are checked in this order, before the command connects.
	Args  cobra.PositionalArgs
	Check func(request) error

	// Ask returns the result to print. It gets a client, and has the time of --timeout.
	Ask func(request) (result, error)
	// Run is for commands that connect and print by themselves.
	Run func(request) error
}

// withFlags returns a command that is defined together with its flags.
func withFlags(define func(*pflag.FlagSet) command) command { return command{define: define} }

// build returns a command and those below it in the form that cobra needs.
func (s *session) build(c, above command) *cobra.Command {
	cmd := &cobra.Command{}
	if c.define != nil {
		c = c.define(cmd.Flags())
	}
	c.inherit(above)
	s.declared[cmd] = c

	cmd.Use, cmd.Short, cmd.Long, cmd.Example, cmd.Args = c.Use, c.Short, c.Long, c.Example, c.Args
	if c.Args != nil && len(c.Sub) == 0 { // otherwise a wrong argument is an unknown command, and cobra says so
		cmd.Args = explained(c.Args)
	}
	if c.Suggest != nil {
		cmd.ValidArgsFunction = s.completeMachines(c.Suggest)
	}
	if c.Ask != nil || c.Run != nil {
		cmd.RunE = func(cmd *cobra.Command, args []string) error { return c.execute(s.newRequest(cmd, args, c.Doing)) }
	}

	if c.Edit != nil {
		c.Edit(cmd)
	}
	for _, sub := range c.Sub {
		cmd.AddCommand(s.build(sub, c))
	}
	return cmd
}

func (c *command) inherit(above command) {
	c.Group = cmp.Or(c.Group, above.Group)
	if c.Needs == nil {
		c.Needs = above.Needs
	}
	if c.Call == nil {
		c.Call = above.Call
	}
}

func (c command) execute(r request) error {
	if c.LinuxOnly && runtime.GOOS != "linux" {
		return &failure{text: "Error: " + r.cmd.Name() + " works only on Linux.", hint: "Run it on the machine that it is meant for."}
	}
	if c.Check != nil {
		if err := c.Check(r); err != nil {
			return err
		}
	}

	if c.Run != nil {
		return c.Run(r)
	}
	return c.Call(r, func(r request) error {
		answer, err := c.Ask(r)
		if err != nil {
			return err
		}
		return r.print(answer)
	})
}

// refuseDryRun is the Check of a command that cannot show what it would do.
func refuseDryRun(r request) error {
	if r.dryRun {
		return &failure{text: "-dry-run is not supported here."}
	}
	return nil
}
