//go:build long

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/e2e/internal/history"
)

// planted is a journal of a put at revision 2, a read of it, and a lease whose key is gone at revision 4.
func planted() (*journal, []history.Event) {
	events := []history.Event{
		{Revision: 2, Key: "key/1/0", Value: "a", Created: 2},
		{Revision: 3, Key: leaseMarks + "7", Created: 3, Lease: 7},
		{Revision: 4, Key: leaseMarks + "7", Deleted: true},
	}
	j := &journal{}
	j.note(history.Reply{Return: 5, Revision: 2, Put: map[string]string{"key/1/0": "a"}}, nil)
	j.note(history.Reply{Call: 10, Return: 100, Revision: 4, Read: map[string]string{"key/1/0": "a"}}, nil)
	j.addLeaseRecord(&history.LeaseRecord{Lease: 7, Key: leaseMarks + "7", Renewals: []history.Renewal{{Sent: 10, TTL: 50}}})
	return j, events
}

func TestCheckersReport(t *testing.T) {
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
		"a lease that ends early": {func(j *journal, e []history.Event) []history.Event { j.leaseRecords[0].Renewals[0].TTL = 500; return e },
			"all leases end, and none early"},
		"a lease that never ends": {func(_ *journal, e []history.Event) []history.Event { return e[:2] }, "all leases end, and none early"},
		"a key on an ended lease": {func(_ *journal, e []history.Event) []history.Event {
			return append(e, history.Event{Revision: 5, Key: "x", Lease: 7, Created: 5})
		}, "no key outlives its lease"},
	} {
		j, events := planted()
		events = c.harm(j, events)
		var reported []string
		for _, v := range checkJournal(j, events) {
			if v.Checked == 0 {
				t.Errorf("%s: the checker has checked nothing: %s", what, v.Checker)
			}
			if len(v.Wrong) > 0 {
				reported = append(reported, v.Checker)
			}
		}
		if c.want == "" && reported != nil || c.want != "" && !slices.Contains(reported, c.want) {
			t.Errorf("%s: problems found by %q, want by %q", what, reported, c.want)
		}
	}
}

func TestStoresAreCompared(t *testing.T) {
	kv := func(key, value string, revision int64) *mvccpb.KeyValue {
		return &mvccpb.KeyValue{Key: []byte(key), Value: []byte(value), CreateRevision: revision, ModRevision: revision}
	}
	a, b := kv("a", "1", 2), kv("b", "", 3)
	events := []history.Event{
		{Revision: 2, Key: "a", Value: "1", Created: 2}, {Revision: 3, Key: "b", Created: 3},
		{Revision: 4, Key: "c", Created: 4}, {Revision: 5, Key: "c", Deleted: true},
	}
	for what, c := range map[string]struct {
		store []*mvccpb.KeyValue
		wrong string
	}{
		"equal":         {[]*mvccpb.KeyValue{a, b}, ""},
		"a missing key": {[]*mvccpb.KeyValue{a}, "it lacks b"},
		"another value": {[]*mvccpb.KeyValue{kv("a", "2", 2), b}, "it holds"},
		"a revived key": {[]*mvccpb.KeyValue{a, b, kv("c", "", 4)}, "it holds"},
	} {
		got := strings.Join(compareState(events, &clientv3.GetResponse{Kvs: c.store}), "; ")
		if c.wrong == "" && got != "" || !strings.Contains(got, c.wrong) {
			t.Errorf("%s: compareState reports %q, want %q", what, got, c.wrong)
		}
	}
}

// TestJournal checks that requests with unknown outcomes are recorded, and failed ones are not.
func TestJournal(t *testing.T) {
	read, write := history.Reply{}, history.Reply{Put: map[string]string{"k": "v"}}
	dialing := status.Error(codes.Unavailable, `connection error: desc = "transport: Error while dialing: refused"`)
	for _, c := range []struct {
		request  history.Reply
		err      error
		recorded bool
	}{
		{write, nil, true}, {read, nil, true},
		{write, context.DeadlineExceeded, true}, {read, context.DeadlineExceeded, false},
		{write, rpctypes.ErrTimeout, true}, {write, rpctypes.ErrLeaderChanged, true},
		{write, rpctypes.ErrTooManyRequests, false}, {write, fmt.Errorf("put: %w", rpctypes.ErrNoSpace), false},
		{write, dialing, false}, {write, status.Error(codes.Unavailable, "transport is closing"), true},
		{write, errors.New("anything"), true},
	} {
		var j journal
		j.note(c.request, c.err)
		if (len(j.replies) == 1) != c.recorded {
			t.Errorf("after %+v with the error %v, the journal has %+v", c.request, c.err, j.replies)
		}
		if answered, failed := j.answered.Load(), j.failed.Load(); answered+failed != 1 || (answered == 1) != (c.err == nil) {
			t.Errorf("after the error %v, the journal counts %d answers and %d failures", c.err, answered, failed)
		}
	}
}

func TestResults(t *testing.T) {
	good, bad := Result{Checker: "good"}, newResult("bad", 1, []string{"lost"})
	for what, c := range map[string]struct {
		results []Result
		good    bool
	}{"all good": {[]Result{good, good}, true}, "one bad": {[]Result{good, bad}, false}, "none": {nil, false}} {
		if got := (Run{Results: c.results}).Good(); got != c.good {
			t.Errorf("%s: Good() = %t", what, got)
		}
	}
	if got := bad.String(); !strings.HasPrefix(got, "WRONG") {
		t.Errorf("a verdict with findings reads %q, want it to begin with WRONG", got)
	}
}

// TestClaimsAreChecked has claims that come one after the other, unless they have times.
func TestClaimsAreChecked(t *testing.T) {
	holds := func(token int64) claim { return claim{Lock: "m", Token: token} }
	gets := func(token int64) claim { return claim{Lock: "m", Token: token, Evidence: acquired} }
	shared := func(c claim) claim { c.Shared = true; return c }
	slot := func(slot string, c claim) claim { c.Slot = slot; return c }
	during := func(since, until time.Duration, c claim) claim { c.Since, c.Until = since, until; return c }
	transfer := func(to string) claim { return claim{Lock: "e", Token: 2, Successor: "e/h/" + to} }
	leaders := []history.Event{{Key: "e/h/a", Created: 2}, {Key: "e/h/a/a", Created: 3}, {Key: "e/h/b", Created: 4}, {Key: "e/h/c", Created: 5}}
	for what, c := range map[string]struct {
		claims []claim
		want   string
	}{
		"in turn":                        {[]claim{gets(1), holds(1), gets(2), holds(2)}, ""},
		"a waiter that began earlier":    {[]claim{during(0, 100, gets(2)), gets(1), holds(1)}, ""},
		"a late reply":                   {[]claim{during(0, 100, gets(1)), gets(2)}, ""},
		"other locks and slots":          {[]claim{gets(3), slot("1", gets(2)), {Lock: "other", Token: 1}}, ""},
		"readers together":               {[]claim{shared(gets(2)), shared(gets(1)), shared(holds(2)), gets(3)}, ""},
		"a writer that becomes a reader": {[]claim{gets(1), shared(gets(1)), shared(gets(2)), shared(holds(1))}, ""},
		"a transfer":                     {[]claim{transfer("b")}, ""},
		"two at once":                    {[]claim{gets(1), gets(2), holds(1)}, "comes after"},
		"two in one slot":                {[]claim{slot("1", gets(1)), slot("1", gets(2)), slot("1", holds(1))}, "comes after"},
		"the token goes back":            {[]claim{gets(2), holds(2), gets(1)}, "comes after"},
		"the same token":                 {[]claim{gets(2), gets(2)}, "granted twice"},
		"a reader beside a writer":       {[]claim{gets(1), shared(gets(2)), holds(1)}, "comes after"},
		"a writer beside a reader":       {[]claim{shared(gets(1)), gets(2), shared(holds(1))}, "comes after"},
		"a writer between readers":       {[]claim{gets(2), shared(gets(3)), shared(gets(1))}, "comes after"},
		"past the successor":             {[]claim{transfer("c")}, "not the next leader"},
		"a violation":                    {[]claim{{Violation: "refused"}}, "refused"},
	} {
		for i, claim := range c.claims {
			if claim.Until == 0 {
				c.claims[i] = during(time.Duration(10*i), time.Duration(10*i+5), claim)
			}
		}
		if got := strings.Join(checkClaims(c.claims, leaders).Wrong, "; "); c.want == "" && got != "" || !strings.Contains(got, c.want) {
			t.Errorf("%s: checkClaims reports %q, want %q", what, got, c.want)
		}
	}
}

func TestQueuesAreChecked(t *testing.T) {
	for _, key := range []string{locks[0].path + "/q/w/a", bothLayouts + "/a", semaphore + "/q/a", election + "/h/a"} {
		if v := checkQueues([]history.Event{{Revision: 2, Key: key, Created: 2}}); len(v.Wrong) != 1 || !strings.Contains(v.Wrong[0], "forever") {
			t.Errorf("checkQueues reports %v if %s stays", v.Wrong, key)
		}
	}
}
