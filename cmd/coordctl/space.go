package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"text/tabwriter"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/input"
)

func duCommand(f *pflag.FlagSet) command {
	depth := f.Uint32("depth", 1, "levels of folders to show; 0 shows only the sum")
	return command{
		use:   "du [PREFIX]",
		short: "Show the space usage of prefixes",
		long: `Show what the keys with a prefix take in the store, and then the folders below it, the largest first. A folder is what the
keys up to their next "/" have in common. The answer takes milliseconds, also for millions of keys.

SIZE is what the present keys and values take, with 64 bytes for each key. HISTORY is what earlier values and deleted keys
take: coordctl compaction frees it.`,
		example: `  coordctl du
  coordctl du /registry/ --depth 2`,
		formats: allFormats,
		args:    optionalPrefix,
		ask: func(r request) (result, error) {
			return usageOf(r, &coordv1.GetUsageRequest{Prefix: []byte(r.arg(0)), Depth: *depth})
		},
	}
}

var optionalPrefix = between(0, 1, "at most one prefix")

func limitCommand(f *pflag.FlagSet) command {
	keys := f.Int64("keys", 0, "maximum number of keys; 0: no limit")
	bytes := f.String("bytes", "", "maximum `size`, such as 100MB; 0: no limit")
	var size int64
	return command{
		use:   "limit [PREFIX]",
		short: "Show or set the quota of a prefix",
		long: `Show or set the quota of a prefix. Without flags, it shows the limits of all prefixes that begin with PREFIX.

All members refuse a write that makes a prefix grow beyond its limit. Deletions and smaller values pass. Limits of
longer and shorter prefixes apply as well. coordctl du shows the same sizes. Only role root may set limits.

--bytes limits the history of the prefix too: to that size, plus an equal share of a sixth of the store's quota for each prefix
with --bytes. If the history takes more, puts are refused until the next compaction. Writes that end work, such as
those of a queue's consumer, can exceed limits by a small reserve.`,
		example: `  coordctl limit /teams/a/ --keys 10000 --bytes 100MB
  coordctl limit /teams/a/ --keys 0 --bytes 0   # ends the limit
  coordctl limit`,
		formats: allFormats,
		args:    optionalPrefix,
		check: func(r request) (err error) {
			if r.changed("bytes") {
				size, err = r.limitBytes(*bytes)
			}
			switch {
			case err != nil:
				return usageError(r.cmd, fmt.Errorf("--bytes: %w", err))
			case len(r.args) == 0 && (r.changed("keys") || r.changed("bytes")):
				return badArguments(`limit needs a prefix; "" limits all keys together`)
			case *keys < 0:
				return badArguments("--keys is %d: give a number of keys, or 0 for no limit", *keys)
			}
			return nil
		},
		ask: func(r request) (result, error) {
			set := &coordv1.LimitRequest{Prefix: []byte(r.arg(0)), MaxKeys: ifChanged(r, "keys", *keys), MaxBytes: ifChanged(r, "bytes", size)}
			if set.MaxKeys != nil || set.MaxBytes != nil {
				if _, err := coordv1.NewSpaceClient(r.ActiveConnection()).Limit(r.ctx, set); err != nil {
					return result{}, explainSpaceError(err)
				}
			}
			return usageOf(r, &coordv1.GetUsageRequest{Prefix: set.Prefix, Limited: true})
		},
	}
}

// limitBytes reads the value of --bytes. Scripts rely on the English reading of 1,500MB and 1.500GB, so that stays with a
// warning, if it is a size that a store can have.
func (r request) limitBytes(text string) (int64, error) {
	const largestStore = 100 << 30
	size, err := input.Size(text)
	if two, ok := errors.AsType[*input.AmbiguousError](err); ok {
		if english, err := input.Size(two.Readings[0]); err == nil && english <= largestStore {
			r.notef("Warning: --bytes %s is taken as %s, not as %s", text, two.Readings[0], two.Readings[1])
			return english, nil
		}
	}
	return size, err
}

// ifChanged returns the value for an optional field of a message: nil unless the user has set the flag.
func ifChanged[T any](r request, flag string, value T) *T {
	if !r.changed(flag) {
		return nil
	}
	return &value
}

func usageOf(r request, ask *coordv1.GetUsageRequest) (result, error) {
	usage, err := coordv1.NewSpaceClient(r.ActiveConnection()).GetUsage(r.ctx, ask)
	slices.SortStableFunc(usage.GetFolders(), func(a, b *coordv1.Folder) int {
		return cmp.Compare(b.GetBytes()+b.GetHistory(), a.GetBytes()+a.GetHistory())
	})
	return result{usage, usage, func(t *text) {
		t.table("SIZE", "HISTORY", "KEYS", "PREFIX")
		t.line("SIZE\tHISTORY\tKEYS\t  PREFIX")
		for _, f := range usage.GetFolders() {
			t.folder(f)
		}
		t.align(tabwriter.AlignRight)
		t.field("More", usage.GetMore())
		if usage.GetMore() {
			t.line("There are more folders: give a longer prefix or a lower --depth.")
		}
	}}, explainSpaceError(err)
}

func (t *text) folder(f *coordv1.Folder) {
	size, keys := humanBytes(f.GetBytes()), strconv.FormatInt(f.GetKeys(), 10)
	if limit := f.GetMaxBytes(); limit > 0 {
		size += " of " + humanBytes(limit)
	}
	if limit := f.GetMaxKeys(); limit > 0 {
		keys += " of " + strconv.FormatInt(limit, 10)
	}
	cells := []any{size, humanBytes(f.GetHistory()), keys, cmp.Or(t.cell(f.GetPrefix()), "(all keys)")}
	t.row(cells...)
	t.linef("%v\t%v\t%v\t  %v", cells...)
	t.quoted("Prefix", string(f.GetPrefix()))
	t.field("Keys", f.GetKeys())
	t.field("Bytes", f.GetBytes())
	t.field("History", f.GetHistory())
	t.field("MaxKeys", f.GetMaxKeys())
	t.field("MaxBytes", f.GetMaxBytes())
}

// explainSpaceError adds advice if the server has no service Space.
func explainSpaceError(err error) error {
	return ifUnimplemented(err, &advisedError{err, "etcd and earlier releases of coordd do not know this command"})
}
