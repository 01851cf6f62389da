// Package history checks replies, leases, locks, semaphores and elections by the changes in the store: it replays
// the recorded changes of a run, and every revision must follow the rules. The keys of locks have the layout of package
// recipes.
package history

import (
	"fmt"
	"slices"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Event is one change of one key.
type Event struct {
	Revision   int64
	Key, Value string
	Created    int64 // create revision of the key; 0 when deleted
	Lease      int64
	Deleted    bool
}

// EventOf converts an event of a watch.
func EventOf(ev *clientv3.Event) Event {
	return Event{
		Revision: ev.Kv.ModRevision, Key: string(ev.Kv.Key), Value: string(ev.Kv.Value),
		Created: ev.Kv.CreateRevision, Lease: ev.Kv.Lease, Deleted: ev.Type == clientv3.EventTypeDelete,
	}
}

// violations collects violations.
type violations []string

func (f *violations) add(revision int64, format string, args ...any) {
	*f = append(*f, fmt.Sprintf("revision %d: ", revision)+fmt.Sprintf(format, args...))
}

// revisions groups events by revision.
func revisions(events []Event) (groups [][]Event) {
	for start, i := 0, 1; i <= len(events); i++ {
		if i == len(events) || events[i].Revision != events[start].Revision {
			groups = append(groups, events[start:i:i])
			start = i
		}
	}
	return groups
}

// Complete checks that a history contains every revision from its first to its last in order, and each key at most once
// per revision. Without that, no other check proves anything.
func Complete(events []Event) []string {
	var wrong violations
	changed := map[string]int64{} // last revision by key
	for i, ev := range events {
		if i > 0 && ev.Revision != events[i-1].Revision && ev.Revision != events[i-1].Revision+1 {
			wrong.add(ev.Revision, "follows %d", events[i-1].Revision)
		}
		if changed[ev.Key] == ev.Revision {
			wrong.add(ev.Revision, "%s changes twice", ev.Key)
		}
		changed[ev.Key] = ev.Revision
	}
	return wrong
}

// Watched compares what a watch of a prefix saw with the history: it must see each change once and
// in order.
func Watched(events, seen []Event, prefix string) []string {
	var wrong violations
	want := slices.DeleteFunc(slices.Clone(events), func(ev Event) bool { return !strings.HasPrefix(ev.Key, prefix) })
	for i := range max(len(want), len(seen)) {
		switch {
		case i == len(seen):
			wrong.add(want[i].Revision, "the watch of %q ends before it", prefix)
		case i == len(want):
			wrong.add(seen[i].Revision, "the watch of %q saw %+v, which did not happen", prefix, seen[i])
		case seen[i] != want[i]:
			wrong.add(want[i].Revision, "the watch of %q saw %+v, not %+v", prefix, seen[i], want[i])
		default:
			continue
		}
		return wrong // only the first difference
	}
	return nil
}
