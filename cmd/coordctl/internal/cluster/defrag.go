package cluster

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
)

func defragCommand(f *pflag.FlagSet) cli.Command {
	cluster := f.Bool("cluster", false, "defragment all members of the cluster, not only those in --endpoints")
	return cli.Command{
		Use:   "defrag",
		Short: "Return free space in the store to the file system",
		Long: `Return free space in the store to the file system, one member after the other. Compaction frees this space, but does
not make the file smaller. A member of coordd keeps serving, and takes about twice as long while clients use it.
An etcd server answers no requests while it defragments.

This can take minutes for a large store and has no time limit unless you set --command-timeout. If a member does not
report the result, coordctl stops: that member may still be busy, and the next one would be busy at the same time.`,
		Example: `  coordctl defrag
  coordctl defrag --cluster`,
		Formats: output.AllFormats,
		Needs:   cli.NeedsRoot,
		Run:     ForTargets(cluster, defragEach),
	}
}

// defragEach defragments the members one after the other, never two at once. It stops after a failure if the member may
// still be busy.
func defragEach(r cli.Request, targets []string) (failed error) {
	for i, endpoint := range targets {
		start, begun := time.Now(), false
		err := r.AskOne(endpoint, func(r cli.Request) error {
			defer r.ShowElapsed(fmt.Sprintf("Defragmenting etcd member[%s]", endpoint))()
			err := r.BeginLong()
			begun = err == nil
			if begun {
				_, err = r.Defragment(r.Ctx, endpoint)
			}
			return err
		})
		if err == nil {
			fmt.Fprintf(r.Stdout, "Finished defragmenting etcd member[%s]. took %s\n", endpoint, time.Since(start))
			continue
		}
		failed = r.ReportFailure(err, "Failed to defragment etcd member[%s]. took %s.", endpoint, time.Since(start))
		if begun && (cli.IsUnreachable(err) || cli.IsCanceled(err)) {
			rest := ""
			if i+1 < len(targets) {
				rest = " Not defragmented: " + strings.Join(targets[i+1:], ", ")
			}
			r.Notef("Stopped, because %s may still be defragmenting.%s", endpoint, rest)
			break
		}
	}
	return failed
}
