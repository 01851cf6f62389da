package coordd

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/cluster/replica"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/restore"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
)

// host runs a machine in the background, and starts it again as the command does.
type host struct {
	t *testing.T
	Config
	stop func()

	mu     sync.Mutex
	server *Server // nil between two starts
}

func newHost(t *testing.T, name string) *host {
	h := &host{t: t, Config: machine(t, name), stop: func() {}}
	h.HeartbeatInterval, h.ElectionTimeout = 50*time.Millisecond, 500*time.Millisecond
	t.Cleanup(func() { h.stop() })
	return h
}

func (h *host) at(urls []string) { h.ListenPeerURLs, h.InitialAdvertisePeerURLs = urls, urls }

func (h *host) start() {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	h.stop = func() { cancel(); running.Wait() }
	cfg := h.Config
	running.Go(func() {
		for ctx.Err() == nil {
			s, err := Start(cfg, quiet)
			if err == nil {
				h.set(s)
				select {
				case <-s.Failed():
				case <-ctx.Done():
				}
				h.set(nil)
				s.Stop()
				err = s.Err()
			}
			if ctx.Err() == nil && !errors.Is(err, ErrRestart) {
				h.t.Errorf("%s ends: %v", cfg.Name, err)
				return
			}
		}
	})
}

func (h *host) set(s *Server) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.server = s
}

// until waits for a condition of the running server.
func (h *host) until(what string, holds func(*Server) bool) {
	h.t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		h.mu.Lock()
		done := h.server != nil && holds(h.server)
		h.mu.Unlock()
		if done {
			return
		}
	}
	h.t.Fatalf("%s: %s does not happen", h.Name, what)
}

func (h *host) awaitReason(part string) {
	h.t.Helper()
	h.until("a wait with «"+part+"»", func(s *Server) bool { return strings.Contains(s.Waits(), part) })
}

// awaitVote returns the ID with which the machine votes, once its record has its address.
func (h *host) awaitVote() (id uint64) {
	h.t.Helper()
	h.until("the vote", func(s *Server) bool {
		if s.replica == nil {
			return false
		}
		id = s.storage.MemberID
		local := member.ByID(s.storage.Store.Members(), id)
		return local != nil && !local.IsLearner && slices.Equal(local.PeerUrls, h.InitialAdvertisePeerURLs) && s.replica.Node.ReadIndex(h.t.Context()) == nil
	})
	return id
}

func (h *host) put(key string) {
	h.t.Helper()
	h.until("a write", func(s *Server) bool {
		if s.replica == nil || s.storage.Store.EpochDue() { // as for clients; the epoch dates a forced start
			return false
		}
		_, err := s.replica.Node.Propose(h.t.Context(), &pb.PutRequest{Key: []byte(key)})
		return err == nil
	})
}

// awaitKeys waits until the machine serves exactly these keys, of those that the tests write.
func (h *host) awaitKeys(want ...string) {
	h.t.Helper()
	h.until("a read of "+strings.Join(want, ", "), func(s *Server) bool {
		if s.replica == nil || s.replica.Node.ReadIndex(h.t.Context()) != nil {
			return false
		}
		found, err := s.storage.Store.Range(h.t.Context(), &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("z")})
		var keys []string
		for _, kv := range found.GetKvs() {
			keys = append(keys, string(kv.Key))
		}
		return err == nil && slices.Equal(keys, want)
	})
}

func (h *host) hasLog() bool {
	exists, err := wal.Exists(disk.OS(), h.layout().Log())
	return exists && err == nil
}

// clone returns a stopped machine at another address, with the name and a copy of the data of a stopped one.
func (h *host) clone() *host {
	c := newHost(h.t, h.Name)
	c.Join = h.Join
	if err := os.CopyFS(c.DataDir, os.DirFS(h.DataDir)); err != nil {
		h.t.Fatal(err)
	}
	return c
}

// restore gives a stopped machine the data of a store, without any flag about its cluster.
func (h *host) restore(store string) {
	h.DataDir = h.t.TempDir()
	local := []string{"http://localhost:2380"}
	flags := member.Config{Name: "default", InitialAdvertisePeerURLs: local, InitialCluster: "default=" + local[0]}
	if err := restore.Restore(restore.Config{Config: flags, DataDir: h.DataDir, Snapshot: store, SkipHashCheck: true}); err != nil {
		h.t.Fatal(err)
	}
}

// threeVoters returns stopped machines with --join that have voted together and hold the key fruit. They start with etcd's flags,
// which is quicker.
func threeVoters(t *testing.T) (a, b, c *host) {
	t.Parallel()
	all := []*host{newHost(t, "a"), newHost(t, "b"), newHost(t, "c")}
	var named, list []string
	for _, h := range all {
		named, list = append(named, h.Name+"="+h.ListenPeerURLs[0]), append(list, h.ListenPeerURLs[0])
	}
	for _, h := range all {
		h.InitialCluster = strings.Join(named, ",")
		h.start()
	}
	for _, h := range all {
		h.until("the start", isReady)
	}
	all[0].put("fruit")
	for _, h := range all {
		h.awaitKeys("fruit")
	}
	for _, h := range all {
		h.stop()
		h.InitialCluster, h.Join = "", list
	}
	return all[0], all[1], all[2]
}

func isReady(s *Server) bool {
	select {
	case <-s.Ready():
		return true
	default:
		return false
	}
}

func startHosts(hosts ...*host) {
	for _, h := range hosts {
		h.start()
	}
}

// TestMovedVoterShutsOutItsOldAddress starts a copy while the original is off, which looks like a move.
func TestMovedVoterShutsOutItsOldAddress(t *testing.T) {
	testenv.Long(t)
	a, b, c := threeVoters(t)
	startHosts(a, b, c)
	was := c.awaitVote()
	c.stop()
	moved := c.clone()
	moved.start()
	if is := moved.awaitVote(); is == was || member.MachineOf(is) != member.MachineOf(was) {
		t.Errorf("member %x votes as %x after its move, want another ID of the same machine", was, is)
	}
	moved.until("the deletion of the old log", func(s *Server) bool {
		logs, err := moved.layout().QuarantinedLogs(disk.OS())
		return err == nil && len(logs) == 0
	})
	c.start()
	c.until("the change to an observer and another machine", func(s *Server) bool {
		return s.storage.Observes() && member.MachineOf(s.storage.MemberID) != member.MachineOf(was)
	})
	b.stop()
	a.put("vegetable")
	moved.awaitKeys("fruit", "vegetable")
}

func TestCopyDoesNotVoteBesideItsOriginal(t *testing.T) {
	a, b, c := threeVoters(t)
	twin := c.clone()
	startHosts(a, b, c)
	original := c.awaitVote()
	twin.start()
	twin.awaitKeys("fruit")
	twin.until("the change to an observer", func(s *Server) bool {
		return s.storage.Observes() && member.MachineOf(s.storage.MemberID) != member.MachineOf(original)
	})
	if id := c.awaitVote(); id != original {
		t.Errorf("the original votes as %x, want %x", id, original)
	}
	if logs, err := twin.layout().QuarantinedLogs(disk.OS()); err != nil || len(logs) != 1 {
		t.Errorf("the copy has put %d logs aside, want its own: %v", len(logs), err)
	}
}

// TestVotersWithEachOthersAddresses has no majority at its old addresses, and two voters that know no address of each other.
func TestVotersWithEachOthersAddresses(t *testing.T) {
	testenv.Long(t)
	a, b, c := threeVoters(t)
	ofA, ofB := a.ListenPeerURLs, b.ListenPeerURLs
	a.at(ofB)
	b.at(ofA)
	c.at([]string{freeURL(t)})
	startHosts(a, b)
	a.awaitReason("not all voters are found: c (last at " + c.Join[2])
	b.awaitReason("--moved-to " + ofA[0])
	if !a.hasLog() || !b.hasLog() {
		t.Fatal("a voter that waits has given up its log")
	}
	c.start()
	for _, h := range []*host{a, b, c} {
		h.awaitVote()
		h.awaitKeys("fruit")
	}
}

// TestOperatorConfirmsAMove also checks that the old address is shut out, although the member keeps its ID.
func TestOperatorConfirmsAMove(t *testing.T) {
	testenv.Long(t)
	a, _, original := threeVoters(t)
	moved := original.clone()
	moved.MovedTo = freeURL(t) // left from another move
	startHosts(a, moved)
	moved.awaitReason("not all voters are found: b")
	moved.stop()
	moved.MovedTo = moved.ListenPeerURLs[0]
	moved.start()
	moved.awaitVote()
	moved.put("vegetable")
	a.awaitKeys("fruit", "vegetable")
	moved.stop()
	original.start()
	original.awaitReason("may be an old copy")
}

func TestMachinesThatRanAlone(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	unused, one, other := newHost(t, "unused"), newHost(t, "one"), newHost(t, "other")
	startHosts(unused, one, other)
	unused.until("the start", isReady)
	one.put("fruit")
	other.put("vegetable")
	for _, h := range []*host{unused, one, other} {
		h.stop()
		h.Join = slices.Concat(unused.ListenPeerURLs, one.ListenPeerURLs, other.ListenPeerURLs)
	}
	startHosts(unused, one)
	one.awaitReason(other.ListenPeerURLs[0] + " of --join may have another one")
	other.start()
	one.awaitReason("has the data of another cluster")
	other.awaitReason("has the data of another cluster")

	other.stop()
	other.DataDir = t.TempDir()
	other.start()
	for _, h := range []*host{unused, one, other} {
		h.awaitKeys("fruit")
		h.awaitVote()
	}
}

func TestForgottenJoinIsNamed(t *testing.T) {
	cfg := machine(t, "observer")
	if err := errors.Join(os.MkdirAll(cfg.layout().Member(), 0o700), cfg.layout().BecomeObserver(disk.OS(), datadir.Observer{Cluster: 1})); err != nil {
		t.Fatal(err)
	}
	s, err := Start(cfg, quiet)
	if err == nil {
		s.Stop()
	}
	if err == nil || !strings.Contains(err.Error(), "ran with --join") {
		t.Errorf("the start without --join: %v", err)
	}
}

func TestOnlyVoterNeedsItsListOnce(t *testing.T) {
	t.Parallel()
	voter, observer := newHost(t, "voter"), newHost(t, "observer")
	voter.start()
	voter.put("fruit")
	voter.stop()
	voter.Join = slices.Concat(voter.ListenPeerURLs, observer.ListenPeerURLs)
	observer.Join = voter.Join
	startHosts(voter, observer)
	observer.awaitKeys("fruit")
	observer.stop()
	voter.stop()
	voter.start()
	voter.awaitKeys("fruit")
}

func TestOnlyVoterThatHasMoved(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	original := newHost(t, "a")
	original.Join = original.ListenPeerURLs
	original.start()
	original.put("fruit")
	original.stop()
	moved := original.clone()
	original.start()
	original.awaitKeys("fruit")
	moved.start()
	moved.awaitReason("has the data of the same member")
	original.stop()
	moved.stop()
	moved.start()
	moved.awaitReason("start this machine once with --force-new-cluster")
	moved.stop()
	moved.ForceNewCluster = true
	moved.start()
	moved.awaitVote()

	original.Join = slices.Concat(moved.ListenPeerURLs, original.ListenPeerURLs)
	original.start()
	original.awaitReason("has the data of the same member")
}

func TestOtherClusterIsReported(t *testing.T) {
	a, b, c := threeVoters(t)
	stranger := newHost(t, "stranger")
	stranger.at(c.ListenPeerURLs)
	startHosts(a, b, stranger)
	reports := func(want int) func(*Server) bool {
		return func(s *Server) bool { return len(s.replica.OtherClusters()) == want }
	}
	isCurrent := func(s *Server) bool {
		answer, err := coordv1.NewFreshnessClient(dialClient(t, s.ClientURLs()[0])).Confirm(t.Context(), &coordv1.ConfirmRequest{})
		return err == nil && answer.GetCurrent()
	}
	a.put("herb")
	a.until("the report, and no proof", func(s *Server) bool { return reports(1)(s) && !isCurrent(s) })
	stranger.stop()
	a.until("the end of the report", reports(0))
	a.until("the proof", isCurrent)
}

// TestForgottenForceIsRefused starts a forced machine with the same flags after its cluster has grown, while the others are off.
func TestForgottenForceIsRefused(t *testing.T) {
	a, _, _ := threeVoters(t)
	a.ForceNewCluster = true
	a.start()
	a.until("another member", func(s *Server) bool {
		if s.replica == nil || !isReady(s) {
			return false
		}
		_, err := pb.NewClusterClient(dialClient(t, s.ClientURLs()[0])).MemberAdd(t.Context(), &pb.MemberAddRequest{PeerURLs: []string{"http://127.0.0.1:3"}, IsLearner: true})
		return err == nil
	})
	a.stop()
	if s, err := Start(a.Config, quiet); !errors.Is(err, ErrConfig) {
		if s != nil {
			s.Stop()
		}
		t.Fatalf("the second forced start returns %v", err)
	}
	for _, a.ForceNewCluster = range []bool{false, true} {
		a.start()
		a.awaitKeys("fruit")
		a.stop()
	}
}

// TestOldVotersFollowAForcedMachine starts a majority of the old cluster beside the forced one. It must not serve in between.
func TestOldVotersFollowAForcedMachine(t *testing.T) {
	testenv.Long(t)
	a, b, c := threeVoters(t)
	c.ForceNewCluster = true
	c.start()
	c.put("herb")
	a.ElectionTimeout, b.ElectionTimeout = 3*time.Second, 3*time.Second // they reach c before their election, also on a busy machine
	startHosts(a, b)
	a.put("vegetable")
	c.awaitKeys("fruit", "herb", "vegetable")
}

// TestMajorityDoesNotGiveWayToAForcedMachine forces a machine that cannot reach the others, which go on writing. They do not follow
// it when they restart and have no leader. It yields to them instead.
func TestMajorityDoesNotGiveWayToAForcedMachine(t *testing.T) {
	testenv.Long(t)
	a, b, c := threeVoters(t)
	c.ForceNewCluster = true
	c.start()
	c.put("herb")
	c.stop()
	writeAndStop(a, b)
	c.ForceNewCluster, c.Join = false, slices.Concat(a.ListenPeerURLs, c.ListenPeerURLs) // one listed voter is proof enough
	c.start()
	c.awaitKeys("fruit", "herb")
	a.start()
	a.until("the report", func(s *Server) bool { return s.replica != nil && len(s.replica.OtherClusters()) > 0 })
	b.start()
	a.awaitKeys("fruit", "vegetable")
	c.awaitReason("still serves")
}

func writeAndStop(a, b *host) {
	startHosts(a, b)
	a.put("vegetable")
	for _, h := range []*host{a, b} {
		h.awaitKeys("fruit", "vegetable")
	}
	a.stop()
	b.stop()
}

// TestRestoredMachineYieldsToTheMajority restores a machine that reaches nobody at its start, so that it serves. The others go on
// writing.
func TestRestoredMachineYieldsToTheMajority(t *testing.T) {
	testenv.Long(t)
	a, b, c := threeVoters(t)
	c.restore(c.layout().Store())
	c.start()
	c.put("herb")
	c.stop()
	writeAndStop(a, b)
	c.start()
	c.awaitKeys("fruit", "herb")
	startHosts(a, b)
	c.awaitReason("still serves")
	for _, h := range []*host{a, b, c} {
		h.stop()
	}
	c.start()
	c.awaitReason("still serves")

	a.DataDir, b.DataDir = t.TempDir(), t.TempDir()
	startHosts(a, b)
	a.awaitKeys("fruit", "herb")
}

// TestListedObserverKeepsItsCluster has a cluster that serves at two of three listed addresses only if its observer counts. The
// restored machine yields to it, and the observer does not follow that machine while its own voter is off.
func TestListedObserverKeepsItsCluster(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	voter, observer, restored := newHost(t, "voter"), newHost(t, "observer"), newHost(t, "restored")
	voter.Join = voter.ListenPeerURLs
	voter.start()
	voter.put("fruit")
	voter.stop()
	restored.restore(voter.clone().layout().Store())
	observer.Join = slices.Concat(voter.ListenPeerURLs, observer.ListenPeerURLs, restored.ListenPeerURLs)
	restored.Join = observer.Join
	restored.start()
	restored.put("herb")
	restored.stop()
	startHosts(voter, observer)
	voter.put("vegetable")
	observer.awaitKeys("fruit", "vegetable")
	voter.stop()
	observer.stop()

	startHosts(restored, observer)
	observer.until("the report", func(s *Server) bool { return s.replica != nil && len(s.replica.OtherClusters()) > 0 })
	time.Sleep(5 * replica.AnnounceEvery * observer.ElectionTimeout) // the rounds after which it would follow
	voter.start()
	restored.awaitReason("still serves")
	observer.awaitKeys("fruit", "vegetable")
}

// TestOldVotersWaitBesideARestore restores a machine while the others are off. They must not overthrow it when they return.
func TestOldVotersWaitBesideARestore(t *testing.T) {
	testenv.Long(t)
	a, b, c := threeVoters(t)
	c.restore(c.layout().Store())
	c.start()
	c.put("herb")
	for _, h := range []*host{a, b} {
		h.start()
		h.awaitReason("restored while this one was down")
	}
	c.awaitKeys("fruit", "herb")
	c.stop()
	a.stop()
	a.start()
	a.awaitReason("restored while this one was down")

	c.DataDir = t.TempDir()
	c.start()
	for _, h := range []*host{a, b, c} {
		h.awaitKeys("fruit")
	}
}

// TestNewMachineExpectsTheListedOnes joins a forced machine before the third listed one does.
func TestNewMachineExpectsTheListedOnes(t *testing.T) {
	a, b, _ := threeVoters(t)
	a.ForceNewCluster, b.DataDir = true, t.TempDir()
	b.ElectionTimeout = 3 * time.Second // it expects the third one for longer than the test takes
	a.start()
	a.put("herb")
	b.start()
	var why string
	b.until("the first check", func(s *Server) bool {
		if s.replica == nil || !isReady(s) {
			return false
		}
		why = s.replica.AwaitsVote()
		return !strings.Contains(why, "has not checked yet")
	})
	if !strings.Contains(why, "cannot lose another one") {
		t.Errorf("beside the only voter, the new machine waits for %q", why)
	}
}

// TestPlanFindsTheNewestObserver loses the majority. What is left is a voter that is behind, and an observer that is in no list and
// has restarted. Both must name the observer.
func TestPlanFindsTheNewestObserver(t *testing.T) {
	testenv.Long(t)
	a, b, c := threeVoters(t)
	observer := newHost(t, "observer")
	observer.Join = a.Join
	startHosts(b, c, observer)
	b.put("vegetable")
	observer.awaitKeys("fruit", "vegetable")
	for _, h := range []*host{b, c, observer} {
		h.stop()
	}
	startHosts(a, observer)
	for _, h := range []*host{a, observer} {
		h.until("a plan that names the observer", func(s *Server) bool {
			if s.replica == nil {
				return false
			}
			plan, err := coordv1.NewVotersClient(dialClient(t, s.ClientURLs()[0])).Plan(t.Context(), &coordv1.PlanRequest{})
			return err == nil && strings.Contains(strings.Join(plan.GetRecovery(), "\n"), "Newest data: observer")
		})
	}
}

// TestObserverFollowsARestore restores one machine without any flag about its cluster, twice: both get the same IDs.
func TestObserverFollowsARestore(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	voter, observer := newHost(t, "voter"), newHost(t, "observer")
	voter.Join, observer.Join = voter.ListenPeerURLs, voter.ListenPeerURLs
	voter.start()
	voter.put("fruit")
	voter.until("the pause", func(s *Server) bool {
		_, err := s.replica.Node.Propose(t.Context(), &coordv1.KeepRequest{Paused: new(true)})
		return err == nil
	})
	voter.stop()
	backup := voter.clone().layout().Store()
	voter.Join = slices.Concat(voter.ListenPeerURLs, observer.ListenPeerURLs)
	startHosts(voter, observer)
	for restores := 1; restores <= 2; restores++ {
		voter.put("vegetable")
		observer.awaitKeys("fruit", "vegetable")
		voter.stop()
		voter.restore(backup)
		voter.start()
		observer.awaitKeys("fruit")
		if kept, err := filepath.Glob(filepath.Join(observer.DataDir, "aside-*", "db")); len(kept) != restores {
			t.Errorf("after %d restores, the observer has kept the copies %v: %v", restores, kept, err)
		}
	}
}
