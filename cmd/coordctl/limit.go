package main

import (
	"errors"
	"math"
	"strconv"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/coordd/coordd/proto/coordv1"
)

func newLimitCommand(s *session) *cobra.Command {
	var keys int64
	var size byteSize
	cmd := &cobra.Command{
		Use:   "limit [PREFIX]",
		Short: "Show or set what the keys with a prefix may take",
		Long: `Show or set what the keys with a prefix may take. Without flags, it shows the limits of all prefixes that begin with PREFIX.

All members refuse a write that makes a prefix grow beyond its limit. Deletions and smaller values pass. Limits of
longer and shorter prefixes apply as well. coordctl du shows the same sizes. Only role root may set limits.

While the store is more than half full, --bytes limits the history of the prefix too. If that takes more, all its puts
are refused until the next compaction.`,
		Example: `  coordctl limit /teams/a/ --keys 10000 --bytes 100MB
  coordctl limit /teams/a/ --keys 0 --bytes 0   # ends the limit
  coordctl limit`,
	}
	cmd.RunE = printing(s, func(_ *cobra.Command, args []string) error {
		switch sets := cmd.Flags().Changed("keys") || cmd.Flags().Changed("bytes"); {
		case len(args) > 1:
			return badArguments("limit has one prefix, but got %q", args)
		case sets && len(args) == 0:
			return badArguments(`limit needs a prefix; "" limits all keys together`)
		case keys < 0:
			return badArguments("--keys is %d: give a number of keys, or 0 for no limit", keys)
		}
		return nil
	}, func(r request) (usage, error) {
		set := &coordv1.LimitRequest{Prefix: []byte(append(r.args, "")[0])}
		if cmd.Flags().Changed("keys") {
			set.MaxKeys = &keys
		}
		if cmd.Flags().Changed("bytes") {
			set.MaxBytes = (*int64)(&size)
		}
		if set.MaxKeys != nil || set.MaxBytes != nil {
			if _, err := coordv1.NewSpaceClient(r.ActiveConnection()).Limit(r.ctx, set); err != nil {
				return usage{}, knowsSpace(err)
			}
		}
		return usageOf(r, &coordv1.GetUsageRequest{Prefix: set.Prefix, Limited: true})
	})
	cmd.Flags().Int64Var(&keys, "keys", 0, "most keys; 0: no limit")
	cmd.Flags().Var(&size, "bytes", "most bytes, such as 100MB; 0: no limit")
	return cmd
}

// byteSize is a flag with a number of bytes, such as 100MB.
type byteSize int64

func (b *byteSize) String() string { return strconv.FormatInt(int64(*b), 10) }
func (b *byteSize) Type() string   { return "size" }

func (b *byteSize) Set(text string) error {
	n, err := humanize.ParseBytes(text)
	if err != nil || n > math.MaxInt64 {
		return errors.New("give a size such as 100MB, 1GiB or 5000")
	}
	*b = byteSize(n)
	return nil
}
