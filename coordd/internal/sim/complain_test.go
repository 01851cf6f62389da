//go:build !race

package sim

import (
	"fmt"
	"strings"
	"testing"
	"testing/cryptotest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
)

// history returns a world in which one member has applied a put, a lease and the end of that lease.
func history(t *testing.T) (*world, *machine) {
	t.Helper()
	cryptotest.SetGlobalRandom(t, 1)
	w := newWorld(Options{Seed: 1})
	t.Cleanup(w.end)
	w.config.members, w.config.node.PreVote = 1, true
	w.oracle = newOracle(w)
	m := newMachine(w, 1)
	w.machines = append(w.machines, m)
	m.start()
	w.until(time.Second, func() bool { return m.node.Status().Applied > 1 })
	for _, req := range []proto.Message{
		&pb.PutRequest{Key: []byte("k00"), Value: []byte("c0.1")},
		&pb.PutRequest{Key: []byte("k00"), Value: []byte("c0.2")},
		&pb.LeaseGrantRequest{ID: 7, TTL: 1},
	} {
		begun, err := m.node.BeginPropose(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		m.settle()
		w.until(w.now+time.Second, func() bool { return len(begun) > 0 })
	}
	w.until(w.now+10*time.Second, func() bool { return w.oracle.ended[7].expired })
	if w.violation != "" || !w.oracle.ended[7].expired {
		t.Fatalf("violation %q, lease ended: %v", w.violation, w.oracle.ended)
	}
	return w, m
}

// Each check must report its violation.
func TestChecksComplain(t *testing.T) {
	put := func(key, value string) []proto.Message {
		return []proto.Message{&pb.PutRequest{Key: []byte(key), Value: []byte(value)}}
	}
	header := func(rev int64) *pb.ResponseHeader { return &pb.ResponseHeader{Revision: rev} }
	event := func(value string, rev int64) *mvccpb.Event {
		kv := &mvccpb.KeyValue{Key: []byte("k00"), Value: []byte(value), CreateRevision: 2, ModRevision: rev, Version: rev - 1}
		return &mvccpb.Event{Kv: kv}
	}
	for _, c := range []struct {
		name, want string
		plant      func(w *world, m *machine, c *client)
	}{
		{"another entry", "another entry", func(w *world, m *machine, _ *client) {
			w.oracle.compare(m, 3, applied{term: w.oracle.entries[1].term, digest: 1})
		}},
		{"another term", "another entry", func(w *world, m *machine, _ *client) {
			w.oracle.compare(m, 3, applied{term: 99, digest: w.oracle.entries[1].digest})
		}},
		{"another chain", "chain", func(w *world, m *machine, _ *client) {
			e := w.oracle.entries[1]
			e.chain++
			w.oracle.compare(m, 3, e)
		}},
		{"another result", "another result", func(w *world, m *machine, _ *client) {
			e := w.oracle.entries[1]
			e.results = []kvcore.Result{{Err: kvcore.ErrCompacted}}
			w.oracle.compare(m, 3, e)
		}},
		{"an entry left out", "nobody has applied", func(w *world, m *machine, _ *client) {
			w.oracle.applied(m, w.oracle.last()+2, 1, nil, nil)
		}},
		{"an observer ahead of the members", "before any member", func(w *world, m *machine, _ *client) {
			m.observing = &observing{}
			w.oracle.applied(m, w.oracle.last()+1, 1, nil, nil)
		}},
		{"a wrong result", "PutRequest", func(w *world, _ *machine, _ *client) {
			w.oracle.extend(1, put("k00", "x"), []kvcore.Result{{Response: &pb.PutResponse{Header: header(99)}}})
		}},
		{"another hash", "holds something else", func(w *world, m *machine, _ *client) {
			w.oracle.hashes[64] = kvcore.Hash{Hash: 1}
			w.oracle.compareHash(m, 64)
		}},
		{"written twice", "and again", func(w *world, _ *machine, _ *client) {
			w.oracle.tagged(&mvccpb.KeyValue{Value: []byte("c0.1"), ModRevision: 9})
		}},
		{"written though refused", "was told that it is not", func(w *world, _ *machine, _ *client) {
			w.oracle.refused["c0.9"] = true
			w.oracle.tagged(&mvccpb.KeyValue{Value: []byte("c0.9"), ModRevision: 9})
		}},
		{"acknowledged and not written", "is written at revision", func(_ *world, _ *machine, c *client) {
			c.settled("c0.9", kvcore.Result{Response: &pb.PutResponse{Header: header(9)}}, true)
		}},
		{"refused and written", "is not written", func(_ *world, _ *machine, c *client) {
			c.settled("c0.1", kvcore.Result{Err: raftnode.ErrNoLeader}, false)
		}},
		{"a stale answer", "acknowledged before it began", func(w *world, _ *machine, c *client) {
			w.acknowledged = 3
			c.check("range", kvcore.Result{Response: &pb.RangeResponse{Header: header(2)}}, 3)
		}},
		{"a wrong read", "and not", func(_ *world, _ *machine, c *client) {
			c.compareRange(&pb.RangeRequest{Key: []byte("k00")}, &pb.RangeResponse{Header: header(3)})
		}},
		{"two votes", "votes for both", func(_ *world, m *machine, _ *client) {
			for _, candidate := range []uint64{2, 3} {
				link{m}.Send([]*raftpb.Message{{Type: raftpb.MsgVoteResp.Enum(), From: &m.id, To: &candidate, Term: new(uint64(9))}})
			}
		}},
		{"two leaders", "both lead", func(w *world, m *machine, _ *client) {
			w.leaders[m.seen.Term] = leaderTerm{member: 2}
			m.seen.Leader = 2
			m.observe()
		}},
		{"a leader that leads its term again", "again after a restart", func(w *world, m *machine, _ *client) {
			w.leaders[m.seen.Term] = leaderTerm{m.id, m.process - 1}
			m.seen.Leader = 2
			m.observe()
		}},
		{"a term that goes back", "went back", func(_ *world, m *machine, _ *client) {
			m.seen.Term += 5
			m.observe()
		}},
		{"a member that stops", "stopped", func(_ *world, m *machine, _ *client) { m.end(errDisk) }},
		{"an event left out", "shows 1 events", func(w *world, m *machine, _ *client) {
			(&watcher{world: w, options: kvcore.WatchOptions{Key: []byte("k00")}, next: 2}).see(m, []*mvccpb.Event{event("c0.1", 2)}, 3)
		}},
		{"progress before events", "shows 0 events", func(w *world, m *machine, _ *client) {
			(&watcher{world: w, options: kvcore.WatchOptions{Key: []byte("k00")}, next: 2}).see(m, nil, 3)
		}},
		{"an event twice", "shows 2 events", func(w *world, m *machine, _ *client) {
			(&watcher{world: w, options: kvcore.WatchOptions{Key: []byte("k00")}, next: 3}).see(m, []*mvccpb.Event{event("c0.2", 3), event("c0.2", 3)}, 3)
		}},
		{"a watch that ends without a compaction", "compacted up to", func(w *world, _ *machine, _ *client) {
			(&watcher{world: w, next: 2}).lose(3)
		}},
		{"a lease that ends early", "too early", func(w *world, _ *machine, _ *client) {
			w.oracle.promise(8, 100, w.now)
			w.oracle.endLeases(&coordpb.LeaseExpireRequest{}, kvcore.Result{Response: &coordpb.LeaseExpireResponse{Expired: []int64{8}}})
		}},
		{"a lease renewed after its end", "it had ended", func(w *world, _ *machine, _ *client) {
			w.oracle.promise(7, 100, w.now)
		}},
		{"a lease wrongly reported as expired", "is no more, but it is", func(w *world, _ *machine, c *client) {
			c.renewed(9, 0, w.now)
		}},
		{"a lease that can not be renewed", "can not be renewed", func(w *world, m *machine, _ *client) {
			w.oracle.model.Leases[9] = 1
			delete(w.oracle.model.Members, m.id) // otherwise the check for missing members reports first
			m.crash()
			w.checkAlive()
		}},
		{"a leader without a quorum", "there are 0", func(_ *world, m *machine, _ *client) {
			m.id = 2 // the only voter is another member
			m.heard.ticks += 1000
			m.checkHeard()
		}},
		{"time that does not advance", "without time passing", func(w *world, _ *machine, _ *client) {
			var again func()
			again = func() { w.after(0, again) }
			again()
			w.until(w.now+time.Second, func() bool { return false })
		}},
		{"a store that is not the model", "at the end", func(w *world, m *machine, _ *client) {
			w.oracle.model.Now["k00"].Value = []byte("other")
			w.oracle.compareStore(m)
		}},
		{"a cluster that does not come back", "do not serve", func(w *world, m *machine, _ *client) {
			m.crash()
			w.checkAlive()
		}},
		{"a watcher that does not catch up", "have come to entry", func(w *world, _ *machine, _ *client) {
			w.watchers = append(w.watchers, &watcher{world: w, next: 1})
			w.checkEnd()
		}},
		{"a lease that never ends", "have not ended", func(w *world, _ *machine, _ *client) {
			w.oracle.model.Leases[9] = 1
			w.checkEnd()
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			w, m := history(t)
			catch[violated](func() { c.plant(w, m, &client{world: w, random: w.stream("planted")}) })
			if !strings.Contains(w.violation, c.want) {
				t.Errorf("violation %q, want one with %q", w.violation, c.want)
			}
		})
	}
}

// found runs seeds until one has a violation.
func found(t *testing.T, seeds uint64, spoil func(w *world)) (violation string) {
	t.Helper()
	for seed := range seeds {
		cryptotest.SetGlobalRandom(t, seed)
		w := newWorld(Options{Seed: seed, Length: 60 * time.Second})
		w.config.members = 3
		w.oracle = newOracle(w)
		spoil(w)
		catch[violated](w.play)
		w.end()
		if w.violation != "" {
			return fmt.Sprintf("seed %d: %s", seed, w.violation)
		}
	}
	return ""
}

// A complete run detects a fleet that gives up the votes of machines that answer.
func TestLostQuorumsAreFound(t *testing.T) {
	testenv.Slow(t)
	for seed := uint64(0); seed < 40*fleetEvery; seed += fleetEvery {
		cryptotest.SetGlobalRandom(t, seed)
		w := newWorld(Options{Seed: seed, Length: time.Minute})
		w.chooseFleet()
		w.fleet.rests, w.config.Kinds = true, fleetKinds[:1]
		c := w.newClient(-2, "planted")
		w.after(time.Second, func() {
			w.spawn(func(p *process) {
				for len(w.oracle.model.Members) > 2 {
					c.reconfigure(p, c.leader(), &pb.MemberRemoveRequest{ID: c.memberBut(0)})
				}
			})
		})
		catch[violated](w.play)
		w.end()
		if w.counts[quorumsLost] > 0 {
			t.Logf("seed %d: %s", seed, w.violation)
			return
		}
	}
	t.Error("no seed has lost its quorum, although only two machines voted")
}

// A complete run detects two members that restart with empty disks as if they were new.
func TestLostDisksAreFound(t *testing.T) {
	if v := found(t, 40, func(w *world) {
		w.after(20*time.Second, func() {
			for _, m := range w.machines[:2] {
				m.crash()
				m.disk = disk.NewMemory()
				m.start()
			}
		})
	}); v == "" {
		t.Error("no seed has a violation, although two of three members lost their disks")
	} else {
		t.Log(v)
	}
}
