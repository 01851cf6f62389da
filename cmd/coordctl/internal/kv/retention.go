package kv

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/cmd/internal/health"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

var retentionCommand = cli.Command{
	Use:   "retention [<duration> | off]",
	Short: "Show or set how long the cluster keeps history",
	Long: `Show or set how long the cluster keeps history. The leader compacts what is older; the current value of each key stays.
A shorter retention deletes history within moments, and that cannot be undone.

A retention of up to a day is an upper bound: the leader compacts sooner when the history takes too much memory or fills the
store. The output says how far back the history really reaches. A longer retention, such as 25h, is kept even in a full store.

Only the time counts in which members run with a retention, so the history that exists when you turn it on stays that long.
What --auto-compaction-retention of a member keeps is never compacted; while that member is down, only if the leader remembers it.
'coordctl compaction' works regardless. Setting the retention and compacting need role root.

With a retention, the alarm NOSPACE ends when every member has a tenth of its quota free, also if you have raised it by hand.`,
	Example: `  coordctl retention
  coordctl retention 7d
  coordctl retention off      # keep all history`,
	Needs: cli.NeedsRoot,
	Args:  cli.Between(0, 1, "a duration or off"),
	Check: func(r cli.Request) (err error) {
		if len(r.Args) > 0 {
			_, err = parseRetention(r.Args[0])
		}
		return err
	},
	Ask: func(r cli.Request) (output.Result, error) {
		client := coordv1.NewRetentionClient(r.ActiveConnection())
		if len(r.Args) == 0 {
			return retentionResult(client.Get(r.Ctx, &coordv1.GetRetentionRequest{}))
		}
		seconds, _ := parseRetention(r.Args[0]) // check has parsed it
		return retentionResult(client.Set(r.Ctx, &coordv1.SetRetentionRequest{Seconds: &seconds}))
	},
}

// parseRetention refuses 0, which could mean all history or none.
func parseRetention(text string) (seconds uint32, _ error) {
	if text == "off" {
		return 0, nil
	}
	d, err := input.Retention(text)
	switch {
	case err != nil:
		return 0, exit.BadArguments("%v; off keeps all history", err)
	case d < time.Second || d > math.MaxUint32*time.Second:
		return 0, exit.BadArguments("%q: give a retention from 1 second to 136 years; off keeps all history", text)
	}
	return uint32((d + time.Second - 1) / time.Second), nil
}

var errNoRetention = exit.WithAdvice(
	errors.New("this server has no retention"),
	"etcd compacts by its flag --auto-compaction-retention",
)

func retentionResult(now *coordv1.RetentionResponse, err error) (output.Result, error) {
	return output.Result{JSON: now, Message: now, Text: func(t *output.Text) { writeRetention(t, now) }}, rpctypes.Error(cli.IfUnimplemented(err, errNoRetention))
}

func writeRetention(t *output.Text, now *coordv1.RetentionResponse) {
	t.Field("Seconds", now.GetSeconds())
	t.Quoted("Paused", now.GetPaused())
	t.Names("Unanswered", now.GetUnanswered())
	t.Names("WithoutRoom", now.GetWithoutRoom())
	switch {
	case now.GetSeconds() > 0:
		t.Linef("Retention: %s", human.Duration(time.Duration(now.GetSeconds())*time.Second))
	case len(now.GetMembers()) > 0:
		t.Line("Retention: off. The leader compacts by its own flags, if it has any.")
	default:
		t.Line("Retention: off. The history grows until a client compacts it. To keep one day: coordctl retention 1d")
	}
	if reach := now.GetReach(); reach != nil {
		t.Field("CompactRevision", reach.GetCompactRevision())
		t.Field("ReachSeconds", reach.GetSeconds())
		t.Quoted("BusiestPrefix", t.BytesOf(reach.GetBusiestPrefix()))
		t.Linef("The history %s.", health.DescribeReach(reach))
	}
	if now.GetPaused() != "" {
		t.Linef("Paused: %s", now.GetPaused())
	}
	for _, name := range slices.Sorted(maps.Keys(now.GetMembers())) {
		m := now.GetMembers()[name]
		flags := fmt.Sprintf("%s has --auto-compaction-mode %s --auto-compaction-retention %s", name, m.GetMode(), m.GetRetention())
		t.Quoted("Member", flags)
		t.Linef("Member %s", flags)
	}
	if now.GetSeconds() > 0 && len(now.GetMembers()) > 0 {
		t.Line("The longest of these settings counts. An early compaction keeps only what the flags keep.")
	}
	for _, name := range now.GetUnanswered() {
		t.Linef("Member %s does not answer. If the leader remembers a longer --auto-compaction-retention of it, that counts until it is removed.", name)
	}
	for _, name := range now.GetWithoutRoom() {
		t.Linef("NOSPACE ends when member %s %s", name, wayToRoom(now, name))
	}
}

// wayToRoom says what the alarm NOSPACE needs of a member, and what to do.
func wayToRoom(now *coordv1.RetentionResponse, name string) string {
	switch {
	case slices.Contains(now.GetUnanswered(), name):
		return "answers. Start or remove it, or continue without it: coordctl alarm disarm"
	case now.GetPaused() != "":
		return "has a tenth of its quota free. End the pause first: the retention frees nothing during it"
	}
	return "has a tenth of its quota free. By itself, it frees expired history and defragments; another coordctl defrag can gain some MiB. " +
		"With a retention of up to a day it also frees younger history, except what the latest deletions, an undo or a member's flag need. " +
		"If that is too late or too little, raise --quota-backend-bytes, or delete unneeded keys and then give up history: coordctl compaction REVISION"
}
