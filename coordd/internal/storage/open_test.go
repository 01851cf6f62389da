package storage

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/internal/storage/damage"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

var quiet = slog.New(slog.DiscardHandler)

// oneOfThree returns the settings of one of three members. None of them listens.
func oneOfThree(t *testing.T) Config {
	own := []string{"http://127.0.0.1:4"}
	return Config{
		Dir: datadir.Layout{Data: t.TempDir()}, FS: disk.OS(), Logger: quiet, Name: "a", PeerURLs: own, ListenPeerURLs: own,
		InitialCluster: "a=" + own[0] + ",b=http://127.0.0.1:1,c=http://127.0.0.1:2",
	}
}

func firstSegment(t *testing.T, dir datadir.Layout) string {
	t.Helper()
	names, err := disk.OS().List(dir.Log())
	if err != nil || len(names) == 0 {
		t.Fatalf("segments %v, %v", names, err)
	}
	return dir.Log() + "/" + names[0]
}

func TestCheckJoin(t *testing.T) {
	a := &coordpb.Member{Name: "a", PeerUrls: []string{"http://a:1"}}
	b := &coordpb.Member{Name: "b", PeerUrls: []string{"http://b:1", "http://b:2"}}
	self := &coordpb.Member{Name: "self", PeerUrls: []string{"http://self:1"}}
	record := func(m *coordpb.Member, clientURLs ...string) *coordpb.Member {
		return &coordpb.Member{Id: uint64(m.Name[0]), PeerUrls: m.PeerUrls, ClientUrls: clientURLs}
	}
	backwards := &coordpb.Member{Id: 'b', PeerUrls: []string{"http://b:2", "http://b:1"}}
	for name, c := range map[string]struct {
		named, existing []*coordpb.Member
		want            string // "" for no error
	}{
		"all members match":              {[]*coordpb.Member{self, a}, []*coordpb.Member{record(a, "http://a:2"), record(self)}, ""},
		"URLs in another order":          {[]*coordpb.Member{self, b}, []*coordpb.Member{backwards, record(self)}, ""},
		"never added":                    {[]*coordpb.Member{self, a}, []*coordpb.Member{record(a)}, "member add self --peer-urls=http://self:1"},
		"ran before":                     {[]*coordpb.Member{self, a}, []*coordpb.Member{record(a), record(self, "http://self:2")}, "has run in this cluster before"},
		"a member is not listed":         {[]*coordpb.Member{self, a}, []*coordpb.Member{record(a), record(b), record(self)}, "member count is unequal"},
		"a listed member does not exist": {[]*coordpb.Member{self, a, b}, []*coordpb.Member{record(a), record(self)}, "member count is unequal"},
		"a member with other URLs":       {[]*coordpb.Member{self, a}, []*coordpb.Member{record(b), record(self)}, "unmatched member 62"},
		"a member with fewer URLs":       {[]*coordpb.Member{self, {Name: "b", PeerUrls: b.PeerUrls[:1]}}, []*coordpb.Member{record(b), record(self)}, "unmatched member 62"},
	} {
		err := checkJoin(self, c.named, c.existing)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
}

// TestUnfinishedStoreIsCreatedAgain stops a member after it has created its store but not its log. The
// next start must create both.
func TestUnfinishedStoreIsCreatedAgain(t *testing.T) {
	cfg := oneOfThree(t)
	for range 2 {
		s, err := Open(cfg)
		if err != nil {
			t.Fatal(err)
		}
		if got := len(s.Store.Members()); got != 3 {
			t.Errorf("%d members, want 3", got)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if err := disk.OS().Remove(firstSegment(t, cfg.Dir)); err != nil {
			t.Fatal(err)
		}
	}
}

// TestRestoredUsersAreNotDeleted checks that a restored store without its log is not mistaken
// for an unfinished one, even if it contains no keys and no entry was applied to it.
func TestRestoredUsersAreNotDeleted(t *testing.T) {
	cfg := oneOfThree(t)
	s, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	b, err := backend.OpenBolt(cfg.Dir.Store())
	if err != nil {
		t.Fatal(err)
	}
	batch := b.Begin(0, 0)
	batch.Put(backend.AuthUsers, []byte("alice"), []byte("\x0a\x05alice"))
	if err := errors.Join(b.Commit(batch), b.Close(), disk.OS().Remove(firstSegment(t, cfg.Dir))); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(cfg); err == nil || !strings.Contains(err.Error(), "no log") {
		t.Errorf("start with users but without a log: %v, want an error", err)
	}
}

// storeless returns one of three members, with an undamaged log but without its store.
func storeless(t *testing.T) Config {
	t.Helper()
	cfg := oneOfThree(t)
	s, err := Open(cfg)
	if err == nil {
		err = s.Close()
	}
	if err := errors.Join(err, os.Remove(cfg.Dir.Store())); err != nil {
		t.Fatal(err)
	}
	return cfg
}

// TestTornEndBesideDamagedStore kills a start at any point. The log has a torn end and the store is
// damaged. The log must never pass as sound, and no data may change.
func TestTornEndBesideDamagedStore(t *testing.T) {
	cfg := storeless(t)
	f, err := os.OpenFile(firstSegment(t, cfg.Dir), os.O_RDWR, 0)
	if err == nil {
		_, err = f.WriteAt([]byte("torn"), 4096)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if _, err := Open(cfg); !errors.Is(err, damage.ErrDamaged) || !strings.Contains(err.Error(), "nobody can tell") {
			t.Errorf("start with a torn log and without the store: %v, want ErrDamaged", err)
		}
		log, err := os.ReadFile(firstSegment(t, cfg.Dir))
		if err != nil || !bytes.HasPrefix(log[4096:], []byte("torn")) {
			t.Errorf("a failed start removed the torn end of the log (%v)", err)
		}
	}
	if under, err := cfg.Dir.InspectRebuild(); under != nil || err != nil {
		t.Errorf("a failed start began the rebuild %+v, %v", under, err)
	}
	if r, err := damage.Examine(cfg.Dir); err != nil || r.Diagnosis() != damage.LogLost {
		t.Errorf("Examine: %+v, %v; want the verdict LogLost", r, err)
	}
}

// TestRebuildWithoutOtherMembers checks that damaged data stay unchanged, and that the error
// names the remaining options.
func TestRebuildWithoutOtherMembers(t *testing.T) {
	cfg := storeless(t)
	if _, err := Open(cfg); !errors.Is(err, damage.ErrDamaged) || !strings.Contains(err.Error(), damage.RebuildFlag) {
		t.Errorf("start without the store: %v, want ErrDamaged", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if err := Rebuild(ctx, cfg); !errors.Is(err, ErrNoHealthyPeer) || !strings.Contains(err.Error(), "snapshot restore") {
		t.Errorf("Rebuild when no member answers: %v, want ErrNobody", err)
	}
}
