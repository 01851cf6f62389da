package peer_test

import (
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/kvcore"
)

// apply gives a store of storeOf one more entry, without a flush.
func apply(s *kvcore.Store, request proto.Message) *kvcore.Store {
	s.Apply(21, 5, []proto.Message{request})
	return s
}

// offer lets a member with the store sent offer its snapshot to r.
func offer(t *testing.T, sent *kvcore.Store, r *receiver) *transport {
	t.Helper()
	if _, err := sent.Flush(); err != nil {
		t.Fatal(err)
	}

	tr := newTransport(t, func(c *peer.Config) { c.Store = sent })
	tr.add(r)
	tr.connected()
	tr.Send([]*raftpb.Message{snapshotMessage(15)})
	return tr
}

// restartWith restarts the receiver with another store, and with the last entry that it reports as applied.
func (r *receiver) restartWith(store *kvcore.Store, applied uint64) {
	r.stop()
	r.store, r.applied = store, applied
	r.start()
}

// isRefused returns whether the transport reports a conflict, or else has sent its snapshot.
func (tr *transport) isRefused() bool {
	tr.t.Helper()
	eventually(tr.t, func() bool { return len(tr.conflicts)+len(tr.snapshots) > 0 })
	if len(tr.conflicts) > 0 {
		return <-tr.conflicts
	}

	if got := <-tr.snapshots; !got.ok {
		tr.t.Fatal("the snapshot has failed without a conflict")
	}
	return false
}

// The snapshot ends at entry 21, and has the revisions 2 to 4.
func TestSnapshotSparesAnotherHistory(t *testing.T) {
	for name, test := range map[string]struct {
		held      *kvcore.Store
		applied   uint64
		compacted int64
		isRefused bool
	}{
		"empty":                       {storeOf(t), 0, 0, false},
		"behind":                      {storeOf(t, "a", "b"), 20, 2, false},
		"other records":               {storeOf(t, "a", "x"), 20, 2, true},
		"more revisions":              {storeOf(t, "a", "b", "c", "x"), 20, 2, true},
		"other records, not flushed":  {apply(storeOf(t, "a"), &pb.PutRequest{Key: []byte("x")}), 20, 2, true},
		"at the compact revision":     {storeOf(t, "a", "x"), 20, 3, false},
		"below the compact revision":  {storeOf(t, "a", "x"), 20, 4, false},
		"applied beyond the snapshot": {storeOf(t, "a", "b", "c", "d"), 22, 2, false},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReceiver(t)
			r.restartWith(test.held, test.applied)
			tr := offer(t, apply(storeOf(t, "a", "b", "c"), &pb.CompactionRequest{Revision: test.compacted}), r)

			if got := tr.isRefused(); got != test.isRefused {
				t.Errorf("the snapshot is refused: %t", got)
			}
			if r.empty() != test.isRefused {
				t.Errorf("the member has received a snapshot: %t", !r.empty())
			}
		})
	}
}

func TestMemberWithoutRoomForADeltaIsComparedToo(t *testing.T) {
	for value, isRefused := range map[string]bool{"a": false, "x": true} {
		r := newReceiver(t)
		r.restartWith(storeOf(t, value), 19)
		sent := storeOf(t, "a", "b")
		refuseDelta(t, r, contentOf(t, sent, 2))

		if got := offer(t, sent, r).isRefused(); got != isRefused {
			t.Errorf("the snapshot for the value %q is refused: %t", value, got)
		}
		if !isRefused {
			r.read("0000000000000005-0000000000000014" + string(snap.Whole))
		}
	}
}

// smallDisk has room for the stores of these tests, but not for a further MiB of records.
type smallDisk struct{ disk.FS }

func (smallDisk) Space(string) disk.Space { return disk.Space{Free: 2 << 20, Total: 8 << 20} }

// refuseDelta lets r find that a large delta with this beginning does not fit on its disk.
func refuseDelta(t *testing.T, r *receiver, delta []byte) {
	t.Helper()
	file, err := r.dir.Receive()
	if err != nil {
		t.Fatal(err)
	}
	defer file.Abort()

	r.dir.FS, file.Offer = smallDisk{r.fs}, snap.Offer{Index: 30, Applied: 20}
	if _, err := file.Write(append(delta, make([]byte, 1<<20)...)); !errors.Is(err, snap.ErrNoRoomToMerge) {
		t.Fatalf("the delta fails with %v", err)
	}
}

func TestConflictEndsWithTheStore(t *testing.T) {
	t.Parallel()
	r := newReceiver(t)
	r.restartWith(storeOf(t, "x"), 19)
	tr := offer(t, storeOf(t, "a", "b"), r)
	if !tr.isRefused() {
		t.Fatal("the snapshot is not refused")
	}

	r.restartWith(storeOf(t, "a"), 19)
	if await(t, tr.conflicts) || await(t, tr.snapshots).ok {
		t.Fatal("want the end of the conflict, and a failure after which raft tries again")
	}

	tr.connected()
	tr.Send([]*raftpb.Message{snapshotMessage(15)})
	if tr.isRefused() {
		t.Error("the snapshot is refused for the new store")
	}
}

func TestNoSnapshotWithoutAnAnswer(t *testing.T) {
	t.Parallel()
	r := newReceiver(t)
	r.store.Close()

	if got := await(t, offer(t, storeOf(t, "a"), r).snapshots); got.ok || !r.empty() {
		t.Error("a member that does not tell its revision has got the snapshot")
	}
}
