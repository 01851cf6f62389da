package damage_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/storage/damage"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

const self = 0xa1

// member creates the data of a member: a log with the entries 2 to 5, and a store that has
// applied the entries up to applied. owner is the first member in the store.
func member(t *testing.T, applied uint64, owner uint64) datadir.Layout {
	t.Helper()
	l := datadir.Layout{Data: t.TempDir()}
	fs := disk.OS()
	if _, err := snap.Open(fs, l.Snap()); err != nil {
		t.Fatal(err)
	}
	makeStore(t, l.Store(), applied, owner)
	if err := datadir.CreateLog(fs, l.Log(), datadir.Identity{Cluster: 0xc1, Member: self}, datadir.Beginning, wal.Defaults()); err != nil {
		t.Fatal(err)
	}
	log, _, err := wal.Defaults().Open(fs, l.Log())
	if err != nil {
		t.Fatal(err)
	}
	for index := uint64(2); index <= 5; index++ {
		e := &raftpb.Entry{Index: new(index), Term: new(uint64(1)), Type: raftpb.EntryNormal.Enum(), Data: []byte("what stands in the log")}
		if err := log.Save(nil, []*raftpb.Entry{e}, true); err != nil {
			t.Fatal(err)
		}
	}
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}
	return l
}

func makeStore(t *testing.T, path string, applied, owner uint64) {
	t.Helper()
	b, err := backend.OpenBolt(path)
	if err != nil {
		t.Fatal(err)
	}
	store, err := kvcore.Open(b, kvcore.Defaults())
	if err != nil {
		t.Fatal(err)
	}
	members := []*coordpb.Member{{Id: owner, Name: "a"}, {Id: 0xb0, Name: "b"}}
	if err := store.Bootstrap(1, 1, &raftpb.ConfState{Voters: []uint64{owner, 0xb0}, AutoLeave: new(false)}, members); err != nil {
		t.Fatal(err)
	}
	for index := uint64(2); index <= applied; index++ {
		store.Apply(index, 1, []proto.Message{&pb.PutRequest{Key: []byte("k"), Value: []byte("v")}})
	}
	if applied == 4 { // the last entry raises an alarm
		raise := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_CORRUPT, MemberID: owner}
		store.Apply(5, 1, []proto.Message{raise})
	}
	if _, err := store.Flush(); err != nil {
		t.Fatal(err)
	}
	if err := store.Close(); err != nil {
		t.Fatal(err)
	}
}

// at changes bytes of a file.
func at(t *testing.T, path string, offset int64, b ...byte) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt(b, offset); err != nil {
		t.Fatal(err)
	}
}

func remove(t *testing.T, path string) {
	t.Helper()
	if err := os.RemoveAll(path); err != nil {
		t.Fatal(err)
	}
}

// segment returns the path of the log's only file. The entries 2 to 5 are frames of 72 bytes, from
// offset 4096 on.
func segment(t *testing.T, l datadir.Layout) string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(l.Log(), "*.wal"))
	if err != nil || len(names) != 1 {
		t.Fatalf("segments %q, %v", names, err)
	}
	return names[0]
}

func TestExamine(t *testing.T) {
	void := func(t *testing.T, l datadir.Layout, r *datadir.Rebuild) {
		t.Helper()
		if err := l.SaveRebuild(disk.OS(), r); err != nil {
			t.Fatal(err)
		}
	}
	whole := map[[2]uint64]datadir.Layout{} // creating a segment is slow, copying it is fast
	for _, of := range [][2]uint64{{3, self}, {4, self}, {5, self}, {3, 0xee}} {
		whole[of] = member(t, of[0], of[1])
	}
	for name, c := range map[string]struct {
		applied, owner uint64
		damage         func(t *testing.T, l datadir.Layout)
		want           damage.Diagnosis
		says           string // in Err
	}{
		"whole":               {3, self, func(*testing.T, datadir.Layout) {}, damage.Sound, ""},
		"a torn end":          {3, self, func(t *testing.T, l datadir.Layout) { at(t, segment(t, l), 4096+4*72, 1, 2, 3) }, damage.Sound, ""},
		"an alarm":            {4, self, func(*testing.T, datadir.Layout) {}, damage.Differs, ""},
		"no store":            {3, self, func(t *testing.T, l datadir.Layout) { remove(t, l.Store()) }, damage.StoreLost, "db: there is no store"},
		"a flip in the store": {3, self, func(t *testing.T, l datadir.Layout) { at(t, l.Store(), 5*4096, 0xff) }, damage.StoreLost, "offset 20480"},
		"a foreign store":     {3, 0xee, func(*testing.T, datadir.Layout) {}, damage.StoreLost, "no record of its own member a1"},
		"no log":              {3, self, func(t *testing.T, l datadir.Layout) { remove(t, l.Log()) }, damage.LogLost, "wal: there is no log"},
		"a flip in the log":   {3, self, func(t *testing.T, l datadir.Layout) { at(t, segment(t, l), 4096+72+30, 0xff) }, damage.LogLost, ".wal: offset 4168: frame 2: "},
		"a log cut short":     {5, self, func(t *testing.T, l datadir.Layout) { at(t, segment(t, l), 4096+3*72, make([]byte, 72)...) }, damage.LogLost, "it ends at entry 4, but the store has applied entry 5"},
		"a torn end and no store": {3, self, func(t *testing.T, l datadir.Layout) {
			at(t, segment(t, l), 4096+4*72, 1, 2, 3)
			remove(t, l.Store())
		}, damage.LogLost, "without the store nobody can tell"},
		"a torn end and a foreign store": {3, 0xee, func(t *testing.T, l datadir.Layout) {
			at(t, segment(t, l), 4096+4*72, 1, 2, 3)
		}, damage.LogLost, "without the store nobody can tell"},
		"an old store": {3, self, func(t *testing.T, l datadir.Layout) {
			log, _, err := wal.Defaults().Open(disk.OS(), l.Log())
			if err == nil {
				err = errors.Join(log.SaveSnapshot(wal.Position{Index: 9, Term: 1}), log.Close())
			}
			if err != nil {
				t.Fatal(err)
			}
		}, damage.StoreLost, "it ends at entry 3, but the log begins behind entry 9"},
		"a log that is void": {3, self, func(t *testing.T, l datadir.Layout) {
			void(t, l, &datadir.Rebuild{Lost: self, Replaced: true, LogVoid: true, Why: "it forgot"})
		}, damage.LogLost, "it must not be used any more: it forgot"},
		"another's log is void": {3, self, func(t *testing.T, l datadir.Layout) {
			void(t, l, &datadir.Rebuild{Lost: 0xee, Replaced: true, LogVoid: true})
		}, damage.Sound, ""},
		"no data": {3, self, func(t *testing.T, l datadir.Layout) { remove(t, l.Member()) }, damage.NoData, ""},
		"no data during a rebuild": {3, self, func(t *testing.T, l datadir.Layout) {
			remove(t, l.Log())
			remove(t, l.Snap())
			void(t, l, &datadir.Rebuild{Lost: self, Replaced: true, LogVoid: true})
		}, damage.LogLost, "there is no log"},
	} {
		t.Run(name, func(t *testing.T) {
			l := datadir.Layout{Data: t.TempDir()}
			if err := os.CopyFS(l.Data, os.DirFS(whole[[2]uint64{c.applied, c.owner}].Data)); err != nil {
				t.Fatal(err)
			}
			c.damage(t, l)
			r, err := damage.Examine(l)
			if err != nil {
				t.Fatal(err)
			}
			found := r.Err()
			if got := r.Diagnosis(); got != c.want || (found == nil) != (c.says == "") {
				t.Fatalf("verdict %d, %v, want %d\n%+v", got, found, c.want, r)
			}
			if c.says == "" {
				return
			}
			for _, text := range []string{c.says, damage.RebuildFlag} {
				if !errors.Is(found, damage.ErrDamaged) || !strings.Contains(found.Error(), text) {
					t.Errorf("error %v, want one that contains %q", found, text)
				}
			}
		})
	}
}

// TestExamineKnowsInstallations: if the log has restarted at a received snapshot, Examine
// treats that store as installed. A damaged delta in the same directory does not matter.
func TestExamineKnowsInstallations(t *testing.T) {
	l := member(t, 3, self)
	log, _, err := wal.Defaults().Open(disk.OS(), l.Log())
	if err == nil {
		err = errors.Join(log.SaveSnapshot(wal.Position{Index: 9, Term: 1}), log.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	received := filepath.Join(l.Snap(), "0000000000000001-0000000000000009.snap.db")
	if err := os.WriteFile(strings.TrimSuffix(received, ".snap.db")+".delta", []byte("damaged"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, lose := range []bool{false, true} {
		if lose {
			remove(t, l.Store())
		}
		makeStore(t, received, 3, self)
		if r, err := damage.Examine(l); err != nil || r.Diagnosis() != damage.Sound {
			t.Errorf("with a received store, old store removed %t: %+v, %v; want Sound", lose, r, err)
		}
		remove(t, received)
	}
}
