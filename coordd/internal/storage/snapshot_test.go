package storage

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/kvcore/backend"
)

// TestDamagedStoreOfLeaderIsNotTaken sends a store that was already damaged on the leader's disk.
// The checksum of the transfer cannot show that.
func TestDamagedStoreOfLeaderIsNotTaken(t *testing.T) {
	path := filepath.Join(t.TempDir(), "leader")
	b, err := backend.OpenBolt(path)
	if err != nil {
		t.Fatal(err)
	}
	batch := b.Begin(7, 2)
	batch.Put(backend.Key, []byte("k"), []byte("the value"))
	if err := errors.Join(b.Commit(batch), b.Close()); err != nil {
		t.Fatal(err)
	}
	sound, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for what, c := range map[string]struct {
		sent []byte
		want error
	}{
		"sound":   {sound, nil},
		"damaged": {bytes.ReplaceAll(sound, []byte("the value"), []byte("the Value")), backend.ErrDamaged},
	} {
		s := &Storage{Config: Config{FS: disk.OS()}}
		if s.Snaps, err = snap.Open(s.FS, t.TempDir()); err != nil {
			t.Fatal(err)
		}
		r, err := s.Snaps.Receive()
		if err != nil {
			t.Fatal(err)
		}
		_, err = r.Write(c.sent)
		if err := errors.Join(err, r.Commit(wal.Position{Index: 7, Term: 2}, snap.Whole)); err != nil {
			t.Fatal(err)
		}
		if err := s.CheckReceived(&raftpb.SnapshotMetadata{Index: new(uint64(7)), Term: new(uint64(2))}); !errors.Is(err, c.want) {
			t.Errorf("a %s store: %v, want %v", what, err, c.want)
		}
	}
}

// TestDefragmentationGivesWay checks that code that replaces the store's file first ends a running
// defragmentation, and that no new one can start.
func TestDefragmentationGivesWay(t *testing.T) {
	store, err := openStore(filepath.Join(t.TempDir(), "db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	store.Apply(1, 1, []proto.Message{&pb.PutRequest{Key: []byte("k"), Value: make([]byte, 1<<20)}, &pb.PutRequest{Key: []byte("l")}}) // more than one step
	if _, err := store.Flush(); err != nil {
		t.Fatal(err)
	}
	s := &Storage{Store: store}
	started, ended := make(chan struct{}), make(chan error)
	begin := sync.OnceFunc(func() {
		close(started)
		for s.defragmenter.overtaking.Load() == 0 {
			runtime.Gosched()
		}
	})
	go func() { ended <- s.Defragment(t.Context(), func(int64, int64) { begin() }) }()
	<-started
	resumed := make(chan func())
	go func() { resumed <- s.defragmenter.hold() }()
	if err := <-ended; !errors.Is(err, errStoreReplaced) {
		t.Errorf("the defragmentation ended with %v, want errOvertaken", err)
	}
	resume := <-resumed
	ignore := func(int64, int64) {}
	if err := s.Defragment(t.Context(), ignore); !errors.Is(err, backend.ErrBusy) {
		t.Errorf("defragment while the file is replaced: %v, want ErrBusy", err)
	}
	resume()
	if err := s.Defragment(t.Context(), ignore); err != nil {
		t.Errorf("defragment after the file was replaced: %v", err)
	}
}

// TestRequestedDefragmentationTakesOver: an operator who defragments a full store does not find it busy.
func TestRequestedDefragmentationTakesOver(t *testing.T) {
	store, err := openStore(filepath.Join(t.TempDir(), "db"))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	s := &Storage{Store: store}
	s.defragmenter.background.Store(true)
	s.defragmenter.Lock()
	go func() { // as one in the background does
		for s.defragmenter.overtaking.Load() == 0 && t.Context().Err() == nil {
			runtime.Gosched()
		}
		s.defragmenter.Unlock()
	}()
	if err := s.Defragment(t.Context(), func(int64, int64) {}); err != nil {
		t.Error(err)
	}
}
