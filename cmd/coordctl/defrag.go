package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"
)

func defragCommand(f *pflag.FlagSet) command {
	cluster := f.Bool("cluster", false, "defragment all members of the cluster, not only those in --endpoints")
	return command{
		use:   "defrag",
		short: "Return free space in the store to the file system",
		long: `Return free space in the store to the file system, one member after the other. Compaction frees this space, but does
not make the file smaller. An etcd server answers no requests while it defragments.

This can take minutes for a large store and has no time limit unless you set --command-timeout. If a member does not
report the result, coordctl stops: that member may still be busy, and the next one would be busy at the same time.`,
		example: `  coordctl defrag
  coordctl defrag --cluster`,
		formats: allFormats,
		run:     forTargets(cluster, defragEach),
	}
}

// defragEach defragments the members one after the other, never two at once. It stops after a failure if the member may
// still be busy.
func defragEach(r request, targets []string) (failed error) {
	for i, endpoint := range targets {
		start, begun := time.Now(), false
		err := r.askOne(endpoint, func(r request) error {
			defer r.showElapsed(fmt.Sprintf("Defragmenting etcd member[%s]", endpoint))()
			err := r.beginLong()
			begun = err == nil
			if begun {
				_, err = r.Defragment(r.ctx, endpoint)
			}
			return err
		})
		if err == nil {
			fmt.Fprintf(r.stdout, "Finished defragmenting etcd member[%s]. took %s\n", endpoint, time.Since(start))
			continue
		}
		failed = r.reportFailure(err, "Failed to defragment etcd member[%s]. took %s.", endpoint, time.Since(start))
		if begun && (unreachable(err) || canceled(err)) {
			rest := ""
			if i+1 < len(targets) {
				rest = " Not defragmented: " + strings.Join(targets[i+1:], ", ")
			}
			r.notef("Stopped, because %s may still be defragmenting.%s", endpoint, rest)
			break
		}
	}
	return failed
}
