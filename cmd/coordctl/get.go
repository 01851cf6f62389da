package main

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// getOp adds the flags of get, on the command line and in a transaction.
func getOp(f *pflag.FlagSet) opParser {
	keys := bindKeyRange(f)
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
		if err := keys.parse("get", args); err != nil {
			return clientv3.Op{}, err
		}
		if *keysOnly && *countOnly {
			return clientv3.Op{}, badArguments("get: use either --keys-only or --count-only")
		}
		if err := checkBounds("create", *minCreate, *maxCreate); err != nil {
			return clientv3.Op{}, err
		}
		if err := checkBounds("mod", *minMod, *maxMod); err != nil {
			return clientv3.Op{}, err
		}
		if err := checkConsistency(*consistency); err != nil {
			return clientv3.Op{}, err
		}
		sort, err := parseSort(*sortBy, *order)
		if err != nil {
			return clientv3.Op{}, err
		}
		op := clientv3.OpGet(keys.key, clientv3.WithRange(keys.end), sort, clientv3.WithLimit(*limit), clientv3.WithRev(*rev),
			clientv3.WithMinCreateRev(*minCreate), clientv3.WithMaxCreateRev(*maxCreate),
			clientv3.WithMinModRev(*minMod), clientv3.WithMaxModRev(*maxMod),
			optionIf(*consistency == "s", clientv3.WithSerializable()),
			optionIf(*keysOnly, clientv3.WithKeysOnly()),
			optionIf(*countOnly, clientv3.WithCountOnly()))
		return op, nil
	}
}

// optionIf returns the option if it is wanted, and otherwise one without effect.
func optionIf(wanted bool, option clientv3.OpOption) clientv3.OpOption {
	if !wanted {
		return func(*clientv3.Op) {}
	}
	return option
}

func checkBounds(name string, lowest, highest int64) error {
	if highest > 0 && lowest > highest {
		return withCode(exitBadFeature, fmt.Errorf("get: --min-%s-rev %d is above --max-%s-rev %d", name, lowest, name, highest))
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
	return clientv3.WithSort(target, order), withCode(exitBadFeature, err)
}

func checkConsistency(flag string) error {
	if flag != "l" && flag != "s" {
		return withCode(exitBadFeature, fmt.Errorf("--consistency is l (linearizable) or s (serializable), not %q", flag))
	}
	return nil
}

func getCommand(f *pflag.FlagSet) command {
	parse := getOp(f)
	stream := f.Bool("stream", false, "receive a large range in parts (needs etcd 3.7 or coordd)")
	at := f.String("at", "", "read the keys as they were at this time: 10m, '10 minutes ago' or 2026-12-22T10:00")
	valueOnly := f.Bool("print-value-only", false, "print only the values (with --write-out simple)")
	setChoices(f, "consistency", "l", "s")
	setChoices(f, "order", "ASCEND", "DESCEND")
	setChoices(f, "sort-by", "CREATE", "KEY", "MODIFY", "VALUE", "VERSION")
	var op clientv3.Op
	var then time.Time
	return command{
		use:   "get <key> [range_end]",
		short: "Print keys and their values",
		example: `  coordctl get greeting
  coordctl get --prefix /services/ --keys-only
  coordctl get a f                          # the keys from a up to, but not including, f
  coordctl get --prefix /jobs/ --sort-by CREATE --order DESCEND --limit 1
  coordctl get greeting --at '10 minutes ago'`,
		formats: allFormats,
		args:    anyArguments,
		check: func(r request) (err error) {
			op, err = parse(r.args)
			switch {
			case err != nil:
				return err
			case op.IsCountOnly() && r.format == "simple":
				return badArguments("get: --count-only needs --write-out fields, json or table")
			case *valueOnly && r.format != "simple":
				return badArguments("get: --print-value-only works only with --write-out simple")
			case r.changed("at") && op.Rev() != 0:
				return badArguments("get: use either --at or --rev")
			case r.changed("at"):
				then, err = r.pastTime("at", *at)
			}
			return err
		},
		ask: func(r request) (result, error) {
			if !then.IsZero() {
				revision, err := revisionAt(r, then)
				if err != nil {
					return result{}, err
				}
				clientv3.WithRev(revision)(&op)
			}
			resp, err := askLocalIf(r, op.IsSerializable(), func() (*pb.RangeResponse, error) {
				resp, err := get(r, op, *stream)
				return (*pb.RangeResponse)(resp), err
			})
			return getResult(r, resp, *valueOnly, op.IsCountOnly()), err
		},
	}
}

func getResult(r request, resp *pb.RangeResponse, valueOnly, countOnly bool) result {
	switch {
	case valueOnly:
		return reply(resp, func(t *text) {
			for _, kv := range resp.Kvs {
				t.line(t.bytesOf(kv.GetValue()))
			}
		})
	case countOnly && r.format == "table":
		return reply(resp, func(t *text) {
			t.table("count")
			t.row(resp.Count)
		})
	}
	return rangeResult(resp)
}

// get reads keys. With stream, the server never holds a large response in memory at once.
func get(r request, op clientv3.Op, stream bool) (*clientv3.GetResponse, error) {
	if !stream {
		resp, err := r.Do(r.ctx, op)
		return resp.Get(), err
	}
	parts, err := r.GetStream(r.ctx, "", func(o *clientv3.Op) { *o = op })
	if err != nil {
		return nil, err
	}
	return clientv3.GetStreamToGetResponse(parts)
}

func rangeResult(resp *pb.RangeResponse) result {
	return reply(resp, func(t *text) {
		t.table("key", "value", "create revision", "mod revision", "version", "lease")
		for _, kv := range resp.GetKvs() {
			t.pair(kv)
			t.keyValue("", kv)
			if t.format == "table" { // there may be millions of keys
				t.row(t.cell(kv.GetKey()), t.cell(kv.GetValue()),
					kv.GetCreateRevision(), kv.GetModRevision(), kv.GetVersion(), strconv.FormatInt(kv.GetLease(), 16))
			}
		}
		t.field("More", resp.GetMore())
		t.field("Count", resp.GetCount())
	})
}

// keyRange selects the keys for get, del and watch: one key, the keys from one key up to but not including another, all
// keys with a prefix, or all keys from one key on.
type keyRange struct {
	prefix   bool
	fromKey  bool
	key, end string // set by parse; without an end, it is one key
}

// openEnd is the end of a range that has all keys from its first one on. It is also the lowest key.
const openEnd = "\x00"

func (r *keyRange) bindPrefix(fs *pflag.FlagSet) {
	fs.BoolVar(&r.prefix, "prefix", false, "select all keys with this prefix; an empty prefix selects all keys")
}

// bindKeyRange adds both flags of a range.
func bindKeyRange(f *pflag.FlagSet) *keyRange {
	r := new(keyRange)
	r.bindPrefix(f)
	f.BoolVar(&r.fromKey, "from-key", false, "select this key and all keys after it, in byte order")
	return r
}

// parse reads the range from the arguments of a command.
func (r *keyRange) parse(command string, args []string) error {
	switch {
	case len(args) == 0 || len(args) > 2:
		return badArguments("%s needs a key, or the first key of a range and the key after its last; it has %d arguments", command, len(args))
	case r.prefix && r.fromKey:
		return badArguments("%s: use either --prefix or --from-key", command)
	case len(args) == 2 && r.prefix:
		return badArguments("%s: --prefix takes one key, without a range end", command)
	case len(args) == 2 && r.fromKey:
		return badArguments("%s: --from-key takes one key, without a range end", command)
	case len(args) == 2:
		r.key, r.end = args[0], args[1]
	case r.prefix:
		r.key, r.end = cmp.Or(args[0], openEnd), clientv3.GetPrefixRangeEnd(args[0])
	case r.fromKey:
		r.key, r.end = cmp.Or(args[0], openEnd), openEnd
	default:
		r.key = args[0]
	}
	return nil
}
