package etcdapi

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/proto/coordpb"
)

// leaderCall is a call to the leader that a test answers.
type leaderCall struct {
	request func() *coordpb.LeaseRenewRequest
	first   *coordpb.LeaseRenewRequest // of the first try
	answer  func(*coordpb.LeaseRenewResponse, error)
}

// scriptedLeader is a Renewer whose calls wait for the test.
type scriptedLeader struct {
	*testing.T
	Renewer
	calls chan leaderCall
}

func withScriptedLeader(t *testing.T, test func(*scriptedLeader)) {
	synctest.Test(t, func(t *testing.T) {
		l := &scriptedLeader{T: t, calls: make(chan leaderCall, 10)}
		l.Go = func(task func(AskLeader)) { go task(l.ask) }
		test(l)
		l.wantNoCall()
	})
}

func (l *scriptedLeader) ask(request func() *coordpb.LeaseRenewRequest) (response *coordpb.LeaseRenewResponse, err error) {
	answered := make(chan struct{})
	l.calls <- leaderCall{request, request(), func(r *coordpb.LeaseRenewResponse, failure error) {
		response, err = r, failure
		close(answered)
		synctest.Wait()
	}}
	<-answered
	return response, err
}

func (l *scriptedLeader) start(id int64) *Renewal {
	defer synctest.Wait()
	return l.Start(l.Context(), id)
}

// wantBatch returns the next call, which must have begun.
func (l *scriptedLeader) wantBatch(mayWrite bool, ids ...int64) leaderCall {
	l.Helper()
	c := <-l.calls
	if !slices.Equal(c.first.GetIds(), ids) || c.first.GetMayWrite() != mayWrite {
		l.Fatalf("the leader is asked %v, want the leases %v and may_write %t", c.first, ids, mayWrite)
	}
	return c
}

func (l *scriptedLeader) wantNoCall() {
	l.Helper()
	if synctest.Wait(); len(l.calls) > 0 {
		l.Fatalf("the leader is asked %v, want no call", (<-l.calls).first)
	}
}

// wantTTLs checks the outcomes of renewals. undecided stands for one that still waits.
func (l *scriptedLeader) wantTTLs(renewals []*Renewal, want ...int64) {
	l.Helper()
	var got []int64
	for _, r := range renewals {
		select {
		case <-r.Done:
			got = append(got, r.TTLSeconds)
			if r.Err != nil {
				l.Errorf("lease %d: %v", r.id, r.Err)
			}
		default:
			got = append(got, undecided)
		}
	}
	if !slices.Equal(got, want) {
		l.Fatalf("the renewals have the TTLs %v, want %v", got, want)
	}
}

func (c leaderCall) answerTTLs(ttls ...int64) {
	c.answer(&coordpb.LeaseRenewResponse{TtlsSeconds: ttls}, nil)
}

// The proof of a call that has begun may be older than a renewal, even than another one of the same lease.
func TestRenewalWaitsForTheNextCall(t *testing.T) {
	withScriptedLeader(t, func(l *scriptedLeader) {
		all := []*Renewal{l.start(1), l.start(1), l.start(2)}
		first := l.wantBatch(false, 1)
		l.wantNoCall()

		first.answerTTLs(10)
		l.wantTTLs(all, 10, undecided, undecided)
		l.wantBatch(false, 1, 2).answerTTLs(10, 0)
		l.wantTTLs(all, 10, 10, 0)
	})
}

func TestLateRenewalsShareACallAndDelayNoOthers(t *testing.T) {
	withScriptedLeader(t, func(l *scriptedLeader) {
		all := []*Renewal{l.start(1), l.start(2), l.start(3), l.start(4)}
		l.wantBatch(false, 1).answerTTLs(10)
		l.wantBatch(false, 2, 3, 4).answerTTLs(undecided, 10, undecided)
		late := l.wantBatch(true, 2, 4)

		all = append(all, l.start(5))
		l.wantBatch(false, 5).answerTTLs(10)
		l.wantTTLs(all, 10, undecided, 10, undecided, 10)

		late.answerTTLs(10, undecided)
		alone := l.wantBatch(false)
		if alone.first.GetId() != 4 {
			l.Fatalf("the leader is asked %v, want lease 4 alone", alone.first)
		}
		alone.answer(&coordpb.LeaseRenewResponse{}, nil)
		l.wantTTLs(all, 10, 10, 10, 0, 10)
	})
}

// An earlier release takes a batch for a renewal of lease 0, and says that it does not exist.
func TestLeaderOfAnEarlierReleaseIsAskedForEachLease(t *testing.T) {
	withScriptedLeader(t, func(l *scriptedLeader) {
		all := []*Renewal{l.start(7), l.start(8), l.start(9)}
		l.wantBatch(false, 7).answerTTLs(70)
		l.wantBatch(false, 8, 9).answer(&coordpb.LeaseRenewResponse{}, nil)
		l.wantTTLs(all, 70, undecided, undecided)

		for _, c := range []leaderCall{<-l.calls, <-l.calls} { // in parallel
			c.answer(&coordpb.LeaseRenewResponse{TtlSeconds: 10 * c.first.GetId()}, nil)
		}
		l.wantTTLs(all, 70, 80, 90)
	})
}

func TestFailedCallConfirmsNoRenewal(t *testing.T) {
	withScriptedLeader(t, func(l *scriptedLeader) {
		failed, next := l.start(1), l.start(2)
		l.wantBatch(false, 1).answer(&coordpb.LeaseRenewResponse{TtlsSeconds: []int64{10}}, raftnode.ErrTimeout)
		if <-failed.Done; !errors.Is(failed.Err, raftnode.ErrTimeout) {
			l.Errorf("the renewal has ended with %v, want the call's error", failed.Err)
		}

		l.wantBatch(false, 2).answerTTLs(10)
		l.wantTTLs([]*Renewal{next}, 10)
	})
}

func TestLeaseOfAClientThatHasGoneIsNotRenewed(t *testing.T) {
	withScriptedLeader(t, func(l *scriptedLeader) {
		ctx, hangUp := context.WithCancel(l.Context())
		l.start(1)
		gone, stays := l.Start(ctx, 2), l.start(3)
		l.wantBatch(false, 1).answerTTLs(10)
		call := l.wantBatch(false, 2, 3)

		l.Start(ctx, 4)
		hangUp()
		if again := call.request(); !slices.Equal(again.GetIds(), []int64{3}) {
			l.Errorf("the second try asks %v, want only lease 3", again)
		}
		call.answerTTLs(30)
		l.wantTTLs([]*Renewal{gone, stays}, undecided, 30)
	})
}

func TestBatchesOfRenewalsAreBounded(t *testing.T) {
	withScriptedLeader(t, func(l *scriptedLeader) {
		l.start(1)
		for range maxRenewalBatch + 1 {
			l.Start(l.Context(), 2)
		}
		l.wantBatch(false, 1).answerTTLs(10)
		l.wantBatch(false, slices.Repeat([]int64{2}, maxRenewalBatch)...).answerTTLs(make([]int64, maxRenewalBatch)...)
		l.wantBatch(false, 2).answerTTLs(0)
	})
}
