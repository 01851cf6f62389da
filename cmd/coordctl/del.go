package main

import (
	"fmt"
	"time"

	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// delGrace is how long del waits before it deletes a range without --range, as etcdctl does: users often mean the
// second argument as a second key.
const delGrace = 2 * time.Second

// delOp adds the flags of del, on the command line and in a transaction.
func delOp(f *pflag.FlagSet) opParser {
	keys := bindKeyRange(f)
	prevKV := f.Bool("prev-kv", false, "also print the deleted keys and values")
	f.Bool("range", false, "confirm that the second argument is the end of a range, and delete without a pause")
	return func(args []string) (clientv3.Op, error) {
		err := keys.parse("del", args)
		return clientv3.OpDelete(keys.key, clientv3.WithRange(keys.end), optionIf(*prevKV, clientv3.WithPrevKV())), err
	}
}

func delCommand(f *pflag.FlagSet) command {
	parse := delOp(f)
	var op clientv3.Op
	return command{
		use:   "del <key> [range_end]",
		short: "Delete a key or a range of keys",
		long: fmt.Sprintf(`Delete a key or a range of keys, and print how many were deleted.

With a range end but without --range, the command waits %v first, so that you can stop it with Ctrl-C.`, delGrace),
		example: `  coordctl del greeting
  coordctl del --prefix /services/web/
  coordctl del --range a f                  # the keys from a up to, but not including, f`,
		args: anyArguments,
		check: func(r request) (err error) {
			op, err = parse(r.args)
			if confirmed, _ := f.GetBool("range"); err == nil && len(r.args) == 2 && !confirmed {
				r.notef("Warning: deleting all keys from %q up to %q in %v; press Ctrl-C to stop. --range skips this pause.", r.args[0], r.args[1], delGrace)
				time.Sleep(delGrace)
			}
			return err
		},
		ask: func(r request) (result, error) {
			resp, err := r.Do(r.ctx, op)
			return deleteResult((*pb.DeleteRangeResponse)(resp.Del())), err
		},
	}
}

func deleteResult(resp *pb.DeleteRangeResponse) result {
	return reply(resp, func(t *text) {
		t.linef("%d", resp.GetDeleted())
		t.field("Deleted", resp.GetDeleted())
		for _, kv := range resp.GetPrevKvs() {
			t.previous(kv)
		}
	})
}
