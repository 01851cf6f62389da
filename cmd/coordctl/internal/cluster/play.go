//go:build unix

package cluster

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/internal/play"
)

const playWork = "work"

// PlayCommand defines coordctl play.
func PlayCommand(f *pflag.FlagSet) cli.Command {
	members := f.Int("members", 3, "members to start: 1, 3, 5 or 7")
	noBrowser := f.Bool("no-browser", false, "do not open the page in a browser")
	cli.SetChoices(f, "members", "1", "3", "5", "7")
	return cli.Command{
		Use:   "play",
		Short: "Start a cluster to play with, and open a page that explains it",
		Long: `Start real members of coordd on this machine and open a page in the browser. There you can:

  - kill the leader, and watch the others elect another one while clients write
  - replay an election slowly, message by message
  - destroy a machine permanently, and watch a spare one take its vote
  - freeze, restart, wipe, add and remove members, cut or slow down links and disks
  - pause a worker that holds a lock, and see why fencing tokens matter
  - go back to any moment of the last five minutes

Everything listens on 127.0.0.1 only. Ctrl-C ends it and deletes its data. The page shows the addresses
of the members, so that coordctl, etcdctl and your own programs can join in.`,
		Example: `  coordctl play
  coordctl play --members 5
  coordctl play --no-browser                 # only prints the address of the page`,
		Offline: true,
		Run: func(r cli.Request) error {
			if !slices.Contains([]int{1, 3, 5, 7}, *members) {
				return exit.BadArguments("--members is 1, 3, 5 or 7, not %d: an even number tolerates no more failures", *members)
			}
			return runPlayground(r, *members, !*noBrowser)
		},
		Sub: []cli.Command{{
			Use: playWork + " NAME ENDPOINT…", Short: "Run a worker of the playground", Example: "  coordctl play",
			Edit:    func(cmd *cobra.Command) { cmd.Hidden = true },
			Offline: true,
			Args:    cli.AtLeast(2, "a name and endpoints"),
			Run:     func(r cli.Request) error { return play.Work(r.Ctx, r.Args[0], r.Args[1:]) },
		}},
	}
}

func runPlayground(r cli.Request, members int, browse bool) error {
	ctx, stop := signal.NotifyContext(r.Ctx, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find coordctl itself: %w", err)
	}
	coordd, err := findCoordd(self)
	if err != nil {
		return err
	}
	p, err := play.Start(play.Config{Coordd: coordd, Worker: []string{self, "play", playWork}, Members: members})
	if err != nil {
		return err
	}
	fmt.Fprintln(r.Stdout, p.URL)
	r.Notef("Open this page in a browser. Ctrl-C ends the playground and deletes its data.")
	if browse {
		openBrowser(p.URL)
	}
	<-ctx.Done()
	return p.Stop()
}

// findCoordd returns the coordd binary next to coordctl or, if there is none, the one in PATH.
func findCoordd(self string) (string, error) {
	beside := filepath.Join(filepath.Dir(self), "coordd")
	if found, err := exec.LookPath(beside); err == nil {
		return found, nil
	}
	found, err := exec.LookPath("coordd")
	if errors.Is(err, exec.ErrNotFound) {
		return "", fmt.Errorf("there is no coordd beside coordctl (%s) or in PATH: install it, or build both with 'make build'", beside)
	}
	return found, err
}
