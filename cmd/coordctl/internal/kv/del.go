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
undo does not bring them back. del reads the names of the keys first; --command-timeout applies to each read.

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
			resp, err := guard.commit(r, op)
			return deleteResult((*pb.DeleteRangeResponse)(resp.Del())), err
		}),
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
