package kv

import (
	"fmt"

	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/recipes/input"
)

func compactionCommand(f *pflag.FlagSet) cli.Command {
	physical := f.Bool("physical", false, "wait until the old versions are deleted from the disk")
	var rev int64
	return cli.Command{
		Use:   "compaction <revision>",
		Short: "Delete the history before a revision",
		Long: `Delete the old versions of keys before a revision. The current value of each key stays.

The server deletes in the background. With --physical the command waits until it has finished, which can take minutes;
it then has no time limit unless you set --command-timeout.`,
		Example: `  coordctl compaction 1200
  coordctl compaction --physical 1200`,
		Formats: output.AllFormats,
		Needs:   cli.NeedsRoot,
		Args:    cli.Exactly(1, "a revision"),
		Check: func(r cli.Request) (err error) {
			if rev, err = input.Signed(r.Args[0], input.Count); err != nil {
				return fmt.Errorf("bad revision: %w", err)
			}
			return nil
		},
		Ask: func(r cli.Request) (output.Result, error) {
			var opts []clientv3.CompactOption
			if *physical {
				opts = append(opts, clientv3.WithCompactPhysical())
				defer r.ShowElapsed("Compacting")()
				if err := r.BeginLong(); err != nil {
					return output.Result{}, err
				}
			}
			resp, err := r.Compact(r.Ctx, rev, opts...)
			return output.Done((*pb.CompactionResponse)(resp), "compacted revision %d", rev), err
		},
	}
}
