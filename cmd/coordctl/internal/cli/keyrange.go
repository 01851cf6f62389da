package cli

import (
	"cmp"

	"github.com/spf13/pflag"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
)

// KeyRange selects the keys for get, del and watch: one key, the keys from one key up to but not including another, all
// keys with a prefix, or all keys from one key on.
type KeyRange struct {
	prefix   bool
	fromKey  bool
	Key, End string // set by Parse; without an end, it is one key
}

// OpenEnd is the end of a range that has all keys from its first one on. It is also the lowest key.
const OpenEnd = "\x00"

// BindPrefix adds only the flag --prefix.
func (r *KeyRange) BindPrefix(fs *pflag.FlagSet) {
	fs.BoolVar(&r.prefix, "prefix", false, "select all keys with this prefix; an empty prefix selects all keys")
}

// BindKeyRange adds both flags of a range.
func BindKeyRange(f *pflag.FlagSet) *KeyRange {
	r := new(KeyRange)
	r.BindPrefix(f)
	f.BoolVar(&r.fromKey, "from-key", false, "select this key and all keys after it, in byte order")
	return r
}

// Parse reads the range from the arguments of a command.
func (r *KeyRange) Parse(command string, args []string) error {
	switch {
	case len(args) == 0 || len(args) > 2:
		return exit.BadArguments("%s needs a key, or the first key of a range and the key after its last; it has %d arguments", command, len(args))
	case r.prefix && r.fromKey:
		return exit.BadArguments("%s: use either --prefix or --from-key", command)
	case len(args) == 2 && r.prefix:
		return exit.BadArguments("%s: --prefix takes one key, without a range end", command)
	case len(args) == 2 && r.fromKey:
		return exit.BadArguments("%s: --from-key takes one key, without a range end", command)
	case len(args) == 2:
		r.Key, r.End = args[0], args[1]
	case r.prefix:
		r.Key, r.End = cmp.Or(args[0], OpenEnd), clientv3.GetPrefixRangeEnd(args[0])
	case r.fromKey:
		r.Key, r.End = cmp.Or(args[0], OpenEnd), OpenEnd
	default:
		r.Key = args[0]
	}
	return nil
}
