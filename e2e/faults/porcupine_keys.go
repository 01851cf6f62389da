package main

import (
	"fmt"
	"maps"
	"path"
	"time"

	"github.com/coordd/coordd/e2e/internal/history"
)

// keyAccess is a request to a group of keys. The value "" says that a key does not exist.
type keyAccess struct {
	saw     map[string]string // the values just before it
	differs map[string]string // of a failed comparison: not all keys had these values
	put     map[string]string
	// mayDelete is the key of a delete with an unknown outcome. It may take effect at any later time, or never.
	mayDelete string
	whole     bool // it reads or writes every key of the group
}

func (a keyAccess) String() string {
	if a.mayDelete != "" {
		return "unknown outcome: delete " + a.mayDelete
	}
	return fmt.Sprintf("saw %q, put %q", a.saw, a.put)
}

// keysState is the state of a group of keys.
type keysState struct {
	values map[string]string
	// By key, the deletes with unknown outcomes, and how many of them have taken effect.
	mayDelete, deleted map[string]int
}

var keysModel = model[keysState, keyAccess]{
	checker: "Porcupine: keys are linearizable",
	step:    keysState.after,
	settles: func(a keyAccess) bool { return a.whole },
	// Another order may need fewer deletes, so each piece may use all of them.
	resume: func(s keysState) keysState { return keysState{values: s.values, mayDelete: s.mayDelete} },
}

// after lets a delete with an unknown outcome take effect only when a request finds its key missing. That allows the
// same histories as an operation that never returns, but the search need not try each subset of such deletes.
func (s keysState) after(a keyAccess) (keysState, bool) {
	if key := a.mayDelete; key != "" {
		s.mayDelete = with(s.mayDelete, key, s.mayDelete[key]+1)
	}
	for key, value := range a.saw {
		if value == "" && s.values[key] != "" && s.deleted[key] < s.mayDelete[key] {
			s.values, s.deleted = with(s.values, key, ""), with(s.deleted, key, s.deleted[key]+1)
		}
	}
	if !s.has(a.saw) || len(a.differs) > 0 && s.has(a.differs) {
		return s, false
	}
	for key, value := range a.put {
		s.values = with(s.values, key, value)
	}
	return s, true
}

func (s keysState) has(values map[string]string) bool {
	for key, value := range values {
		if s.values[key] != value {
			return false
		}
	}
	return true
}

// with returns a copy of m with one more entry.
func with[V any](m map[string]V, key string, value V) map[string]V {
	more := make(map[string]V, len(m)+1)
	maps.Copy(more, m)
	more[key] = value
	return more
}

// keyHistories returns the history of each group of keys, without serializable reads. It ignores the order of revisions.
//
// Values are unique. So a put with an unknown outcome has taken effect before the first reply that shows one of its
// values. If no reply does, nothing depends on it, and it is left out.
func keyHistories(replies []history.Reply) map[string][]operation[keyAccess] {
	shown, groups := firstShown(replies), map[string]map[string]bool{}
	for _, r := range replies {
		for _, values := range []map[string]string{r.Put, r.Read} {
			for key := range values {
				if group := path.Dir(key); !groups[group][key] {
					groups[group] = with(groups[group], key, true)
				}
			}
		}
	}
	histories := map[string][]operation[keyAccess]{}
	for _, r := range replies {
		op, touched := operation[keyAccess]{r.Call, r.Return, keyAccess{saw: r.If, put: r.Put}}, r.Put
		if !r.Writes() {
			op.did, touched = keyAccess{saw: r.Read, differs: r.If}, r.Read
		}
		key := anyKey(touched)
		op.did.whole = len(touched) == len(groups[path.Dir(key)])
		switch unknown := r.Revision == 0; {
		case r.Serializable:
			continue
		case unknown && r.Put[key] == "":
			op.ret, op.did = op.call, keyAccess{mayDelete: key}
		case unknown:
			at, ok := earliest(shown, r.Put)
			if !ok {
				continue
			}
			op.ret = max(op.call, at)
		}
		histories[path.Dir(key)] = append(histories[path.Dir(key)], op)
	}
	return histories
}

// firstShown returns for each value when the first reply arrived that shows it.
func firstShown(replies []history.Reply) map[string]time.Duration {
	shown := map[string]time.Duration{}
	for _, r := range replies {
		values := r.Read
		if r.Writes() && r.Revision != 0 {
			values = r.If
		}
		for _, value := range values {
			if at, ok := shown[value]; !ok || r.Return < at {
				shown[value] = r.Return
			}
		}
	}
	return shown
}

// earliest returns when the first of the values was shown.
func earliest(shown map[string]time.Duration, values map[string]string) (first time.Duration, found bool) {
	for _, value := range values {
		if at, ok := shown[value]; ok && (!found || at < first) {
			first, found = at, true
		}
	}
	return first, found
}

func anyKey(values map[string]string) string {
	for key := range values {
		return key
	}
	return ""
}
