package main

import (
	"context"
	"fmt"
	"os"
	"os/user"
	"time"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/internal/locksmith/plan"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
)

func newPauseCommand(s *session) *cobra.Command {
	var reason string
	var cluster bool
	cmd := s.command(&cobra.Command{
		Use:   "pause --reason WHY",
		Short: "Stop the reboots of a group, or of all, until resume",
		Long: `pause stops granting slots, also for restarts on the group's machines. An agent that holds a slot and
has not yet asked logind undrains its machine and releases the slot. All waiting machines show the reason.
Other holders continue, and so do other groups unless you give --cluster; pause names both.`,
		Example: `  locksmithctl pause --reason 'the new kernel does not boot'
  locksmithctl pause --cluster --reason 'network maintenance'`,
		Args: cobra.NoArgs,
	}, "pausing", func(ctx context.Context, _ []string) error {
		if reason == "" {
			return &failure{text: "--reason is required, such as --reason 'the new kernel does not boot'."}
		}
		p, err := s.reports().PauseGroup(ctx, s.group, cluster, slots.Pause{By: operator(), Reason: reason, Since: time.Now().UTC()})
		if err != nil {
			return err
		}
		s.warnOfEach(p.Warnings)
		_, name := s.scope(cluster)
		return s.did(nil, p, "Would pause "+name+".\n", "Paused "+name+".\n")
	})
	cmd.Flags().StringVar(&reason, "reason", "", "reason, shown to waiting machines")
	cmd.Flags().BoolVar(&cluster, "cluster", false, "pause all groups")
	return cmd
}

func newResumeCommand(s *session) *cobra.Command {
	var cluster bool
	cmd := s.command(&cobra.Command{
		Use:   "resume",
		Short: "Allow reboots again",
		Long: `resume ends a pause, started by an operator or by the circuit breaker. It also resets the breaker's
count of failed returns. Machines that are not healthy after their reboot keep their slots: see
plan.`,
		Example: `  locksmithctl resume
  locksmithctl resume --cluster`,
		Args: cobra.NoArgs,
	}, "resuming", func(ctx context.Context, _ []string) error {
		what, name := s.scope(cluster)
		t, err := what.Terms(ctx)
		if err != nil {
			return err
		}
		if !cluster {
			s.noteClusterPause(ctx)
		}
		defer s.notePausedUnits(ctx) // last, because it reads the whole fleet
		was := t.Standing
		if was.Pause == nil && was.Failures == 0 {
			return s.say(was, "%s is not paused.\n", name)
		}
		if was.Pause == nil {
			name += ", which is not paused: this only resets its count of failed returns"
		}
		return s.did(what.Resume(ctx, operator(), time.Now()), was, "Would resume "+name+".\n", "Resumed "+name+".\n")
	})
	cmd.Flags().BoolVar(&cluster, "cluster", false, "end the pause of the whole cluster; pauses of single groups remain")
	return cmd
}

// noteClusterPause says if the whole cluster is paused: resuming a group does not end that.
func (s *session) noteClusterPause(ctx context.Context) {
	t, err := s.group.Fleet.Terms(ctx)
	if p := t.Standing.Pause; err == nil && p != nil { // the group can be resumed without this note
		fmt.Fprintf(s.cmd.ErrOrStderr(), "The cluster remains paused by %s: %s\nTo end that, run: locksmithctl resume --cluster\n",
			line.Printable(p.By), line.Printable(p.Reason))
	}
}

// notePausedUnits is likewise for the groups of restarts. Without an answer it says nothing.
func (s *session) notePausedUnits(ctx context.Context) {
	if p, err := plan.Read(ctx, s.group); err == nil {
		printPausedUnits(s.cmd.ErrOrStderr(), p)
	}
}

// operator returns who runs the command: the user and the host.
func operator() string {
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
