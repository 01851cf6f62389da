package peer

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/coordd/internal/transport/grpcserver"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// The default times of a machine with --join.
const tick, electionTimeout = 100 * time.Millisecond, time.Second

// fed is an observer that follows the only member of a cluster, in this process.
type fed struct {
	member, observer *raftnode.Node
	observers        Observers
	above            *Source    // tells the source's distance from a member
	lost             chan error // gets why the observer has given up its source

	frozen         atomic.Bool
	sent, received atomic.Int64 // messages of the source
}

// tapped is the source's end of the stream.
type tapped struct {
	grpc.ServerStream
	*fed
}

func (s tapped) SendMsg(m any) error {
	if s.frozen.Load() {
		return nil
	}
	s.sent.Add(1)
	return s.ServerStream.SendMsg(m)
}

func (s tapped) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	s.received.Add(1)
	return err
}

// startNode starts member 1, or an observer of it.
func startNode(t *testing.T, id uint64, r release) (*raftnode.Node, *Source) {
	log := slog.New(slog.DiscardHandler)
	store, err := kvcore.Open(backend.NewMemory(), kvcore.Defaults())
	must.Succeed(err)
	t.Cleanup(func() { store.Close() })
	must.Succeed(store.Bootstrap(1, 1, &raftpb.ConfState{Voters: []uint64{1}}, []*coordpb.Member{{Id: 1}}))
	store.Apply(2, 1, nil)
	source := NewSource(SourceConfig{
		Self: Self{ClusterID: 7, MemberID: id, Store: store, Logger: log}, LeaderTimeout: electionTimeout,
		Observers: func(string) []*coordv1.Observer {
			applied, _ := store.Applied()
			return []*coordv1.Observer{{AppliedIndex: applied, KnowsMirroredLocks: true, KnowsMirroredElections: !r.isTooOld}}
		},
	})
	node, err := raftnode.Start(raftnode.Config{
		ID: id, Observer: id != 1, Tick: tick, ElectionTicks: int(electionTimeout / tick), RequestTimeout: time.Minute,
		CatchUpBytes: 1 << 20, CatchUpEntries: 1000, CompactLimit: 1000,
		Log: raftnode.NoLog{}, Recovered: &wal.Recovered{Snapshot: wal.Position{Index: 2, Term: 1}}, StateMachine: store,
		Transport: source, Now: time.Now, Logger: log, Fatal: func(err error) { t.Error(err) },
	})
	must.Succeed(err)
	t.Cleanup(node.Stop)
	return node, source
}

// startFed returns in the middle of a pause.
func startFed(t *testing.T) *fed { return startMixed(t, release{}, release{}) }

func startMixed(t *testing.T, ofMember, ofObserver release) *fed {
	member, own := startNode(t, 1, ofMember)
	observer, source := startNode(t, 9, ofObserver)
	f := &fed{member: member, observer: observer, above: own, lost: make(chan error, 1)}
	calls := grpcserver.New(grpcserver.Config{})
	coordpb.RegisterPeerServer(calls, &Server{
		Self: own.config.Self, PeerServer: ofMember, Removed: func(uint64) bool { return false },
		Node: member, Heartbeat: tick, Observers: &f.observers, Source: f.above,
	})
	conn := calls.InProcess(nil, func(server any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
		return handle(server, tapped{stream, f})
	})
	ctx := metadata.NewOutgoingContext(t.Context(), metadata.Pairs(clusterKey, "7", fromKey, "9", toKey, "0"))
	var running sync.WaitGroup
	running.Go(source.queue.write)
	running.Go(func() {
		f.lost <- (&upstream{Source: source, node: observer, client: coordpb.NewPeerClient(conn)}).runUntilSilent(ctx)
	})
	t.Cleanup(func() {
		source.queue.close()
		running.Wait()
	})
	time.Sleep(3*feedPause + 5*tick/2)
	return f
}

// read makes a read that gets no answer.
func (f *fed) read(ctx context.Context) { _ = f.observer.ReadIndex(ctx) }

func (f *fed) put(ctx context.Context, at *raftnode.Node) {
	_, err := at.Propose(ctx, &pb.PutRequest{Key: []byte("k")})
	must.Succeed(err)
}

// An observer without clients gets one heartbeat a second, and answers nothing else. It keeps its leader and stays current.
func TestIdleObserverCostsLittle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFed(t)
		f.put(t.Context(), f.observer)
		time.Sleep(feedPause / 2)
		const seconds, puts = 30, 20
		sent, received := f.sent.Load(), f.received.Load()
		for i := range seconds * time.Second / tick {
			if time.Sleep(tick); i < puts {
				f.put(t.Context(), f.member)
			}
			synctest.Wait()
			if got := f.observer.Status(); got.Leader != 1 || got.LeaderChanges != 1 || got.Applied != f.member.Status().Applied {
				t.Fatalf("after %d ticks the observer has %+v, and the member %+v", i, got, f.member.Status())
			}
		}
		if sent, received = f.sent.Load()-sent, f.received.Load()-received; sent != seconds+puts || received != seconds {
			t.Errorf("in %d s with %d puts, the source sent %d messages and received %d", seconds, puts, sent, received)
		}
		if got := f.observers.List(); len(got) != 1 || got[0].GetAppliedIndex() != f.member.Status().Applied {
			t.Errorf("the source knows the observers %v", got)
		}
	})
}

// A pause delays the move to another source only while no client waits.
func TestSilentSourceIsGivenUp(t *testing.T) {
	for name, c := range map[string]struct {
		reads  bool
		within time.Duration
	}{
		"idle":           {within: feedPause + electionTimeout},
		"a client reads": {reads: true, within: electionTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := startFed(t)
			if len(f.lost) > 0 {
				t.Fatalf("%s: the observer has left a source that works: %v", name, <-f.lost)
			}
			f.frozen.Store(true)
			began := time.Now()
			if c.reads {
				go f.read(t.Context())
			}
			if err := <-f.lost; !errors.Is(err, errSilent) || time.Since(began) > c.within {
				t.Errorf("%s: %v after %v, want %v within %v", name, err, time.Since(began), errSilent, c.within)
			}
		})
	}
}

// A request that takes long is no reason to leave a source that has a leader.
func TestRequestEndsThePause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFed(t)
		f.member.Retire() // it answers no read
		sent := f.sent.Load()
		go f.read(t.Context())
		if time.Sleep(3 * tick / 2); f.sent.Load() == sent {
			t.Error("the source sends no heartbeat after a request")
		}
		if time.Sleep(10 * electionTimeout); len(f.lost) > 0 {
			t.Errorf("the observer has left its source: %v", <-f.lost)
		}
	})
}

// Observers notice a circle by the distance, which grows with each heartbeat.
func TestDistantSourceDoesNotPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFed(t)
		f.above.beyond.Store(maxPausingDistance)
		time.Sleep(feedPause)
		sent := f.sent.Load()
		if time.Sleep(10 * tick); f.sent.Load()-sent != 10 {
			t.Errorf("the source sent %d heartbeats in 10 ticks", f.sent.Load()-sent)
		}
	})
}

// Whenever observers have connected, their source wakes up only a few times a second, and never later than it has announced.
func TestPausesEndTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const observers, apart = 100, feedPause / 101
		ends := make(chan time.Time, observers)
		for range observers {
			time.Sleep(apart)
			p, began := newPace(tick), time.Now()
			p.next(true)
			go func() {
				end := <-p.timer.C
				if took := end.Sub(began); took > feedPause || took < tellEvery {
					t.Errorf("a pause took %v", took)
				}
				ends <- end
			}()
		}
		wakeUps := map[int64]bool{}
		for range observers {
			wakeUps[(<-ends).UnixNano()] = true
		}
		if len(wakeUps) > 5 {
			t.Errorf("the source wakes up %d times for %d observers", len(wakeUps), observers)
		}
	})
}
