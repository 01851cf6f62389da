package kv

import (
	"time"

	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/recipes/human"
)

// etcdctlGrace is how long etcdctl waits before it deletes a range without --range.
const etcdctlGrace = 2 * time.Second

// delOp adds the flags of del, on the command line and in a transaction. The parser tells the guard what to check.
func delOp(f *pflag.FlagSet, guard *deleteGuard) opParser {
	keys := cli.BindKeyRange(f)
	prevKV := f.Bool("prev-kv", false, "also print the deleted keys and values")
	isRange := f.Bool("range", false, "confirm that the second argument is the end of a range")
	force := f.Bool("force", false, "delete a range even if it has keys of locks, jobs or reboots")
	return func(args []string) (clientv3.Op, error) {
		if err := keys.Parse("del", args); err != nil {
			return clientv3.Op{}, err
		}
		op := clientv3.OpDelete(keys.Key, clientv3.WithRange(keys.End), cli.OptionIf(*prevKV, clientv3.WithPrevKV()))
		if cli.IsEtcdctl() {
			return op, nil
		}

		if len(args) == 2 && !*isRange {
			return op, exit.WithAdvice(
				exit.BadArguments("del with two arguments would delete all keys from %.200q up to %.200q", args[0], args[1]),
				"to delete two keys, run del once for each; to delete the range, add --range",
			)
		}
		if keys.End != "" && !*force {
			guard.spans = append(guard.spans, span{keys.Key, keys.End})
		}
		return op, nil
	}
}

func delCommand(f *pflag.FlagSet) cli.Command {
	var guard deleteGuard
	parse := delOp(f, &guard)
	var op clientv3.Op
	return cli.Command{
		Use:   "del <key> [range_end]",
		Short: "Delete a key or a range of keys",
		Long: `Delete a key or a range of keys, and print how many were deleted. A range end needs --range.

A range that has keys of locks, jobs or reboots needs --force, because deleting them can give a lock a second holder, and
undo does not bring them back. The lock or election NAME also has keys among the data below NAME/. Without --force, del
deletes the data and keeps those. It reads the names of the keys first; --command-timeout applies to each read.

Started under the name etcdctl, the program needs neither flag.`,
		Example: `  coordctl del greeting
  coordctl del --prefix /services/web/
  coordctl del --range a f                  # the keys from a up to, but not including, f`,
		Formats: output.MessageFormats,
		Needs:   cli.NeedsRange(cli.Write),
		Args:    cli.AnyArguments.Naming(cli.Key, cli.Key),
		Check: func(r cli.Request) (err error) {
			if op, err = parse(r.Args); err != nil {
				return err
			}
			if confirmed, _ := f.GetBool("range"); len(r.Args) == 2 && !confirmed { // only under the name etcdctl
				r.Notef("Warning: deleting all keys from %q up to %q in %v; press Ctrl-C to stop. --range skips this pause.",
					r.Args[0], r.Args[1], human.Duration(etcdctlGrace))
				time.Sleep(etcdctlGrace)
			}
			return nil
		},
		Run: guard.afterSearch(func(r cli.Request) (output.Result, error) {
			if len(guard.contenders) > 0 {
				resp, err := deleteAroundContenders(r, &guard, op.IsPrevKV())
				return deleteResult(resp), err
			}
			resp, err := guard.commit(r, op)
			return deleteResult((*pb.DeleteRangeResponse)(resp.Del())), err
		}),
	}
}

// deleteAroundContenders deletes the other keys of the guard's only span, in one transaction.
func deleteAroundContenders(r cli.Request, guard *deleteGuard, prevKV bool) (*pb.DeleteRangeResponse, error) {
	if len(guard.contenders) >= guardTxnOps {
		return nil, refuseToDelete(guard.contenders[0])
	}

	var deletions []clientv3.Op
	for _, part := range guard.spans[0].without(guard.contenders) {
		deletions = append(deletions, clientv3.OpDelete(part.key, clientv3.WithRange(part.end), cli.OptionIf(prevKV, clientv3.WithPrevKV())))
	}
	resp, err := guard.commit(r, clientv3.OpTxn(nil, deletions, nil))
	if err != nil {
		return nil, err
	}

	sum := &pb.DeleteRangeResponse{Header: resp.Txn().Header}
	for _, part := range resp.Txn().Responses {
		sum.Deleted += part.GetResponseDeleteRange().GetDeleted()
		sum.PrevKvs = append(sum.PrevKvs, part.GetResponseDeleteRange().GetPrevKvs()...)
	}
	r.Notef("Kept the keys of locks and elections that are in use, such as %.200q. --force deletes them too.", guard.contenders[0])
	return sum, nil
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
