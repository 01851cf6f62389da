//go:build long

package disks_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/disks"
	"github.com/coordd/coordd/e2e/internal/harness"
)

// leader returns the index of the leader.
func (r fixture[D]) leader(t testing.TB) int {
	t.Helper()
	c := newClient(t, r.Endpoints()...)
	leader := -1
	poll(t, "a leader", func() bool {
		for i, m := range r.Members {
			status, err := c.Status(harness.WithTimeout(t, time.Minute), m.ClientURL)
			if err == nil && status.Leader == status.Header.MemberId {
				leader = i
			}
		}
		return leader >= 0
	})
	return leader
}

// TestSlowDisk delays the syncs of one member, then of all. Nothing may be lost.
func TestSlowDisk(t *testing.T) {
	need(t)
	t.Parallel()
	r := lossyFixture(t, 3)
	l := startLoad(t, 6, r.Endpoints()...)
	for _, slow := range [][]int{{r.leader(t)}, {0, 1, 2}} {
		for _, i := range slow {
			inject(t, r.disks[i], disks.Fault{Op: "sync", Delay: 30 * time.Millisecond})
		}
		l.await(t, 40)
		for _, i := range slow {
			clearFaults(t, r.disks[i])
		}
	}
	r.cut(t, []int{0, 1, 2}, func(i int, d *disks.Lossy) error { return d.Cut(disks.KeepSome, uint64(i)) })
	r.restart(t, []int{0, 1, 2})
	l.await(t, 20)
	if err := r.conclude(t, l); err != nil {
		t.Error(err)
	}
}

// TestStalledFollower stalls a follower's disk. The others must continue, and it must catch up afterwards.
func TestStalledFollower(t *testing.T) {
	need(t)
	t.Parallel()
	r := lossyFixture(t, 3)
	follower := (r.leader(t) + 1) % 3
	l := startLoad(t, 6, r.Endpoints()...)
	inject(t, r.disks[follower], disks.Fault{Op: "sync", Stall: true})
	l.await(t, 20) // requests to the hanging member last until their timeout
	clearFaults(t, r.disks[follower])
	if err := r.conclude(t, l); err != nil {
		t.Error(err)
	}
}

// TestStalledLeader stalls the leader's disk. The others can commit without it, but it cannot renew leases, so it
// must hand over. It must catch up when its disk continues.
func TestStalledLeader(t *testing.T) {
	need(t)
	t.Parallel()
	r := lossyFixture(t, 3)
	leader := r.leader(t)
	next, last := (leader+1)%3, (leader+2)%3
	l := startLoad(t, 6, r.Members[next].ClientURL, r.Members[last].ClientURL)
	l.await(t, 20)
	inject(t, r.disks[leader], disks.Fault{Op: "sync", Path: "*.wal", Stall: true})

	own, answered := newClient(t, r.Members[leader].ClientURL), make(chan error, 1)
	go func() {
		_, err := own.Put(context.WithoutCancel(t.Context()), "own", "") // etcd's client has no timeout of its own
		answered <- err
	}()
	follower := newClient(t, r.Members[next].ClientURL)
	granted, err := follower.Grant(harness.WithTimeout(t, time.Minute), 60)
	if err != nil {
		t.Fatal(err)
	}
	r.awaitLeader(t, next, last)
	if _, err := follower.KeepAliveOnce(harness.WithTimeout(t, time.Minute), granted.ID); err != nil {
		t.Errorf("the next leader does not renew a lease: %v", err)
	}
	l.await(t, 200)
	if now := r.leader(t); now == leader {
		t.Error("the member with the stalled disk leads again")
	}
	if n := r.metric(t, leader, "coordd_leadership_yielded_total"); n != 1 {
		t.Errorf("the member with the stalled disk has handed over leadership %g times, want once", n)
	}
	clearFaults(t, r.disks[leader])
	t.Log("a client of the member with the stalled disk got:", <-answered)
	poll(t, "a write through the member whose disk was stalled", func() bool {
		_, err := own.Put(harness.WithTimeout(t, time.Minute), "own", "")
		return err == nil
	})
	if err := r.conclude(t, l); err != nil {
		t.Error(err)
	}
}

// TestHungMemberIsMadeLeader makes a member with a stalled disk the leader. That works while the cluster is idle,
// because the others vote for it. It must hand over by itself.
func TestHungMemberIsMadeLeader(t *testing.T) {
	need(t)
	t.Parallel()
	r := lossyFixture(t, 3)
	leader := r.leader(t)
	hung, last := (leader+1)%3, (leader+2)%3
	c := newClient(t, r.Members[leader].ClientURL)
	if _, err := c.Put(harness.WithTimeout(t, time.Minute), "before", ""); err != nil {
		t.Fatal(err)
	}
	inject(t, r.disks[hung], disks.Fault{Op: "sync", Path: "*.wal", Stall: true})
	status, err := c.Status(harness.WithTimeout(t, time.Minute), r.Members[hung].ClientURL)
	if err != nil {
		t.Fatal(err)
	}
	_, err = c.MoveLeader(harness.WithTimeout(t, time.Minute), status.Header.MemberId)
	t.Log("move leadership to the member with the stalled disk:", err)
	l := startLoad(t, 4, r.Members[leader].ClientURL, r.Members[last].ClientURL)
	l.await(t, 200)
	r.awaitLeader(t, leader, last)
	l.await(t, 200)
	clearFaults(t, r.disks[hung])
	if err := r.conclude(t, l); err != nil {
		t.Error(err)
	}
}

// awaitLeader waits until one of these members leads.
func (r fixture[D]) awaitLeader(t testing.TB, which ...int) {
	t.Helper()
	c := newClient(t, r.Endpoints()...)
	poll(t, fmt.Sprintf("one of the members %v to lead", which), func() bool {
		for _, i := range which {
			status, err := c.Status(harness.WithTimeout(t, time.Minute), r.Members[i].ClientURL)
			if err == nil && status.Leader == status.Header.MemberId {
				return true
			}
		}
		return false
	})
}

// steady are flags that prevent elections because of a slow machine. Then a change of leadership has another reason.
var steady = []string{"--election-timeout", "3000"}

// TestSlowLeader checks that a leader with a slow disk keeps leadership.
func TestSlowLeader(t *testing.T) {
	need(t)
	t.Parallel()
	r := lossyFixture(t, 3, steady...)
	leader := r.leader(t)
	term := r.term(t, leader)
	l := startLoad(t, 6, r.Endpoints()...)
	l.await(t, 20)
	inject(t, r.disks[leader], disks.Fault{Op: "sync", Path: "*.wal", Delay: 400 * time.Millisecond})
	poll(t, "20 slow syncs", func() bool { return stats(t, r.disks[leader]).Hits[0] >= 20 })
	if now := r.term(t, leader); now != term {
		t.Errorf("the leadership has changed: the term is %d, before it was %d", now, term)
	}
	clearFaults(t, r.disks[leader])
	if err := r.conclude(t, l); err != nil {
		t.Error(err)
	}
}

// TestStalledQuorum stalls the disks of a quorum. No write may be acknowledged, leadership must stay, and everything
// must continue when the disks do.
func TestStalledQuorum(t *testing.T) {
	need(t)
	t.Parallel()
	for _, size := range []int{1, 3} {
		t.Run(fmt.Sprint(size, " members"), func(t *testing.T) {
			t.Parallel()
			r := lossyFixture(t, size, steady...)
			leader := r.leader(t)
			term := r.term(t, leader)
			l := startLoad(t, 6, r.Endpoints()...)
			l.await(t, 20)
			for i := range size/2 + 1 {
				inject(t, r.disks[(leader+i)%size], disks.Fault{Op: "sync", Path: "*.wal", Stall: true})
			}
			healthy := newClient(t, r.Members[(leader+size-1)%size].ClientURL)
			for range 3 { // in all, longer than a leader may stop applying entries
				if _, err := healthy.Put(harness.WithTimeout(t, 5*time.Second), loadPrefix+"nobody", "0"); err == nil {
					t.Error("a write was acknowledged without a quorum")
				}
			}
			if now := r.term(t, leader); now != term {
				t.Errorf("the leadership has changed: the term is %d, before it was %d", now, term)
			}
			for i := range size/2 + 1 {
				clearFaults(t, r.disks[(leader+i)%size])
			}
			l.await(t, 20)
			if err := r.conclude(t, l); err != nil {
				t.Error(err)
			}
		})
	}
}

// term returns the Raft term that a member knows.
func (r fixture[D]) term(t testing.TB, i int) uint64 {
	t.Helper()
	status, err := newClient(t, r.Members[i].ClientURL).Status(harness.WithTimeout(t, time.Minute), r.Members[i].ClientURL)
	if err != nil {
		t.Fatal(err)
	}
	return status.RaftTerm
}

// metric returns the value of a metric without labels.
func (r fixture[D]) metric(t testing.TB, i int, name string) float64 {
	t.Helper()
	resp, err := http.Get(r.Members[i].ClientURL + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if value, ok := strings.CutPrefix(strings.TrimSpace(line), name+" "); ok {
			n, err := strconv.ParseFloat(value, 64)
			if err != nil {
				t.Fatal(err)
			}
			return n
		}
	}
	t.Fatalf("the member has no metric %s", name)
	return 0
}
