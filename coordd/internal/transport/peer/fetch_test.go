package peer_test

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/proto/coordpb"
)

// fetch gets bob's store, as the member id, into a new directory.
func fetch(t *testing.T, r *receiver, id, atLeast uint64) (*disk.Memory, *snap.Dir, wal.Position, error) {
	t.Helper()
	fs := disk.NewMemory()
	dir, err := snap.Open(fs, "/data/member/snap")
	if err != nil {
		t.Fatal(err)
	}
	self := peer.Self{Snaps: dir, ClusterID: cluster, MemberID: id, StuckAfter: time.Minute, Logger: slog.New(slog.DiscardHandler)}
	p, err := self.FetchSnapshot(t.Context(), &coordpb.Member{Id: bob, Name: "bob", PeerUrls: []string{"http://" + r.address}}, atLeast)
	return fs, dir, p, err
}

func TestFetchStore(t *testing.T) {
	r := newReceiver(t)
	r.stop()
	r.store = storeOf(t, strings.Repeat("a store", 100_000))
	r.start()
	content := contentOf(t, r.store, 0)
	fs, dir, p, err := fetch(t, r, alice, 20)
	if want := (wal.Position{Index: 20, Term: 5}); err != nil || p != want {
		t.Fatalf("FetchStore returns position %v, %v", p, err)
	}
	if err := dir.Install(p); err != nil {
		t.Fatal(err)
	}
	file, err := fs.Open(dir.Store())
	if err != nil {
		t.Fatal(err)
	}
	got := make([]byte, len(content))
	if _, err := file.ReadAt(got, 0); err != nil || !bytes.Equal(got, content) {
		t.Errorf("the fetched store differs from bob's store, %v", err)
	}
	if _, _, _, err := fetch(t, r, eve, 1); !errors.Is(err, peer.ErrRemoved) {
		t.Errorf("FetchStore for a removed member: %v, want ErrRemoved", err)
	}
	for name, c := range map[string]struct {
		self, atLeast uint64
		broken        bool
		want          string
	}{
		"a store older than the log":   {alice, 21, false, "entry 21 is needed"},
		"an unreadable store":          {alice, 1, true, "the disk cannot be read"},
		"a store for a removed member": {eve, 1, false, peer.ErrRemoved.Error()},
	} {
		r.breaks.Store(c.broken)
		fs, _, _, err := fetch(t, r, c.self, c.atLeast)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: FetchStore: %v", name, err)
		}
		if left, err := fs.List("/data/member/snap"); err != nil || len(left) > 0 {
			t.Errorf("%s: FetchStore leaves the files %q, %v", name, left, err)
		}
	}
}

func TestReplace(t *testing.T) {
	r := newReceiver(t)
	nowhere := &coordpb.Member{Id: alice, Name: "alice", PeerUrls: []string{"http://127.0.0.1:1"}}
	here := &coordpb.Member{Id: bob, Name: "bob", PeerUrls: []string{"http://" + r.address}}
	for _, c := range []struct {
		cluster, lost uint64
		asked         []*coordpb.Member
		want          error // nil: the member is replaced
	}{
		{cluster, 7, []*coordpb.Member{nowhere, here}, nil},
		{cluster, 9, []*coordpb.Member{here, nowhere}, peer.ErrNotNow},
		{cluster, 7, []*coordpb.Member{nowhere}, peer.ErrNotNow},
		{cluster, 7, nil, peer.ErrNoAnswer},
	} {
		request := &coordpb.MemberReplaceRequest{ClusterId: c.cluster, Id: c.lost, PeerUrls: []string{"http://a:1"}}
		answer, err := peer.Replace(t.Context(), nil, c.asked, request)
		if !errors.Is(err, c.want) || c.want == nil && answer.GetId() != 8 {
			t.Errorf("Replace with %+v: %v, %v", c, answer, err)
		}
	}
	for _, request := range []*coordpb.MemberReplaceRequest{{ClusterId: 1, Id: 7}, {ClusterId: cluster, Id: bob}} {
		if _, err := peer.Replace(t.Context(), nil, []*coordpb.Member{here}, request); err == nil || errors.Is(err, peer.ErrNotNow) {
			t.Errorf("Replace with %v: %v, want a final error", request, err)
		}
	}
}
