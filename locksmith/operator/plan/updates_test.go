package plan

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

func TestUpdatesOf(t *testing.T) {
	march := func(day int) time.Time { return time.Date(2026, 3, day, 0, 0, 0, 0, time.UTC) }
	updated := func(day int) slots.Updates { return slots.Updates{LastComplete: slots.OccurredAt(march(day))} }
	fleet := &slots.Snapshot{Groups: map[string]*slots.GroupView{"web": {
		Holders: []slots.Record{{Request: slots.Request{ID: "down", Group: "web"}, Phase: slots.Rebooting}},
		Queue:   []slots.Request{{ID: "queued", Group: "web"}},
		Agents: []slots.Status{
			{ID: "queued", Group: "web", Updates: updated(4), Wanted: "kernel", WantedSince: march(5)},
			{ID: "in a rollout", Updates: updated(3), Wanted: "update", OnlyRollouts: true},
			{ID: "undecided", Updates: updated(6), Undecided: true},
			{ID: "old agent", Updated: march(9)},
			{ID: "without update", Updates: slots.Updates{LastComplete: slots.Occurrence{Known: slots.KnownNever}}, UpToDate: march(9)},
			{ID: "r", Hostname: "former name", BootID: "1", State: slots.AgentGone, Updates: updated(7)},
			{ID: "r", Hostname: "renamed", BootID: "2", PreviousBoot: "1", Updates: updated(7)},
		},
		Machines: []slots.Machine{
			{ID: "queued", Group: "web"},
			{ID: "down", Group: "web", Updates: updated(2), WantedSince: march(2)},
			{ID: "off", Group: "web", Updates: updated(1)},
			{ID: "old entry", Group: "web", Updated: march(9)},
		},
	}}}

	show := func(o slots.Occurrence) string {
		if o.At.IsZero() {
			return string(o.Known)
		}
		return o.At.Format("Jan 2")
	}
	var got []string
	for _, m := range UpdatesOf(fleet, "web").Machines {
		got = append(got, fmt.Sprintf("%s: %s, reboot %s, absent %t", m.Name(), show(m.LastComplete), show(m.RebootWanted), m.Absent))
	}
	want := []string{
		"without update: never, reboot never, absent false",
		"old agent: unknown, reboot never, absent false",
		"old entry: unknown, reboot unknown, absent true",
		"off: Mar 1, reboot never, absent true",
		"down: Mar 2, reboot Mar 2, absent true",
		"in a rollout: Mar 3, reboot never, absent false",
		"queued: Mar 4, reboot Mar 5, absent false",
		"undecided: Mar 6, reboot unknown, absent false",
		"renamed: Mar 7, reboot never, absent false",
	}
	if !slices.Equal(got, want) {
		t.Errorf("the table is\n%q, want\n%q", got, want)
	}
}

func BenchmarkUpdatesOf(b *testing.B) {
	g := &slots.GroupView{}
	for i := range 10_000 {
		id, updates := fmt.Sprint("web-", i), slots.Updates{LastComplete: slots.OccurredAt(time.Unix(int64(i*7919%10_000), 0))}
		g.Machines = append(g.Machines, slots.Machine{ID: id, Group: "web", Updates: updates})
		if i%10 > 0 {
			g.Agents = append(g.Agents, slots.Status{ID: id, Group: "web", Updates: updates})
		}
	}
	fleet := &slots.Snapshot{Groups: map[string]*slots.GroupView{"web": g}}
	for b.Loop() {
		UpdatesOf(fleet, "web")
	}
}
