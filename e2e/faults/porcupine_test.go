//go:build long

package main

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/history"
	"github.com/coordd/coordd/recipes/fence"
)

// expectResult checks that a model accepts the histories, or else reports a violation and names a visualization.
func expectResult[S, O any](t *testing.T, m model[S, O], histories map[string][]operation[O], legal bool) {
	t.Helper()
	v := m.evaluate(histories, t.TempDir(), searchTimeout)
	if v.Checked == 0 || len(v.Undecided) > 0 || v.Good() != legal {
		t.Fatalf("the result is %q, but legal = %t", v, legal)
	}
	for _, finding := range v.Wrong {
		_, file, _ := strings.Cut(finding, ": ")
		if page, err := os.ReadFile(file); err != nil || !strings.Contains(string(page), "<html") {
			t.Errorf("%q names no visualization: %v", finding, err)
		}
	}
}

// TestPorcupineChecksKeys has replies that come one after the other, unless they have times.
func TestPorcupineChecksKeys(t *testing.T) {
	type reply = history.Reply
	values := func(values ...string) map[string]string {
		byKey := map[string]string{}
		for i, value := range values {
			byKey[fmt.Sprint("group/", i)] = value
		}
		return byKey
	}
	put := func(v ...string) reply { return reply{Revision: 1, Put: values(v...)} }
	get := func(v ...string) reply { return reply{Revision: 1, Read: values(v...)} }
	when := func(v string, r reply) reply { r.If = values(v); return r }
	unknown := func(r reply) reply { r.Revision = 0; return r }
	serializable := func(r reply) reply { r.Serializable = true; return r }
	slow := func(r reply) reply { r.Return = time.Hour; return r }
	for what, c := range map[string]struct {
		replies []reply
		legal   bool
	}{
		"in turn":                          {[]reply{get(""), put("a"), when("a", put("b")), when("a", get("b")), put(""), get("")}, true},
		"a read during a write":            {[]reply{slow(put("a")), get(""), get("a")}, true},
		"an old serializable read":         {[]reply{put("a"), put("b"), serializable(get("a"))}, true},
		"an unknown put that never lands":  {[]reply{put("a"), unknown(put("b")), get("a")}, true},
		"an unknown put that lands late":   {[]reply{unknown(put("a")), put("b"), get("b"), get("a")}, true},
		"an unknown put that is replaced":  {[]reply{unknown(put("a")), when("a", put("b"))}, true},
		"a swap of an unknown put":         {[]reply{unknown(put("a")), serializable(get("a")), unknown(when("a", put("b"))), get("b")}, true},
		"an unknown delete that is late":   {[]reply{unknown(put("")), put("a"), get("a"), get("")}, true},
		"a stale read":                     {[]reply{put("a"), put("b"), get("a")}, false},
		"a read that goes back":            {[]reply{slow(put("a")), get("a"), get("")}, false},
		"a lost write":                     {[]reply{put("a"), get("")}, false},
		"a value that nobody wrote":        {[]reply{get("a")}, false},
		"half a transaction":               {[]reply{put("a", "b"), slow(put("c", "d")), get("c", "b")}, false},
		"two swaps of one value":           {[]reply{put("a"), slow(when("a", put("b"))), when("a", put("c"))}, false},
		"a comparison that fails in vain":  {[]reply{put("a"), when("a", get("a"))}, false},
		"an unknown put before its call":   {[]reply{get("a"), unknown(put("a"))}, false},
		"an unknown put that lands twice":  {[]reply{unknown(put("a")), get("a"), put("b"), get("a")}, false},
		"an unknown swap of another value": {[]reply{put("a"), unknown(when("x", put("b"))), get("b")}, false},
		"an unknown delete that is early":  {[]reply{put("a"), get(""), unknown(put(""))}, false},
		"an unknown delete, twice":         {[]reply{unknown(put("")), put("a"), get(""), put("b"), get("")}, false},
	} {
		t.Run(what, func(t *testing.T) {
			for i := range c.replies {
				r := &c.replies[i]
				r.Call, r.Return = time.Duration(10*i), max(r.Return, time.Duration(10*i+5))
			}
			expectResult(t, keysModel, keyHistories(c.replies), c.legal)
		})
	}
}

// TestPorcupineChecksLongHistories has overlapping requests, and hundreds with unknown outcomes. A stale read is found
// also if it is the first operation of a piece.
func TestPorcupineChecksLongHistories(t *testing.T) {
	const key = "group/0"
	random, store := rand.New(rand.NewPCG(1, 1)), map[string]string{key: ""}
	var replies []history.Reply
	for i := range 6 * pieceLength {
		at := time.Duration(10 * i)
		r := history.Reply{Revision: 1, Call: at - time.Duration(random.IntN(12)), Return: at + time.Duration(random.IntN(12))}
		switch n := random.IntN(10); {
		case n < 5:
			r.Read = maps.Clone(store)
		case n < 9:
			r.Put = map[string]string{key: fmt.Sprint(i)}
		default:
			r.Put = map[string]string{key: ""}
		}
		if r.Writes() && random.IntN(5) == 0 {
			r.Revision, r.Return = 0, r.Call
		}
		if r.Revision != 0 || random.IntN(2) == 0 {
			maps.Copy(store, r.Put)
		}
		replies = append(replies, r)
	}
	histories := keyHistories(replies)
	expectResult(t, keysModel, histories, true)

	pieces := keysModel.cut(histories["group"])
	if len(pieces) < 4 {
		t.Fatalf("the history is cut into %d pieces, want 4 or more", len(pieces))
	}
	first := pieces[0]
	end := first[len(first)-1].ret
	stale := operation[keyAccess]{end + 1, end + 2, keyAccess{saw: map[string]string{key: "old"}}}
	old := operation[keyAccess]{-100, -99, keyAccess{put: stale.did.saw}}
	expectResult(t, keysModel, map[string][]operation[keyAccess]{"group": append(first, old, stale)}, false)
}

// TestPorcupineChecksLocks has claims that come one after the other, unless they have times.
func TestPorcupineChecksLocks(t *testing.T) {
	holds := func(token int64) claim { return claim{Lock: "m", Token: token} }
	gets := func(token int64) claim { return claim{Lock: "m", Token: token, Evidence: acquired} }
	shared := func(c claim) claim { c.Shared = true; return c }
	slot := func(slot string, c claim) claim { c.Slot = slot; return c }
	slow := func(c claim) claim { c.Until = time.Hour; return c }
	longHold := []claim{shared(gets(1))} // spans several pieces
	for token := range int64(2 * pieceLength) {
		longHold = append(longHold, shared(gets(2+token)), shared(holds(2+token)))
	}
	for what, c := range map[string]struct {
		claims []claim
		legal  bool
	}{
		"in turn":                        {[]claim{gets(1), holds(1), gets(2), holds(2)}, true},
		"a waiter that began earlier":    {[]claim{slow(gets(2)), gets(1), holds(1)}, true},
		"a late reply":                   {[]claim{slow(gets(1)), gets(2), holds(2)}, true},
		"other locks and slots":          {[]claim{gets(3), slot("1", gets(2)), {Lock: "other", Token: 1, Evidence: acquired}, holds(3)}, true},
		"readers together":               {[]claim{shared(gets(2)), shared(gets(1)), shared(holds(2)), gets(3)}, true},
		"a writer that becomes a reader": {[]claim{gets(1), shared(gets(1)), shared(gets(2)), shared(holds(1))}, true},
		"two at once":                    {[]claim{gets(1), gets(2), holds(1)}, false},
		"two in one slot":                {[]claim{slot("1", gets(1)), slot("1", gets(2)), slot("1", holds(1))}, false},
		"the token goes back":            {[]claim{gets(2), gets(1)}, false},
		"the same token":                 {[]claim{gets(2), gets(2)}, false},
		"a reader beside a writer":       {[]claim{gets(1), shared(gets(2)), holds(1)}, false},
		"a writer beside a reader":       {[]claim{shared(gets(1)), gets(2), shared(holds(1))}, false},
		"a reader below a writer":        {[]claim{gets(2), shared(gets(1))}, false},
		"a writer below a reader":        {[]claim{shared(gets(2)), gets(1)}, false},
		"a writer beside an old reader":  {append(longHold, gets(9*pieceLength), shared(holds(1))), false},
	} {
		t.Run(what, func(t *testing.T) {
			for i := range c.claims {
				claim := &c.claims[i]
				claim.Since, claim.Until = time.Duration(10*i), max(claim.Until, time.Duration(10*i+5))
			}
			expectResult(t, lockModel, lockHistories(c.claims), c.legal)
		})
	}
}

func TestPorcupineChecksCounters(t *testing.T) {
	type access = counterAccess
	read := func(token, value int64) access { return access{Token: token, Value: value} }
	write := func(token, value int64) access { return access{Token: token, Write: true, Value: value} }
	shared := func(a access) access { a.Shared = true; return a }
	refused := func(a access) access { a.Refused = true; return a }
	for what, c := range map[string]struct {
		accesses []access
		legal    bool
	}{
		"in turn":                    {[]access{read(1, 0), write(1, 1), read(2, 1), write(2, 2)}, true},
		"a late write is refused":    {[]access{read(1, 0), read(2, 0), refused(write(1, 1)), write(2, 1)}, true},
		"readers in any order":       {[]access{shared(read(2, 0)), shared(read(1, 0)), refused(read(1, 0))}, true},
		"a late write is admitted":   {[]access{read(1, 0), read(2, 0), write(1, 1)}, false},
		"a late reader is admitted":  {[]access{read(2, 0), shared(read(1, 0))}, false},
		"the holder is refused":      {[]access{read(1, 0), refused(write(1, 1))}, false},
		"two holders with one token": {[]access{read(1, 0), read(1, 0), write(1, 1), write(1, 1)}, false},
		"a lost increment":           {[]access{read(1, 0), write(1, 1), read(2, 0)}, false},
	} {
		t.Run(what, func(t *testing.T) {
			var ops []operation[access]
			for i, a := range c.accesses {
				ops = append(ops, operation[access]{time.Duration(10 * i), time.Duration(10*i + 5), a})
			}
			expectResult(t, counterModel, map[string][]operation[access]{"counter/m": ops}, c.legal)
		})
	}
}

// TestCountersRecordWhatTheyAnswer lets two holders read, and then write.
func TestCountersRecordWhatTheyAnswer(t *testing.T) {
	for second, legal := range map[int64]bool{1: false, 2: true} { // the second holder's token
		c := newCounters()
		for _, write := range []int64{0, 1} {
			for _, revision := range []int64{1, second} {
				token, err := fence.New(fence.Fields{Mode: fence.Exclusive, Resource: "m", Revision: revision})
				if err != nil {
					t.Fatal(err)
				}
				var reply CounterReply
				if err := c.Access(CounterRequest{Token: token.String(), Write: write}, &reply); err != nil {
					t.Fatal(err)
				}
				if want := write != 0 && revision < second; reply.Refused != want {
					t.Errorf("token %d, write %d: Refused = %t", revision, write, reply.Refused)
				}
			}
		}
		expectResult(t, counterModel, c.histories(), legal)
	}
}

// TestATimeoutIsNoPass has a search that cannot end: no order of 64 concurrent operations explains the last one.
func TestATimeoutIsNoPass(t *testing.T) {
	m := model[int, bool]{checker: "endless", step: func(s int, possible bool) (int, bool) { return s, possible }}
	ops := []operation[bool]{{2, 3, false}}
	for range 64 {
		ops = append(ops, operation[bool]{0, 1, true})
	}
	v := m.evaluate(map[string][]operation[bool]{"history": ops}, t.TempDir(), time.Millisecond)
	if (Run{Results: []Result{v}}).Good() || v.Checked != 0 || !strings.HasPrefix(v.String(), "UNDECIDED") {
		t.Errorf("the result is %q, want UNDECIDED and a run that is not good", v)
	}
}
