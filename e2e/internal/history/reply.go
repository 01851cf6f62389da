package history

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"
)

// Reply is what a user knows about a request to the store. All users share the clock for the times.
type Reply struct {
	Call, Return time.Duration
	Revision     int64 // from the response header; for a write, the revision of its change; 0: no response

	// In the maps, the value "" says that the key does not exist. So users put other values.
	Put  map[string]string // written or deleted by the request
	Read map[string]string // read by a request that changed nothing
	// If has values that keys had just before a write. A request that changed nothing was refused because they did not
	// all have these values.
	If map[string]string

	// Serializable says that the read may return old data.
	Serializable bool
}

// Writes reports whether the request changes keys.
func (r Reply) Writes() bool { return len(r.Put) > 0 }

// Settle finds the effects of the writes without a response. It returns the replies that have a revision, and reports
// changes of the users' keys that no request explains, such as a write that happened twice. Every value must be unique.
// Leave out requests that certainly changed nothing.
func Settle(events []Event, replies []Reply) (settled []Reply, unexplained []string) {
	type put struct{ key, value string }
	keys, asked := map[string]bool{}, map[put]int{}
	for _, r := range replies {
		for key, value := range r.Put {
			keys[key] = true
			asked[put{key, value}]++
		}
	}
	var wrong violations
	written := map[put]int64{} // deletions are not unique, so they stay unknown
	for _, ev := range events {
		p := put{ev.Key, ev.Value}
		if asked[p]--; keys[ev.Key] && asked[p] < 0 {
			wrong.add(ev.Revision, "no request explains that %s becomes %q", ev.Key, ev.Value)
		} else if !ev.Deleted {
			written[p] = ev.Revision
		}
	}
	for _, r := range replies {
		if r.Revision == 0 {
			r.Return = math.MaxInt64
			for key, value := range r.Put {
				r.Revision = max(r.Revision, written[put{key, value}])
			}
		}
		if r.Revision != 0 {
			settled = append(settled, r)
		}
	}
	return settled, wrong
}

// Serial compares the users' replies with the store's history, which begins with an empty store. It
// checks strict serializability: the history contains each acknowledged write at its revision; each
// read returns the state at its revision; and the order of revisions agrees with time, so that no
// read is stale. Because the revisions define the order, this takes linear time.
func Serial(events []Event, replies []Reply) []string {
	var wrong violations
	byRevision := slices.SortedStableFunc(slices.Values(replies), func(a, b Reply) int {
		return cmp.Or(cmp.Compare(a.Revision, b.Revision), cmp.Compare(len(a.Read), len(b.Read))) // writes first
	})
	state := map[string]string{}
	groups := revisions(events)
	written := int64(0)
	for _, r := range byRevision {
		for len(groups) > 0 && (groups[0][0].Revision < r.Revision || groups[0][0].Revision == r.Revision && !r.Writes()) {
			apply(state, groups[0])
			groups = groups[1:]
		}
		if !r.Writes() {
			for key, value := range r.Read {
				if state[key] != value {
					wrong.add(r.Revision, "%s was read as %q, it was %q", key, value, state[key])
				}
			}
			if len(r.If) > 0 && has(state, r.If) {
				wrong.add(r.Revision, "a conditional write was refused, although the values were %v", r.If)
			}
			continue
		}
		changes := map[string]string{}
		if len(groups) > 0 && groups[0][0].Revision == r.Revision {
			for _, ev := range groups[0] {
				changes[ev.Key] = ev.Value
			}
		}
		switch {
		case r.Revision == written:
			wrong.add(r.Revision, "two writes were acknowledged with this revision")
		case !maps.Equal(changes, r.Put):
			wrong.add(r.Revision, "acknowledged and lost: %q; the history has %q", r.Put, changes)
		case !has(state, r.If):
			wrong.add(r.Revision, "a conditional write succeeded, although the values were not %v", r.If)
		}
		written = r.Revision
	}
	return append(wrong, realTime(replies)...)
}

func apply(state map[string]string, changes []Event) {
	for _, ev := range changes {
		if ev.Deleted {
			delete(state, ev.Key)
		} else {
			state[ev.Key] = ev.Value
		}
	}
}

// has reports whether keys have these values.
func has(state, values map[string]string) bool {
	for key, value := range values {
		if state[key] != value {
			return false
		}
	}
	return true
}

// realTime compares revisions with time: a call after a response must not get an older revision.
func realTime(replies []Reply) []string {
	var wrong violations
	byCall := slices.SortedFunc(slices.Values(replies), func(a, b Reply) int { return cmp.Compare(a.Call, b.Call) })
	byReturn := slices.SortedFunc(slices.Values(replies), func(a, b Reply) int { return cmp.Compare(a.Return, b.Return) })
	newest := int64(0) // in any response before the call
	for _, r := range byCall {
		for len(byReturn) > 0 && byReturn[0].Return < r.Call {
			newest = max(newest, byReturn[0].Revision)
			byReturn = byReturn[1:]
		}
		switch {
		case r.Serializable:
		case r.Writes() && r.Revision <= newest:
			wrong.add(r.Revision, "a write has this revision, but it began after a client had seen revision %d", newest)
		case r.Revision < newest:
			wrong.add(r.Revision, "a stale answer: the read was called after a user had seen revision %d", newest)
		}
	}
	return wrong
}
