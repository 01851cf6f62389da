package kv

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

func duCommand(f *pflag.FlagSet) cli.Command {
	depth := f.Uint32("depth", 1, "levels of prefixes to show; 0 shows only the sum")
	return cli.Command{
		Use:   "du [PREFIX]",
		Short: "Show the space usage of prefixes",
		Long: `Show what the keys with a prefix take in the store, and then the longer prefixes below it, the largest first. Each level
extends the prefix to the next "/". The answer takes milliseconds, also for millions of keys.

SIZE is what the present keys and values take, with 64 bytes for each key. HISTORY is what earlier values and deleted keys
take: coordctl compaction frees it.`,
		Example: `  coordctl du
  coordctl du /registry/ --depth 2`,
		Formats: output.AllFormats,
		Needs:   cli.NeedsKey(cli.Read),
		Args:    optionalPrefix,
		Ask: func(r cli.Request) (output.Result, error) {
			return usageOf(r, &coordv1.GetUsageRequest{Prefix: []byte(r.Arg(0)), Depth: *depth})
		},
	}
}

var optionalPrefix = cli.Between(0, 1, "at most one prefix").Naming(cli.Key)

func limitCommand(f *pflag.FlagSet) cli.Command {
	keys := f.Int64("keys", 0, "maximum number of keys; 0: no limit")
	bytes := f.String("bytes", "", "maximum `size`, such as 100MB; 0: no limit")
	var size int64
	return cli.Command{
		Use:   "limit [PREFIX]",
		Short: "Show or set the quota of a prefix",
		Long: `Show or set the quota of a prefix. Without flags, it shows the limits of all prefixes that begin with PREFIX.

All members refuse a write that makes a prefix grow beyond its limit. Deletions and smaller values pass. Limits of
longer and shorter prefixes apply as well. coordctl du shows the same sizes. Only role root may set limits.

--bytes limits the history of the prefix too: to that size, plus an equal share of a sixth of the store's quota for each prefix
with --bytes. If the history takes more, puts are refused until the next compaction. Writes that end work, such as
those of a queue's consumer, can exceed limits by a small reserve.`,
		Example: `  coordctl limit /teams/a/ --keys 10000 --bytes 100MB
  coordctl limit /teams/a/ --keys 0 --bytes 0   # ends the limit
  coordctl limit`,
		Formats: output.AllFormats,
		Needs: func(r cli.Request) string {
			if r.Changed("keys") || r.Changed("bytes") {
				return cli.NeedsRoot(r)
			}
			return r.KeyAdvice(r.Arg(0), cli.Read)
		},
		Args: optionalPrefix,
		Check: func(r cli.Request) (err error) {
			if r.Changed("bytes") {
				size, err = parseLimitBytes(r, *bytes)
			}
			switch {
			case err != nil:
				return cli.UsageError(r.Cmd, fmt.Errorf("--bytes: %w", err))
			case len(r.Args) == 0 && (r.Changed("keys") || r.Changed("bytes")):
				return exit.BadArguments(`limit needs a prefix; "" limits all keys together`)
			case *keys < 0:
				return exit.BadArguments("--keys is %d: give a number of keys, or 0 for no limit", *keys)
			}
			return nil
		},
		Ask: func(r cli.Request) (output.Result, error) {
			set := &coordv1.LimitRequest{Prefix: []byte(r.Arg(0)), MaxKeys: cli.IfChanged(r, "keys", *keys), MaxBytes: cli.IfChanged(r, "bytes", size)}
			if set.MaxKeys != nil || set.MaxBytes != nil {
				if _, err := coordv1.NewSpaceClient(r.ActiveConnection()).Limit(r.Ctx, set); err != nil {
					return output.Result{}, explainSpaceError(err)
				}
			}
			if size > 0 && coversRecipes(r.Arg(0)) {
				r.Notef("Warning: --bytes also limits the history that released locks leave, and reaching it starts no compaction. " +
					"Frequent locks can then be refused until the history expires. To avoid that, use --keys with --bytes 0.")
			}
			return usageOf(r, &coordv1.GetUsageRequest{Prefix: set.Prefix, Limited: true})
		},
	}
}

// coversRecipes reports whether a prefix has keys of locks, elections or other recipes.
func coversRecipes(prefix string) bool {
	return strings.HasPrefix(prefix, reserved.Recipes) || strings.HasPrefix(reserved.Recipes, prefix)
}

// parseLimitBytes reads the value of --bytes. Scripts rely on the English reading of 1,500MB and 1.500GB, so that stays with a
// warning, if it is a size that a store can have.
func parseLimitBytes(r cli.Request, text string) (int64, error) {
	const largestStore = 100 << 30
	size, err := input.Size(text)
	if two, ok := errors.AsType[*input.AmbiguousError](err); ok {
		if english, err := input.Size(two.Readings[0]); err == nil && english <= largestStore {
			r.Notef("Warning: --bytes %s is taken as %s, not as %s", text, two.Readings[0], two.Readings[1])
			return english, nil
		}
	}
	return size, err
}

func usageOf(r cli.Request, ask *coordv1.GetUsageRequest) (output.Result, error) {
	usage, err := coordv1.NewSpaceClient(r.ActiveConnection()).GetUsage(r.Ctx, ask)
	slices.SortStableFunc(usage.GetFolders(), func(a, b *coordv1.Folder) int {
		return cmp.Compare(b.GetBytes()+b.GetHistory(), a.GetBytes()+a.GetHistory())
	})
	return output.Result{JSON: usage, Message: usage, Text: func(t *output.Text) {
		t.Table("SIZE", "HISTORY", "KEYS", "PREFIX")
		t.Line("SIZE\tHISTORY\tKEYS\t  PREFIX")
		for _, f := range usage.GetFolders() {
			writeFolder(t, f)
		}
		t.Align(tabwriter.AlignRight)
		t.Field("More", usage.GetMore())
		if usage.GetMore() {
			t.Line("There are more prefixes: give a longer prefix or a lower --depth.")
		}
	}}, explainSpaceError(err)
}

func writeFolder(t *output.Text, f *coordv1.Folder) {
	size, keys := human.Size(f.GetBytes()), strconv.FormatInt(f.GetKeys(), 10)
	if limit := f.GetMaxBytes(); limit > 0 {
		size += " of " + human.Size(limit)
	}
	if limit := f.GetMaxKeys(); limit > 0 {
		keys += " of " + strconv.FormatInt(limit, 10)
	}
	cells := []any{size, human.Size(f.GetHistory()), keys, cmp.Or(t.Cell(f.GetPrefix()), "(all keys)")}
	t.Row(cells...)
	t.Linef("%v\t%v\t%v\t  %v", cells...)
	t.Quoted("Prefix", string(f.GetPrefix()))
	t.Field("Keys", f.GetKeys())
	t.Field("Bytes", f.GetBytes())
	t.Field("History", f.GetHistory())
	t.Field("MaxKeys", f.GetMaxKeys())
	t.Field("MaxBytes", f.GetMaxBytes())
}

// explainSpaceError adds advice if the server has no service Space.
func explainSpaceError(err error) error {
	return cli.IfUnimplemented(err, exit.WithAdvice(err, "etcd does not know this command"))
}
