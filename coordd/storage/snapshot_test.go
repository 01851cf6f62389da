package storage

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/disk"
	"github.com/coordd/coordd/coordd/snap"
	"github.com/coordd/coordd/kvcore"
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
		sum := sha256.Sum256(c.sent)
		_, err = r.Write(c.sent)
		if err := errors.Join(err, r.Commit(snap.Position{Index: 7, Term: 2}, snap.Whole, sum[:])); err != nil {
			t.Fatal(err)
		}
		if err := s.CheckReceived(&raftpb.SnapshotMetadata{Index: new(uint64(7)), Term: new(uint64(2))}); !errors.Is(err, c.want) {
			t.Errorf("a %s store: %v, want %v", what, err, c.want)
		}
	}
}

// TestDamagedStoreIsNotSent checks that a member with a possibly damaged store does not send it to
// others.
func TestDamagedStoreIsNotSent(t *testing.T) {
	store, err := kvcore.Open(backend.NewMemory(), kvcore.Defaults())
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	s := &Storage{Store: store, MemberID: 7}
	for i, step := range []struct {
		member uint64
		action pb.AlarmRequest_AlarmAction
		want   error
	}{
		{8, pb.AlarmRequest_ACTIVATE, nil},
		{7, pb.AlarmRequest_ACTIVATE, ErrSuspect},
		{7, pb.AlarmRequest_DEACTIVATE, nil},
		{0, pb.AlarmRequest_ACTIVATE, ErrSuspect},
	} {
		alarm := &pb.AlarmRequest{Action: step.action, MemberID: step.member, Alarm: pb.AlarmType_CORRUPT}
		if r := store.Apply(uint64(i+1), 1, []proto.Message{alarm}); r[0].Err != nil {
			t.Fatal(r[0].Err)
		}
		snapshot, err := s.OpenSnapshot()
		if !errors.Is(err, step.want) {
			t.Errorf("OpenSnapshot after %v: %v, want %v", alarm, err, step.want)
		}
		if err == nil {
			snapshot.Close()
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
	if err := <-ended; !errors.Is(err, errOvertaken) {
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
