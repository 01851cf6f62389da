package kv

import (
	"fmt"
	"time"

	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/recipes/human"
)

// delGrace is how long del waits before it deletes a range without --range, as etcdctl does: users often mean the
// second argument as a second key.
const delGrace = 2 * time.Second

// delOp adds the flags of del, on the command line and in a transaction.
func delOp(f *pflag.FlagSet) opParser {
	keys := cli.BindKeyRange(f)
	prevKV := f.Bool("prev-kv", false, "also print the deleted keys and values")
	f.Bool("range", false, "confirm that the second argument is the end of a range, and delete without a pause")
	return func(args []string) (clientv3.Op, error) {
		err := keys.Parse("del", args)
		return clientv3.OpDelete(keys.Key, clientv3.WithRange(keys.End), cli.OptionIf(*prevKV, clientv3.WithPrevKV())), err
	}
}

func delCommand(f *pflag.FlagSet) cli.Command {
	parse := delOp(f)
	var op clientv3.Op
	return cli.Command{
		Use:   "del <key> [range_end]",
		Short: "Delete a key or a range of keys",
		Long: fmt.Sprintf(`Delete a key or a range of keys, and print how many were deleted.

With a range end but without --range, the command waits %v first, so that you can stop it with Ctrl-C.`, human.Duration(delGrace)),
		Example: `  coordctl del greeting
  coordctl del --prefix /services/web/
  coordctl del --range a f                  # the keys from a up to, but not including, f`,
		Needs: cli.NeedsRange(cli.Write),
		Args:  cli.AnyArguments.Naming(cli.Key, cli.Key),
		Check: func(r cli.Request) (err error) {
			op, err = parse(r.Args)
			if confirmed, _ := f.GetBool("range"); err == nil && len(r.Args) == 2 && !confirmed {
				r.Notef("Warning: deleting all keys from %q up to %q in %v; press Ctrl-C to stop. --range skips this pause.",
					r.Args[0], r.Args[1], human.Duration(delGrace))
				time.Sleep(delGrace)
			}
			return err
		},
		Ask: func(r cli.Request) (output.Result, error) {
			resp, err := r.Do(r.Ctx, op)
			return deleteResult((*pb.DeleteRangeResponse)(resp.Del())), err
		},
	}
}

func deleteResult(resp *pb.DeleteRangeResponse) output.Result {
	return output.Reply(resp, func(t *output.Text) {
		t.Linef("%d", resp.GetDeleted())
		t.Field("Deleted", resp.GetDeleted())
		for _, kv := range resp.GetPrevKvs() {
			t.Previous(kv)
		}
	})
}
