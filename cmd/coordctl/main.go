// Command coordctl reads, writes and watches the keys of a coordd or etcd cluster, manages leases and locks, and shows
// the state of the members. Its names, flags, outputs and exit codes are those of etcdctl, so that scripts work with
// both.
package main

import (
	"context"
	"errors"
	"io"
	"os"
	_ "time/tzdata" // schedules name time zones, and not every machine has their rules

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/locks"
	_ "github.com/coordd/coordd/cmd/coordctl/internal/startup" // delays the garbage collector
	"github.com/coordd/coordd/cmd/internal/manpages"
	"github.com/coordd/coordd/cmd/internal/supervisor"
)

func main() {
	// etcdctl accepts any unambiguous prefix of a command's name, and scripts rely on that (`endpoint stat`).
	cobra.EnablePrefixMatching = true
	os.Exit(run(context.Background(), os.Args[1:], os.Stdin, os.Stdout, os.Stderr))
}

func run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	root := newRootCommand()
	manpages.AddCommand(root)
	root.SetArgs(args)
	root.SetIn(stdin)
	root.SetOut(stdout)
	root.SetErr(stderr)
	err := root.ExecuteContext(ctx)
	code := cli.Report(stderr, err, root.PersistentFlags())
	if _, ok := errors.AsType[locks.CtrlCError](err); ok {
		supervisor.RaiseINT()
	}
	return code
}
