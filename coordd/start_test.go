package coordd

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/storage"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
)

// TestForcedMemberKeepsItsLog checks that entries that the store has not applied yet are applied,
// except membership changes, which have no effect.
func TestForcedMemberKeepsItsLog(t *testing.T) {
	cfg := machine(t, "a")
	cfg.InitialCluster = "a=" + cfg.ListenPeerURLs[0] + ",b=http://127.0.0.1:1,c=http://127.0.0.1:2"
	s, err := storage.Open(cfg.forStorage(nil, quiet))
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	appendToLog(t, &cfg, raftpb.EntryNormal, &pb.PutRequest{Key: []byte("k"), Value: []byte("v")})
	appendToLog(t, &cfg, raftpb.EntryConfChange, &coordpb.MemberAddRequest{Member: &coordpb.Member{Id: 9, PeerUrls: []string{"http://127.0.0.1:3"}}})
	appendToLog(t, &cfg, raftpb.EntryNormal, &pb.PutRequest{Key: []byte("k"), Value: []byte("w")})

	cfg.ForceNewCluster = true
	if err := Rebuild(t.Context(), cfg, quiet); !errors.Is(err, ErrConfig) {
		t.Errorf("Rebuild with --force-new-cluster: %v, want ErrConfig", err)
	}
	server, err := Start(cfg, quiet)
	if err != nil {
		t.Fatal(err)
	}
	defer server.Stop()
	select {
	case <-server.Ready():
	case <-time.After(time.Minute):
		t.Fatal("the forced member is not ready after a minute")
	}
	store := server.storage.Store
	if epoch, err := store.Range(context.Background(), &pb.RangeRequest{Key: []byte(kvcore.EpochKey)}); err != nil || epoch.Count != 1 || store.EpochDue() {
		t.Errorf("epoch %v, %v, due %t; want a raised epoch", epoch, err, store.EpochDue())
	}
	members := store.Members()
	if len(members) != 1 || members[0].Id != server.storage.MemberID {
		t.Errorf("members %v, want only the forced member", members)
	}
	if voters := store.ConfState().GetVoters(); len(voters) != 1 {
		t.Errorf("voters %x, want only the forced member", voters)
	}
	got, err := store.Range(context.Background(), &pb.RangeRequest{Key: []byte("k")})
	if err != nil || len(got.Kvs) != 1 || string(got.Kvs[0].Value) != "w" {
		t.Errorf("read %v, %v; want the last value from the log", got, err)
	}
}

// appendToLog adds an entry to a member's log that it has not applied.
func appendToLog(t *testing.T, cfg *Config, kind raftpb.EntryType, req proto.Message) {
	t.Helper()
	log, recovered, err := wal.Defaults().Open(disk.OS(), cfg.layout().Log())
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	data, err := coordpb.AppendBatch(nil, 1, 1, []proto.Message{req})
	if err != nil {
		t.Fatal(err)
	}
	if add, ok := req.(*coordpb.MemberAddRequest); ok {
		change := &raftpb.ConfChange{Type: raftpb.ConfChangeAddNode.Enum(), NodeId: new(add.Member.Id), Context: data}
		if data, err = proto.Marshal(change); err != nil {
			t.Fatal(err)
		}
	}
	index := recovered.LastIndex() + 1
	entry := &raftpb.Entry{Type: kind.Enum(), Index: new(index), Term: new(uint64(2)), Data: data}
	hard := &raftpb.HardState{Term: new(uint64(2)), Vote: new(uint64(0)), Commit: new(uint64(1))}
	if err := log.Save(hard, []*raftpb.Entry{entry}, true); err != nil {
		t.Fatal(err)
	}
}

// TestRenamedMemberServes renames a member and checks that the cluster learns its new name.
func TestRenamedMemberServes(t *testing.T) {
	cfg := machine(t, "")
	for _, name := range []string{"localhost", "store-1"} {
		cfg.Name = name
		server, err := Start(cfg, quiet)
		if err != nil {
			t.Fatal(err)
		}
		select {
		case <-server.Ready():
		case <-server.Failed():
			t.Errorf("%s: %v", name, server.Err())
		}
		members := server.storage.Store.Members()
		server.Stop()
		if len(members) != 1 || members[0].Name != name {
			t.Errorf("members %v, want one with the name %s", members, name)
		}
	}
}

func TestStartNeedsTheKeysOfTokens(t *testing.T) {
	cfg := machine(t, "a")
	cfg.AuthToken = "jwt,sign-method=RS256,priv-key=" + cfg.DataDir + "/missing"
	if _, err := Start(cfg, quiet); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), "missing") {
		t.Errorf("Start: %v, want an error with the name of the missing file", err)
	}
}

// TestRetentionIsSetOnlyAtTheFounding starts a member with and without the setting of the unit, and then the other way.
func TestRetentionIsSetOnlyAtTheFounding(t *testing.T) {
	t.Parallel()
	for atFounding, want := range map[bool]time.Duration{true: 24 * time.Hour, false: 0} {
		cfg := machine(t, "a")
		for _, cfg.DefaultRetention = range []bool{atFounding, !atFounding} {
			s, err := Start(cfg, quiet)
			if err != nil {
				t.Fatal(err)
			}
			if got := s.storage.Store.Retention(); got != want {
				t.Errorf("founded with the setting: %t; started with it: %t; the retention is %v, want %v", atFounding, cfg.DefaultRetention, got, want)
			}
			s.Stop()
		}
	}
}
