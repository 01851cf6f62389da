// Command locksmithctl shows and changes the reboot slots of a group of machines, in a
// coordd or an etcd cluster. Commands, outputs and exit codes are those of CoreOS's and
// Flatcar's locksmithctl, so that existing scripts work with it.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	_ "time/tzdata" // windows name time zones, and not every machine has their rules

	"github.com/coordd/coordd/cmd/internal/environment"
	"github.com/coordd/coordd/cmd/internal/plain"
)

// Exit codes. Success is 0.
const (
	exitError       = 1   // the command failed
	exitUsage       = 2   // wrong command line
	exitNotAcquired = 124 // no slot in time, as with the commands of coordctl that wait; no outcome of a rollout in time

	// States of a rollout.
	exitRolloutFailed = 3
	exitRolloutStuck  = 4
	exitRolloutEnded  = 5 // canceled or expired
	exitRolloutGoesOn = 6
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), stopSignals()...)
	defer stop()
	os.Exit(run(ctx, os.Args[1:], os.Environ(), os.Stdout, os.Stderr))
}

// stopSignals returns the signals that interrupt a command. HUP comes from a terminal that hangs up, and stays ignored under nohup.
func stopSignals() []os.Signal {
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) {
		signals = append(signals, syscall.SIGHUP)
	}
	return signals
}

func run(ctx context.Context, args, environ []string, stdout, stderr io.Writer) int {
	root := newRootCommand(environ, args...)
	root.SetOut(stdout)
	root.SetErr(stderr)
	err := root.ExecuteContext(ctx)
	if err == nil {
		return 0
	}
	failed, ok := errors.AsType[*failure](err)
	if !ok {
		failed = &failure{text: err.Error(), hint: "Run 'locksmithctl help' for usage.", code: exitUsage}
	}

	for _, line := range []string{failed.text, failed.hint, environment.Origins(root.PersistentFlags(), failed.text+" "+failed.hint)} {
		if line != "" {
			fmt.Fprintln(stderr, plain.Text(line))
		}
	}
	return cmp.Or(failed.code, exitError)
}
