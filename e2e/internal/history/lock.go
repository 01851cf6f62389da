package history

import (
	"maps"
	"path"
	"slices"
	"strings"
)

// Lock checks a mutex or a read-write lock. Its holders record in the key Visits that they hold it: they put an action and
// the key of their hold. The action "guarded" says that the store has checked the hold's guard. Without a guard, the holder of a
// mutex puts "enter <key>" and later "leave <key>".
type Lock struct {
	Queue  string // prefix of all keys in the queue
	Visits string
}

// Check reports violations of mutual exclusion and of first come, first served, tokens that do not
// increase, and attempts that never leave the queue.
func (l Lock) Check(events []Event) []string {
	r := lockReplay{Lock: l, queue: map[string]int64{}}
	for _, ev := range events {
		switch below, queued := strings.CutPrefix(ev.Key, l.Queue); {
		case ev.Key == l.Visits && !ev.Deleted:
			r.visit(ev)
		case !queued, strings.Count(below, "/") > 1 && !strings.HasSuffix(below, lockDelay):
		case ev.Deleted:
			delete(r.queue, ev.Key)
		default:
			r.queue[ev.Key] = ev.Created
		}
	}
	if len(r.queue) > 0 {
		r.wrong = append(r.wrong, "in the queue forever: "+list(r.queue))
	}
	return r.wrong
}

// lockDelay ends the key of a lock delay. It holds the lock like its attempt did; other keys below an attempt's key do not.
const lockDelay = "/d"

// conflict reports whether two keys exclude each other. Two readers do not, nor do the two keys of
// one attempt: a writer has one key in each mode.
func (l Lock) conflict(a, b string) bool {
	reads := func(key string) bool { return strings.HasPrefix(key, l.Queue+"r/") }
	attempt := func(key string) string { return path.Base(strings.TrimSuffix(key, lockDelay)) }
	return !(reads(a) && reads(b)) && attempt(a) != attempt(b)
}

type lockReplay struct {
	Lock
	wrong  violations
	queue  map[string]int64 // create revisions of the live keys
	inside string           // the key of the holder that has entered and not left
	newest int64            // the token of the last holder that has entered
}

func (r *lockReplay) visit(ev Event) {
	action, key, _ := strings.Cut(ev.Value, " ")
	token, queued := r.queue[key]
	if !queued {
		r.wrong.add(ev.Revision, "%s by %s, which is not in the queue", action, key)
	}
	for other, created := range r.queue {
		if created < token && r.conflict(key, other) {
			r.wrong.add(ev.Revision, "%s by %s, which is not first: %s", action, key, other)
		}
	}
	switch action {
	case "enter":
		if r.inside != "" {
			r.wrong.add(ev.Revision, "%s enters beside %s", key, r.inside)
		}
		if token <= r.newest {
			r.wrong.add(ev.Revision, "token %d of %s after %d", token, key, r.newest)
		}
		r.inside, r.newest = key, token
	case "leave":
		if r.inside != key {
			r.wrong.add(ev.Revision, "%s leaves and is not inside: %s", key, r.inside)
		}
		r.inside = ""
	}
}

func list[V any](keys map[string]V) string {
	return strings.Join(slices.Sorted(maps.Keys(keys)), ", ")
}
