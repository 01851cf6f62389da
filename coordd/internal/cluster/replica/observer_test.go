package replica

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/storage"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

// TestMemberSnapshotNamesReasons checks that an observer's client learns why each member refuses.
func TestMemberSnapshotNamesReasons(t *testing.T) {
	store, err := kvcore.Open(backend.NewMemory(), kvcore.Defaults())
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	if err := store.Join([]*coordpb.Member{{Id: 8, Name: "near"}, {Id: 9, Name: "far"}}); err != nil {
		t.Fatal(err)
	}
	r := &Replica{Config: Config{Storage: &storage.Storage{Store: store}}, ctx: t.Context(), Transport: peer.New(peer.Config{})}
	defer r.Transport.Stop()
	r.Raft.RequestTimeout = time.Millisecond
	_, err = r.MemberSnapshot(t.Context(), 1)
	if text := fmt.Sprint(err); status.Code(err) != codes.Unavailable || !strings.Contains(text, "near: peer: unknown member 8; far: peer: unknown member 9") {
		t.Error(err)
	}
}
