package main

import (
	"fmt"

	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/input"
)

func compactionCommand(f *pflag.FlagSet) command {
	physical := f.Bool("physical", false, "wait until the old versions are deleted from the disk")
	var rev int64
	return command{
		use:   "compaction <revision>",
		short: "Delete the history before a revision",
		long: `Delete the old versions of keys before a revision. The current value of each key stays.

The server deletes in the background. With --physical the command waits until it has finished, which can take minutes;
it then has no time limit unless you set --command-timeout.`,
		example: `  coordctl compaction 1200
  coordctl compaction --physical 1200`,
		formats: allFormats,
		args:    exactly(1, "a revision"),
		check: func(r request) (err error) {
			if rev, err = input.Signed(r.args[0], input.Count); err != nil {
				return fmt.Errorf("bad revision: %w", err)
			}
			return nil
		},
		ask: func(r request) (result, error) {
			var opts []clientv3.CompactOption
			if *physical {
				opts = append(opts, clientv3.WithCompactPhysical())
				defer r.showElapsed("Compacting")()
				if err := r.beginLong(); err != nil {
					return result{}, err
				}
			}
			resp, err := r.Compact(r.ctx, rev, opts...)
			return done((*pb.CompactionResponse)(resp), "compacted revision %d", rev), err
		},
	}
}
