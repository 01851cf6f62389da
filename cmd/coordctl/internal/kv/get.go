package kv

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/freshness"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
)

// getOp adds the flags of get, on the command line and in a transaction.
func getOp(f *pflag.FlagSet) opParser {
	keys := cli.BindKeyRange(f)
	consistency := f.String("consistency", "l", "l: linearizable, always current; s: serializable, from one member and perhaps stale")
	order := f.String("order", "", "ASCEND or DESCEND")
	sortBy := f.String("sort-by", "", "CREATE, KEY, MODIFY, VALUE or VERSION")
	limit := f.Int64("limit", 0, "maximum number of keys to return; 0 means all")
	rev := f.Int64("rev", 0, "read the keys as they were at this revision; 0 means the current one")
	keysOnly := f.Bool("keys-only", false, "return keys without their values")
	countOnly := f.Bool("count-only", false, "return only the number of keys (with --write-out fields, json or table)")
	minCreate := f.Int64("min-create-rev", 0, "leave out keys created before this revision")
	maxCreate := f.Int64("max-create-rev", 0, "leave out keys created after this revision")
	minMod := f.Int64("min-mod-rev", 0, "leave out keys last modified before this revision")
	maxMod := f.Int64("max-mod-rev", 0, "leave out keys last modified after this revision")
	return func(args []string) (clientv3.Op, error) {
		if err := keys.Parse("get", args); err != nil {
			return clientv3.Op{}, err
		}
		if *keysOnly && *countOnly {
			return clientv3.Op{}, exit.BadArguments("get: use either --keys-only or --count-only")
		}
		if err := checkBounds("create", *minCreate, *maxCreate); err != nil {
			return clientv3.Op{}, err
		}
		if err := checkBounds("mod", *minMod, *maxMod); err != nil {
			return clientv3.Op{}, err
		}
		if err := cli.CheckConsistency(*consistency); err != nil {
			return clientv3.Op{}, err
		}
		sort, err := parseSort(*sortBy, *order)
		if err != nil {
			return clientv3.Op{}, err
		}
		op := clientv3.OpGet(keys.Key, clientv3.WithRange(keys.End), sort, clientv3.WithLimit(*limit), clientv3.WithRev(*rev),
			clientv3.WithMinCreateRev(*minCreate), clientv3.WithMaxCreateRev(*maxCreate),
			clientv3.WithMinModRev(*minMod), clientv3.WithMaxModRev(*maxMod),
			cli.OptionIf(*consistency == "s", clientv3.WithSerializable()),
			cli.OptionIf(*keysOnly, clientv3.WithKeysOnly()),
			cli.OptionIf(*countOnly, clientv3.WithCountOnly()))
		return op, nil
	}
}

func checkBounds(name string, lowest, highest int64) error {
	if highest > 0 && lowest > highest {
		return exit.WithCode(exit.BadFeature, fmt.Errorf("get: --min-%s-rev %d is above --max-%s-rev %d", name, lowest, name, highest))
	}
	return nil
}

func parseSort(by, direction string) (clientv3.OpOption, error) {
	order, isOrder := map[string]clientv3.SortOrder{
		"": clientv3.SortNone, "ASCEND": clientv3.SortAscend, "DESCEND": clientv3.SortDescend,
	}[strings.ToUpper(direction)]
	target, isTarget := map[string]clientv3.SortTarget{
		"": clientv3.SortByKey, "KEY": clientv3.SortByKey, "CREATE": clientv3.SortByCreateRevision,
		"MODIFY": clientv3.SortByModRevision, "VALUE": clientv3.SortByValue, "VERSION": clientv3.SortByVersion,
	}[strings.ToUpper(by)]
	var err error
	if !isOrder {
		err = fmt.Errorf("get: --order is ASCEND or DESCEND, not %q", direction)
	} else if !isTarget {
		err = fmt.Errorf("get: --sort-by is CREATE, KEY, MODIFY, VALUE or VERSION, not %q", by)
	}
	return clientv3.WithSort(target, order), exit.WithCode(exit.BadFeature, err)
}

func getCommand(f *pflag.FlagSet) cli.Command {
	parse := getOp(f)
	stream := f.Bool("stream", false, "receive a large range in parts (needs etcd 3.7 or coordd)")
	at := f.String("at", "", "read the keys as they were at this time: 10m, '10 minutes ago' or 2026-12-22T10:00")
	valueOnly := f.Bool("print-value-only", false, "print only the values (with --write-out simple)")
	cli.SetChoices(f, "consistency", "l", "s")
	cli.SetChoices(f, "order", "ASCEND", "DESCEND")
	cli.SetChoices(f, "sort-by", "CREATE", "KEY", "MODIFY", "VALUE", "VERSION")
	var op clientv3.Op
	var then time.Time
	return cli.Command{
		Use:   "get <key> [range_end]",
		Short: "Print keys and their values",
		Long: `Print keys and their values, in byte order. The store cannot search by suffix, pattern or value, so read a prefix and
filter it yourself. A large read may need a longer --command-timeout.

To read page by page, give a range and --limit. Start the next page at the last key, and skip that key. The range from
/app/ to /app0 has all keys with the prefix /app/.`,
		Example: `  coordctl get greeting
  coordctl get --prefix /services/ --keys-only
  coordctl get a f                          # the keys from a up to, but not including, f
  coordctl get --prefix /jobs/ --sort-by CREATE --order DESCEND --limit 1
  coordctl get greeting --at '10 minutes ago'`,
		Formats: output.AllFormats,
		Needs:   cli.NeedsRange(cli.Read),
		Args:    cli.AnyArguments.Naming(cli.Key, cli.Key),
		Check: func(r cli.Request) (err error) {
			op, err = parse(r.Args)
			switch {
			case err != nil:
				return err
			case op.IsCountOnly() && r.Format == "simple":
				return exit.BadArguments("get: --count-only needs --write-out fields, json or table")
			case *valueOnly && r.Format != "simple":
				return exit.BadArguments("get: --print-value-only works only with --write-out simple")
			case r.Changed("at") && op.Rev() != 0:
				return exit.BadArguments("get: use either --at or --rev")
			case r.Changed("at"):
				then, err = r.PastTime("at", *at)
			}
			return err
		},
		Ask: func(r cli.Request) (output.Result, error) {
			if !then.IsZero() {
				revision, err := revisionAt(r, then)
				if err != nil {
					return output.Result{}, err
				}
				clientv3.WithRev(revision)(&op)
			}
			resp, err := freshness.AskLocalIf(r, op.IsSerializable(), func() (*pb.RangeResponse, error) {
				resp, err := get(r, op, *stream)
				return (*pb.RangeResponse)(resp), err
			})
			return getResult(r, resp, *valueOnly, op.IsCountOnly()), err
		},
	}
}

func getResult(r cli.Request, resp *pb.RangeResponse, valueOnly, countOnly bool) output.Result {
	switch {
	case valueOnly:
		return output.Reply(resp, func(t *output.Text) {
			for _, kv := range resp.Kvs {
				t.Line(t.BytesOf(kv.GetValue()))
			}
		})
	case countOnly && r.Format == "table":
		return output.Reply(resp, func(t *output.Text) {
			t.Table("count")
			t.Row(resp.Count)
		})
	}
	return output.Range(resp)
}

// get reads keys. With stream, the server never holds a large response in memory at once.
func get(r cli.Request, op clientv3.Op, stream bool) (*clientv3.GetResponse, error) {
	if !stream {
		resp, err := r.Do(r.Ctx, op)
		return resp.Get(), err
	}
	parts, err := r.GetStream(r.Ctx, "", func(o *clientv3.Op) { *o = op })
	if err != nil {
		return nil, err
	}
	return clientv3.GetStreamToGetResponse(parts)
}
