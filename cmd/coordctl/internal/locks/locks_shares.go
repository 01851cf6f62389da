package locks

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
)

// shares are the summaries of the names that workers of recipes.Share have divided. Like barriers, they have their own field in
// JSON and their own words for states, so that a script that counts holders counts each shard once.
type shares []recipes.ShareState

// readShares reads the shared names among the arguments or, without arguments, those whose workers are listed. It omits the
// names whose shards the user may not read.
func readShares(r cli.Request, listed []listing) (found shares, err error) {
	defer r.Within(r.CommandTimeout)()

	names := slices.Clone(r.Args)
	for _, l := range listed {
		if name, ok := strings.CutSuffix(l.Name, "/workers"); ok && l.Kind == admin.Locks.Name && len(r.Args) == 0 {
			names = append(names, name)
		}
	}
	slices.Sort(names)

	for _, name := range slices.Compact(names) {
		state, err := recipes.ReadShare(r.Ctx, r.Client, name)
		if storeerr.KindOf(err) == storeerr.Denied {
			continue
		}
		if err != nil {
			return nil, clientv3.ContextError(r.Ctx, err)
		}
		if state.Shards > 0 {
			found = append(found, state)
		}
	}
	return found, nil
}

func (s shares) has(name string) bool {
	return slices.ContainsFunc(s, func(state recipes.ShareState) bool { return state.Name == name })
}

func (s shares) write(t *output.Text, now time.Time) {
	for _, state := range s {
		name := t.Cell([]byte(state.Name))
		line := func(word, age, who string, shards []int) {
			t.Linef("  %s\t%s\t%s\t%s", word, age, who, describeShards(shards))
			t.Row("shards", name, strconv.Itoa(state.Shards), word, age, who, describeShards(shards))
		}

		t.Linef("shards of %s, %d of %d owned", name, state.Shards-len(state.Unowned), state.Shards)
		for _, w := range state.Workers {
			word := "worker"
			if w.Stopping {
				word = "stopping"
			}
			line(word, ageOf(w.Holder, now), who(t, w.Holder), w.Shards)
		}
		if len(state.Unowned) > 0 {
			line("unowned", "", "", state.Unowned)
		}
	}
}

// describeShards counts and lists shards that are in ascending order: "4 shards: 0-2,7".
func describeShards(shards []int) string {
	switch len(shards) {
	case 0:
		return "no shards"
	case 1:
		return fmt.Sprintf("1 shard: %d", shards[0])
	}

	var ranges []string
	first := 0 // the index at which the current range begins
	for i, shard := range shards {
		if i+1 < len(shards) && shards[i+1] == shard+1 {
			continue
		}
		if i == first {
			ranges = append(ranges, strconv.Itoa(shard))
		} else {
			ranges = append(ranges, fmt.Sprintf("%d-%d", shards[first], shard))
		}
		first = i + 1
	}
	return fmt.Sprintf("%d shards: %s", len(shards), strings.Join(ranges, ","))
}
