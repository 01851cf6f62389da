//go:build unix

package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/play"
)

const playWork = "work"

func newPlayCommand() *cobra.Command {
	members, noBrowser := 3, false
	cmd := &cobra.Command{
		Use:   "play",
		Short: "Start a cluster to play with, and open a page that explains it",
		Long: `Start real members of coordd on this machine and open a page in the browser. There you can:

  - kill the leader, and watch the others elect another one while clients write
  - replay an election slowly, message by message
  - destroy a machine for good, and watch a spare one take its vote
  - freeze, restart, wipe, add and remove members, cut or slow down links and disks
  - pause a worker that holds a lock, and see why fencing tokens matter
  - go back to any moment of the last five minutes

Everything listens on 127.0.0.1 only. Ctrl-C ends it and deletes its data. The page shows the addresses
of the members, so that coordctl, etcdctl and your own programs can join in.`,
		Example: `  coordctl play
  coordctl play --members 5
  coordctl play --no-browser                 # only prints the address of the page`,
		Annotations: map[string]string{offline: "yes"},
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := noArguments(cmd, args); err != nil {
				return err
			}
			if !slices.Contains([]int{1, 3, 5, 7}, members) {
				return badArguments("--members is 1, 3, 5 or 7, not %d: an even number tolerates no more failures", members)
			}
			return runPlayground(cmd, members, !noBrowser)
		},
	}
	cmd.Flags().IntVar(&members, "members", members, "members to start: 1, 3, 5 or 7")
	cmd.Flags().BoolVar(&noBrowser, "no-browser", false, "do not open the page in a browser")
	completeFlag(cmd, "members", "1", "3", "5", "7")
	cmd.AddCommand(&cobra.Command{
		Use: playWork + " NAME LEDGER ENDPOINT…", Short: "Run a worker of the playground", Example: "  coordctl play",
		Hidden: true, Args: cobra.MinimumNArgs(3), Annotations: map[string]string{offline: "yes"},
		RunE: func(cmd *cobra.Command, args []string) error {
			return play.Work(cmd.Context(), args[0], args[1], args[2:])
		},
	})
	return cmd
}

func runPlayground(cmd *cobra.Command, members int, browse bool) error {
	ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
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
	fmt.Fprintln(cmd.OutOrStdout(), p.URL)
	fmt.Fprintln(cmd.ErrOrStderr(), "Open this page in a browser. Ctrl-C ends the playground and deletes its data.")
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

// openBrowser opens a page in a browser if this machine has a display. It ignores failures, because the address was
// printed.
func openBrowser(url string) {
	opener := "xdg-open"
	switch {
	case runtime.GOOS == "darwin":
		opener = "open"
	case os.Getenv("DISPLAY") == "" && os.Getenv("WAYLAND_DISPLAY") == "":
		return
	}
	browser := exec.Command(opener, url)
	ownGroup(browser) // Ctrl-C ends the playground, not the browser
	if browser.Start() == nil {
		browser.Process.Release()
	}
}
