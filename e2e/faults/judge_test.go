package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/e2e/history"
	"github.com/coordd/coordd/e2e/holders"
	"github.com/coordd/coordd/e2e/lincheck"
	"github.com/coordd/coordd/recipes/fence"
)

// planted is a journal of a put at revision 2, a read of it, and a lease whose key is gone at revision 4.
func planted() (*journal, []history.Event) {
	events := []history.Event{
		{Revision: 2, Key: "key/1/0", Value: "a", Created: 2},
		{Revision: 3, Key: leaseMarks + "7", Created: 3, Lease: 7},
		{Revision: 4, Key: leaseMarks + "7", Deleted: true},
	}
	j := &journal{}
	j.note(history.Reply{Return: 5, Revision: 2, Put: map[string]string{"key/1/0": "a"}}, nil, true)
	j.note(history.Reply{Call: 10, Return: 100, Revision: 4, Read: map[string]string{"key/1/0": "a"}}, nil, false)
	j.addTenure(&history.Tenure{Lease: 7, Key: leaseMarks + "7", Renewals: []history.Renewal{{Sent: 10, TTL: 50}}})
	return j, events
}

func TestJudgesComplain(t *testing.T) {
	for what, c := range map[string]struct {
		harm func(*journal, []history.Event) []history.Event
		want string // the checker that must report the problem; "": none
	}{
		"nothing": {func(_ *journal, e []history.Event) []history.Event { return e }, ""},
		"a lost write": {func(_ *journal, e []history.Event) []history.Event { e[0].Value = "b"; return e },
			serialChecker},
		"a lost revision": {func(_ *journal, e []history.Event) []history.Event { return slices.Delete(e, 1, 2) },
			"no revision is missing"},
		"a stale read": {func(j *journal, e []history.Event) []history.Event {
			j.replies[1].Read = map[string]string{"key/1/0": ""}
			return e
		}, serialChecker},
		"an unexplained write": {func(j *journal, e []history.Event) []history.Event {
			return append(e, history.Event{Revision: 5, Key: "key/1/0", Value: "b", Created: 2})
		}, "every change was requested once"},
		"a lease that ends early": {func(j *journal, e []history.Event) []history.Event { j.tenures[0].Renewals[0].TTL = 500; return e },
			"all leases end, and none early"},
		"a lease that never ends": {func(_ *journal, e []history.Event) []history.Event { return e[:2] }, "all leases end, and none early"},
		"a key on an ended lease": {func(_ *journal, e []history.Event) []history.Event {
			return append(e, history.Event{Revision: 5, Key: "x", Lease: 7, Created: 5})
		}, "no key outlives its lease"},
	} {
		j, events := planted()
		events = c.harm(j, events)
		var complained []string
		for _, v := range judgeJournal(j, events) {
			if v.Judged == 0 {
				t.Errorf("%s: the checker has checked nothing: %s", what, v.Checker)
			}
			if len(v.Wrong) > 0 {
				complained = append(complained, v.Checker)
			}
		}
		if c.want == "" && complained != nil || c.want != "" && !slices.Contains(complained, c.want) {
			t.Errorf("%s: problems found by %q, want by %q", what, complained, c.want)
		}
	}
}

func TestStoresAreCompared(t *testing.T) {
	a, b := history.Event{Revision: 2, Key: "a", Value: "1", Created: 2}, history.Event{Revision: 3, Key: "b", Created: 3}
	want := stateOf([]history.Event{a, b, {Revision: 4, Key: "c"}, {Revision: 5, Key: "c", Deleted: true}})
	other := a
	other.Value = "2"
	for what, c := range map[string]struct {
		got   []history.Event
		wrong string
	}{
		"equal":         {[]history.Event{a, b}, ""},
		"a missing key": {[]history.Event{a}, "b: it holds {Revision:0"},
		"another value": {[]history.Event{other, b}, "it holds"},
		"a revived key": {[]history.Event{a, b, {Revision: 4, Key: "c"}}, "it holds"},
	} {
		got := strings.Join(compareState(want, stateOf(c.got)), "; ")
		if c.wrong == "" && got != "" || !strings.Contains(got, c.wrong) {
			t.Errorf("%s: compareState reports %q, want %q", what, got, c.wrong)
		}
	}
}

func TestOutcomes(t *testing.T) {
	dialing := status.Error(codes.Unavailable, `connection error: desc = "transport: Error while dialing: refused"`)
	for _, c := range []struct {
		err    error
		writes bool
		want   Outcome
	}{
		{nil, true, OK}, {nil, false, OK},
		{context.DeadlineExceeded, true, Unknown}, {context.DeadlineExceeded, false, Failed},
		{rpctypes.ErrTimeout, true, Unknown}, {rpctypes.ErrLeaderChanged, true, Unknown},
		{rpctypes.ErrTooManyRequests, true, Failed}, {fmt.Errorf("compact: %w", rpctypes.ErrCompacted), true, Failed},
		{dialing, true, Failed}, {status.Error(codes.Unavailable, "transport is closing"), true, Unknown},
		{errors.New("anything"), true, Unknown},
	} {
		if got := outcomeOf(c.err, c.writes); got != c.want {
			t.Errorf("outcomeOf(%v, writes %t) = %v, want %v", c.err, c.writes, got, c.want)
		}
	}
}

// TestJournal checks that requests with unknown outcomes are recorded, and failed ones are not.
func TestJournal(t *testing.T) {
	j := &journal{}
	j.note(history.Reply{}, context.Canceled, false)
	j.note(history.Reply{}, context.Canceled, true)
	j.note(history.Reply{Revision: 2}, nil, true)
	if len(j.replies) != 2 || j.replies[0].Revision != 0 {
		t.Errorf("the journal has the replies %+v", j.replies)
	}
	j.count(nil, true)
	if got := j.total(); got != [3]int{OK: 2, Failed: 1, Unknown: 1} {
		t.Errorf("the journal counts %v, want 2 ok, 1 failed and 1 unknown", got)
	}
}

func TestVerdicts(t *testing.T) {
	good, bad := Verdict{Checker: "good"}, verdictOf("bad", 1, errors.New("lost"))
	for what, c := range map[string]struct {
		verdicts []Verdict
		good     bool
	}{"all good": {[]Verdict{good, good}, true}, "one bad": {[]Verdict{good, bad}, false}, "none": {nil, false}} {
		if got := (Run{Verdicts: c.verdicts}).Good(); got != c.good {
			t.Errorf("%s: Good() = %t", what, got)
		}
	}
	if got := bad.String(); !strings.HasPrefix(got, "WRONG") {
		t.Errorf("a verdict with findings reads %q, want it to begin with WRONG", got)
	}
}

// TestLockJudgesComplain checks that the judges of locks find planted violations.
func TestLockJudgesComplain(t *testing.T) {
	acquired := func(who string, token int64, call, ret time.Duration) Note {
		return Note{Lock: mutex0, Op: &lincheck.Op{Do: lincheck.Acquire, Who: who, Token: token, Call: call, Return: ret}}
	}
	released := func(who string, call, ret time.Duration) Note {
		return Note{Lock: mutex0, Op: &lincheck.Op{Do: lincheck.Release, Who: who, Call: call, Return: ret}}
	}
	for what, c := range map[string]struct {
		notes []Note
		want  string
	}{
		"in turn":     {[]Note{acquired("a", 1, 0, 1), released("a", 2, 3), acquired("b", 2, 0, 4)}, ""},
		"a lost lock": {[]Note{acquired("a", 1, 0, 1), acquired("b", 2, 0, 4)}, ""},
		"believed too long": {[]Note{acquired("a", 1, 0, 1), acquired("b", 2, 0, 4), {Lock: mutex0, Who: "a", Believed: 5}},
			"a believed to hold 1ns after b"},
		"two at once":          {[]Note{acquired("a", 1, 0, 1), acquired("b", 2, 0, 2), released("a", 3, 4)}, "no order explains"},
		"a reported complaint": {[]Note{acquired("a", 1, 0, 1), {Lock: mutex0, Complaint: "refused"}}, "refused"},
	} {
		_, wrong := judgeNotes(c.notes)
		if got := strings.Join(wrong, "; "); c.want == "" && got != "" || !strings.Contains(got, c.want) {
			t.Errorf("%s: judgeNotes reports %q, want %q", what, got, c.want)
		}
	}
	queued := history.Event{Revision: 2, Key: locks[0].path() + "/q/w/a", Created: 2}
	if wrong := judgeQueues([]history.Event{queued}); len(wrong) != 1 || !strings.Contains(wrong[0], "forever") {
		t.Errorf("judgeQueues reports %v for an entry that stays in the queue", wrong)
	}
}

// TestUnseenTermsAreCompleted covers a leader that got a transfer and never learned it, but that
// others may have seen.
func TestUnseenTermsAreCompleted(t *testing.T) {
	ops := []lincheck.Op{
		{Do: lincheck.Acquire, Who: "a", Token: 1, Call: 0, Return: 1},
		{Do: lincheck.Transfer, Who: "a", To: "b", Call: 2, Return: 3},
		{Do: lincheck.Leader, To: "b", Call: 4, Return: 5},
		{Do: lincheck.Leader, To: "c", Token: 3, Call: 6, Return: 7},
	}
	if err := lincheck.Election().Check(complete(ops), time.Minute); err != nil {
		t.Error(err)
	}
}

func TestResourceIsJudged(t *testing.T) {
	write := func(revision, value int64) holders.Logged {
		token, err := fence.New(fence.Fields{Mode: fence.Exclusive, Resource: "r", Revision: revision, Key: "k"})
		if err != nil {
			t.Fatal(err)
		}
		return holders.Logged{Access: holders.Access{Do: lincheck.Write, Name: "n", Token: token.String(), Value: value}, Answer: holders.Answer{Value: value}}
	}
	for what, c := range map[string]struct {
		log   []holders.Logged
		wrong int
	}{
		"in turn":       {[]holders.Logged{write(1, 1), write(2, 2)}, 0},
		"a lost update": {[]holders.Logged{write(1, 1), write(2, 1)}, 1},
		"a stale write": {[]holders.Logged{write(2, 1), write(1, 2)}, 1},
	} {
		if wrong := judgeResource(c.log); len(wrong) != c.wrong {
			t.Errorf("%s: judgeResource reports %v", what, wrong)
		}
	}
}
