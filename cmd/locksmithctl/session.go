package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"runtime"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/locksmith/action"
	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/slots"
)

// session is what the commands share: the global flags, the settings of this machine, and the connection.
type session struct {
	args       []string // of the program, after doubleDashes
	client     slots.ClientConfig
	groupFlag  string
	prefixFlag string
	output     string // text or json
	dryRun     bool
	debug      bool
	euid       func() int // effective user id of this process

	machine    *action.Machine // this one, with the settings of its agent
	usualGroup string          // of the command, without --group; "": the default one
	withheld   string          // why the agent's credentials are not used; "": they are, or it has none

	serviceName string // of the election or lock under which a unit runs
	due         string // COORDD_DUE of the job that runs this command; "": there is none

	declared map[*cobra.Command]command // all commands but cobra's own
	cmd      *cobra.Command             // that runs
	store    *clientv3.Client           // set by request.connect
	group    *slots.Group               // set by request.connect
}

func (s *session) groupName() string { return cmp.Or(s.groupFlag, s.usualGroup, slots.DefaultGroup) }

func (s *session) prefix() string { return cmp.Or(s.prefixFlag, slots.DefaultPrefix) }

func (s *session) json() bool { return s.output == "json" }

// chooseGroup opens the group that the command acts on, announces it, and checks its name.
func (s *session) chooseGroup() error {
	if err := s.openGroup(); err != nil {
		return err
	}
	if s.followsNamedMachine() {
		if err := s.within(s.enterGroupOfNamedMachine); err != nil {
			return err
		}
	}
	s.announceGroup()
	return s.checkGroupName()
}

// openGroup sets s.group to the group of groupName.
func (s *session) openGroup() (err error) {
	s.group, err = slots.NewGroup(s.store, s.prefix(), s.groupName())
	if err == nil && s.dryRun {
		s.group.DryRun()
	}
	return err
}

// within runs f within --timeout. Unless that is given, it fails early if no endpoint
// accepts connections.
func (s *session) within(f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(s.cmd.Context(), s.client.Timeout)
	defer cancel()
	if !s.cmd.Flags().Changed("timeout") {
		var stop context.CancelFunc
		ctx, stop = diagnose.UntilRefused(ctx, s.client.Endpoints, diagnose.RestartGrace)
		defer stop()
	}
	err := f(ctx)
	if refused, ok := errors.AsType[*diagnose.RefusedError](context.Cause(ctx)); ok && err != nil {
		return refused
	}
	return err
}

// machineID returns the first argument or, without one, the id of this machine, as its agent has it.
func (s *session) machineID(args []string) (string, error) {
	if len(args) > 0 {
		return args[0], nil
	}
	if runtime.GOOS != "linux" {
		return "", errors.New("only Linux machines have an id: name the machine")
	}
	return s.machine.Agent.Machine.ReadID()
}

// reports returns the reader of plans and rollouts. Like actions and connectedMachine, it needs the connection.
func (s *session) reports() *report.Reader {
	reader := report.NewReader(s.store, s.prefix())
	if s.dryRun {
		return reader.DryRun()
	}
	return reader
}

// actions returns the changes that the caller can make to the session's group.
func (s *session) actions() *operator.Actions {
	return &operator.Actions{Reports: s.reports(), Group: s.group, By: caller(), IsGroupNamed: s.groupFlag != ""}
}

// connectedMachine returns this machine, ready to take a slot of the session's group.
func (s *session) connectedMachine() *action.Machine {
	m := s.machine
	m.Store, m.Prefix, m.Group = s.store, s.prefix(), s.group
	m.Timeout, m.DryRun = s.client.Timeout, s.dryRun
	m.Warn = func(text string) { s.warn("%s", text) }
	m.Report = s.note
	return m
}

// caller returns who runs the command: the user and the host.
func caller() string {
	name := "uid " + fmt.Sprint(os.Getuid())
	if u, err := user.Current(); err == nil {
		name = u.Username
	}
	if sudo := os.Getenv("SUDO_USER"); sudo != "" {
		name = sudo
	}
	if host, err := os.Hostname(); err == nil {
		name += "@" + host
	}
	return name
}
