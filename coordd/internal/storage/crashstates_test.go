package storage

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/kvcore/kvtest"
	"github.com/coordd/coordd/proto/coordpb"
)

// A small member runs in a separate process under strace. It is created, appends to its log, starts
// new segments, flushes, compacts, defragments, and receives a whole store and a delta from a
// leader. From the trace, the test builds the disk states that a crash could leave at each moment,
// and opens each as coordd does. The member must have everything that it had acknowledged and
// nothing that it had not begun to save, and its store must equal that of a twin that never
// crashed. The member also feeds a continuous backup, which must restore what it had saved.
var (
	crashStates = flag.Int("crash-states", 2000, "how many crash states of real system calls to try")
	crashSeed   = flag.Uint64("crash-seed", 1, "seed of the workload, and of the changes that survive a crash")
)

const (
	crashEntries  = 150 // number of entries in the workload's log, from index 2 on
	crashWorkload = "COORDD_CRASH_WORKLOAD"
)

var (
	crashIdentity = datadir.Identity{Cluster: 1, Member: 1}
	crashMembers  = []*coordpb.Member{{Id: 1, Name: "one", PeerUrls: []string{"http://localhost:1"}}}
)

// crashLog is the content of a workload's log, which depends on the seed.
type crashLog struct {
	commands []proto.Message
	data     [][]byte
}

func newCrashLog(seed uint64) *crashLog {
	l := &crashLog{commands: make([]proto.Message, 2), data: make([][]byte, 2)}
	rng := rand.New(rand.NewPCG(seed, 7))
	g := &kvtest.Generator{Rand: rng, Model: kvtest.NewModel(), Term: 1}
	for i := range crashEntries {
		req := g.Command()
		g.Model.Apply(1, req)
		filler := make([]byte, rng.IntN(4)*rng.IntN(400))
		for j := range filler {
			filler[j] = byte(rng.IntN(256))
		}
		l.commands = append(l.commands, req)
		l.data = append(l.data, append(fmt.Appendf(nil, "%d:", i), filler...))
	}
	return l
}

// hardStateAt returns the hard state that is saved with an entry.
func hardStateAt(index uint64) *raftpb.HardState {
	term := termAt(index)
	return &raftpb.HardState{Term: &term, Vote: new(term), Commit: new(index - 1)}
}

func termAt(index uint64) uint64 { return 1 + index/20 }

// timeAt returns the time of an entry. Some have none, as those of an earlier release.
func timeAt(index uint64) int64 {
	if index%17 == 0 {
		return 0
	}
	return int64(index) * 1000
}

func (l *crashLog) apply(s *kvcore.Store, index uint64) {
	s.SetTime(timeAt(index))
	s.Apply(index, termAt(index), []proto.Message{l.commands[index]})
}

// logical returns a description of the state that is equal in members that have applied the same
// entries.
func logical(s *kvcore.Store) (string, error) {
	hash, err := s.HashKV(0)
	var out strings.Builder
	fmt.Fprintf(&out, "%+v\nmembers %v, removed %v\nconfiguration %v\nalarms %v\n", hash, s.Members(), s.Removed(2), s.ConfState(), s.Alarms())
	for _, id := range slices.Sorted(slices.Values(s.Leases().List())) {
		l, _ := s.Leases().Lookup(id)
		fmt.Fprintf(&out, "lease %+v %q\n", l, slices.Sorted(slices.Values(s.Leases().Keys(id))))
	}
	for revision := max(s.CompactRevision(), 1); revision <= s.Revision(); revision++ {
		millis, err := s.TimeOf(revision)
		fmt.Fprintf(&out, "revision %d at %d %v\n", revision, millis, err)
	}
	all, errKeys := s.Range(context.Background(), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, KeysOnly: true})
	for _, kv := range all.GetKvs() {
		changes, _, err := s.History(kv.Key, 0, crashEntries, 1<<20)
		for _, c := range changes {
			fmt.Fprintf(&out, "key %q: revision %d at %d by %q %t %v\n", kv.Key, c.KV.ModRevision, c.TimeMillis, c.User, c.Expired, err)
		}
	}
	users := s.Auth()
	fmt.Fprintf(&out, "auth %t %d\n", users.Enabled(), users.Revision())
	for _, name := range users.Users() {
		roles, _ := users.RolesOf(name)
		password, _ := users.PasswordHash(name)
		fmt.Fprintf(&out, "user %q %q %x\n", name, roles, password)
	}
	for _, name := range users.Roles() {
		permissions, _ := users.Permissions(name)
		fmt.Fprintf(&out, "role %q %v\n", name, permissions)
	}
	return out.String(), errors.Join(err, errKeys)
}

// bootstrapped returns a store with the first write of a member.
func bootstrapped(b backend.Backend) (*kvcore.Store, error) {
	s, err := kvcore.Open(b, kvcore.Defaults())
	if err != nil {
		return nil, err
	}
	first := datadir.Beginning
	return s, s.Bootstrap(first.Term, first.Index, &raftpb.ConfState{Voters: []uint64{1}, AutoLeave: new(false)}, crashMembers)
}

func openStore(path string) (*kvcore.Store, error) {
	b, err := backend.OpenBolt(path)
	if err != nil {
		return nil, err
	}
	return kvcore.Open(b, kvcore.Defaults())
}

// TestCrashWorkload runs the small member. TestCrashStates starts it in a separate process.
func TestCrashWorkload(t *testing.T) {
	dir := os.Getenv(crashWorkload)
	if dir == "" {
		return // not started by TestCrashStates
	}
	w := &workload{log: newCrashLog(*crashSeed), layout: datadir.Layout{Data: filepath.Join(dir, "data")}}
	if err := w.run(dir); err != nil {
		t.Fatal(err)
	}
}

type workload struct {
	log    *crashLog
	layout datadir.Layout
	marks  *os.File
	member *Storage
	leader *kvcore.Store
	saving crashBackup
	cutOff bool // the leader's messages do not reach the member
}

func (w *workload) mark(format string, args ...any) error {
	_, err := fmt.Fprintf(w.marks, format+"\n", args...)
	return err
}

func (w *workload) run(dir string) (err error) {
	if w.marks, err = os.OpenFile(filepath.Join(dir, "marks"), os.O_WRONLY, 0); err != nil {
		return err
	}
	b, err := backend.OpenBolt(filepath.Join(dir, "leader"))
	if err != nil {
		return err
	}
	if w.leader, err = bootstrapped(b); err != nil {
		return err
	}
	if err := w.create(); err != nil {
		return err
	}
	for index := uint64(2); index < uint64(len(w.log.commands)); index++ {
		if err := w.step(index); err != nil {
			return err
		}
	}
	return errors.Join(w.member.Close(), w.leader.Close())
}

// create does the same as Storage.bootstrap, but with small log segments.
func (w *workload) create() (err error) {
	s := &Storage{Config: Config{FS: disk.OS()}}
	w.member = s
	if err := s.FS.MkdirAll(w.layout.Member()); err != nil {
		return err
	}
	if s.Snaps, err = snap.Open(s.FS, w.layout.Snap()); err != nil {
		return err
	}
	b, err := backend.OpenBolt(s.Snaps.Store())
	if err != nil {
		return err
	}
	if s.Store, err = bootstrapped(b); err != nil {
		return err
	}
	if err := s.Store.Close(); err != nil {
		return err
	}
	first := datadir.Beginning
	s.Log, err = wal.Options{SegmentSize: 12 << 10}.Create(s.FS, w.layout.Log(), crashIdentity.Encode(), first,
		&raftpb.HardState{Term: &first.Term, Vote: new(uint64), Commit: &first.Index})
	if err != nil {
		return err
	}
	if s.Store, err = openStore(s.Snaps.Store()); err != nil {
		return err
	}
	return w.mark("done %d", first.Index)
}

// step performs the operations that belong to an index.
func (w *workload) step(index uint64) error {
	w.log.apply(w.leader, index)
	switch index {
	case 40, 90:
		w.cutOff = true
	case 60, 110:
		w.cutOff = false
		return w.catchUp(index, index == 110)
	}
	if w.cutOff {
		return nil
	}
	if err := w.mark("begun %d", index); err != nil {
		return err
	}
	entry := &raftpb.Entry{Index: &index, Term: new(termAt(index)), Data: w.log.data[index]}
	if err := w.member.Log.Save(hardStateAt(index), []*raftpb.Entry{entry}, true); err != nil {
		return err
	}
	if err := w.mark("done %d", index); err != nil {
		return err
	}
	w.log.apply(w.member.Store, index)
	w.member.Store.CompactStep(5)
	if err := w.backUp(index); err != nil {
		return err
	}
	if index == 75 {
		if err := w.member.Store.Defragment(context.Background(), func(int64, int64) {}); err != nil {
			return err
		}
	}
	if index%6 != 0 {
		return nil
	}
	durable, err := w.member.Store.Flush()
	if err != nil {
		return err
	}
	return w.member.Log.Release(durable - durable%5)
}

// catchUp sends the leader's store to the member, whole or as a delta.
func (w *workload) catchUp(index uint64, asDelta bool) error {
	if _, err := w.leader.Flush(); err != nil {
		return err
	}
	snapshot, err := w.leader.Snapshot()
	if err != nil {
		return err
	}
	defer snapshot.Close()
	writeTo, kind := snapshot.WriteTo, snap.Whole
	if asDelta {
		mine, err := w.member.Store.Snapshot()
		if err != nil {
			return err
		}
		delta, ok := snapshot.Delta(mine.Held())
		mine.Close()
		if ok { // with some seeds, the leader has compacted revisions that the member lacks
			writeTo, kind = delta.WriteTo, snap.Delta
		}
	}
	receiver, err := w.member.Snaps.Receive()
	if err != nil {
		return err
	}
	if _, err := writeTo(receiver); err != nil {
		return err
	}
	p := wal.Position{Index: index, Term: termAt(index)}
	if err := receiver.Commit(p, kind); err != nil {
		return err
	}
	if err := w.mark("begun %d", index); err != nil {
		return err
	}
	if err := w.member.Log.SaveSnapshot(p); err != nil {
		return err
	}
	if err := w.mark("done %d", index); err != nil {
		return err
	}
	return w.member.Install(&raftpb.SnapshotMetadata{Index: &p.Index, Term: &p.Term, ConfState: snapshot.ConfState})
}

// checker opens and checks the disk states that crashes leave.
type checker struct {
	log     *crashLog
	logical []string // of a twin, by index
}

func newChecker(t *testing.T) *checker {
	j := &checker{log: newCrashLog(*crashSeed), logical: make([]string, 2)}
	twin, err := bootstrapped(backend.NewMemory())
	if err != nil {
		t.Fatal(err)
	}
	defer twin.Close()
	for index := uint64(1); index < uint64(len(j.log.commands)); index++ {
		if index > 1 {
			j.log.apply(twin, index)
			j.logical = append(j.logical, "")
		}
		if j.logical[index], err = logical(twin); err != nil {
			t.Fatal(err)
		}
	}
	return j
}

// judge opens a data directory as coordd does. Before the crash, the member had acknowledged all
// entries up to done, and had begun to save those up to begun.
func (j *checker) judge(dir string, begun, done uint64) (err error) {
	s := &Storage{Config: Config{Dir: datadir.Layout{Data: dir}, FS: disk.OS(), Logger: quiet}}
	if s.Snaps, err = snap.Open(s.FS, s.Dir.Snap()); err != nil {
		return err
	}
	if exists, err := wal.Exists(s.FS, s.Dir.Log()); err != nil || !exists {
		if err == nil && done > 0 {
			return errors.New("the log is missing, but the member had acknowledged entries")
		}
		return errors.Join(err, s.checkNoStore())
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	if err := s.recover(); err != nil {
		return err
	}
	for round := range 2 {
		if err := j.replay(s); err != nil {
			return err
		}
		if err := j.compare(s, begun, done); err != nil {
			return fmt.Errorf("start %d: %w", round+1, err)
		}
		if round > 0 {
			break
		}
		if _, err := s.Store.Flush(); err != nil {
			return err
		}
		if err := errors.Join(s.Store.Close(), s.Log.Close()); err != nil {
			return err
		}
		s.Store, s.Log = nil, nil
		if err := s.recover(); err != nil {
			return fmt.Errorf("second start: %w", err)
		}
	}
	return nil
}

// replay applies the log entries that the store lacks.
func (j *checker) replay(s *Storage) error {
	applied, _ := s.Store.Applied()
	if applied < s.Recovered.Snapshot.Index {
		return fmt.Errorf("the store ends at entry %d, but the log begins after %v", applied, s.Recovered.Snapshot)
	}
	if last := s.Recovered.LastIndex(); last < applied {
		return fmt.Errorf("the log ends at entry %d, but the store has applied entry %d", last, applied)
	}
	entries, err := s.Log.Entries(s.Recovered.Snapshot.Index+1, s.Recovered.LastIndex()+1)
	if err != nil {
		return err
	}
	for _, e := range entries {
		index := e.GetIndex()
		if index >= uint64(len(j.log.data)) || !bytes.Equal(e.GetData(), j.log.data[index]) || e.GetTerm() != termAt(index) {
			return fmt.Errorf("the log has an entry %d that the member never saved", index)
		}
		if index > applied {
			j.log.apply(s.Store, index)
		}
	}
	return nil
}

func (j *checker) compare(s *Storage, begun, done uint64) error {
	index, term := s.Store.Applied()
	switch {
	case index < done:
		return fmt.Errorf("entry %d was acknowledged, but the store ends at entry %d", done, index)
	case index > max(begun, 1):
		return fmt.Errorf("the member had saved at most entry %d, but the store has entry %d", begun, index)
	case term != termAt(index):
		return fmt.Errorf("the last entry %d has the wrong term %d", index, term)
	}
	hard := s.Recovered.HardState
	// An installed position does not save a term.
	if got := hard.GetTerm(); got+1 < termAt(done) && done%20 != 0 || got > termAt(begun) || got > 1 && hard.GetVote() != got {
		return fmt.Errorf("wrong hard state %v after entry %d was acknowledged", hard, done)
	}
	got, err := logical(s.Store)
	if err != nil {
		return err
	}
	if got != j.logical[index] {
		return fmt.Errorf("at entry %d, the store has\n%s\nand its twin, which never crashed, has\n%s", index, got, j.logical[index])
	}
	return nil
}

// traceWorkload runs the workload under strace.
func traceWorkload(t *testing.T) (ops []sysop, root string) {
	t.Helper()
	testenv.Slow(t)
	dir := t.TempDir()
	marks := filepath.Join(dir, "marks")
	if err := os.WriteFile(marks, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(filepath.Join(dir, "data"), 0o700); err != nil {
		t.Fatal(err)
	}
	command := exec.Command(self, "-test.run=^TestCrashWorkload$", fmt.Sprintf("-crash-seed=%d", *crashSeed))
	command.Env = append(os.Environ(), crashWorkload+"="+dir, "GOMAXPROCS=1")
	root = filepath.Join(dir, "data")
	return traceSystemCalls(t, command, root, marks), root
}

// moment is the disk at one point of the trace, with one possible crash.
type moment struct {
	left        *frozen
	begun, done uint64
	saved       uint64 // last entry of the backup
	saving      bool   // the last system call concerns the backup
	what        string
}

// moments calls visit with the crash states of a trace, at least as many as wanted, until visit
// returns false. After each call, it tries no unsynced change, all of them, each one alone or
// missing, the last one torn, and random parts.
func moments(ops []sysop, root string, wanted int, visit func(m moment) bool) error {
	d := newCrashDisk(root)
	random := 3 + wanted/len(ops)
	var begun, done, saved uint64
	rng := rand.New(rand.NewPCG(*crashSeed, 9))
	for i, op := range ops {
		if err := d.do(op); err != nil {
			return fmt.Errorf("operation %d: %w", i, err)
		}
		if op.name == "mark" {
			n, err := fmt.Sscanf(op.path, "begun %d", &begun)
			if n == 0 {
				n, err = fmt.Sscanf(op.path, "done %d", &done)
			}
			if n == 0 {
				_, err = fmt.Sscanf(op.path, "saved %d", &saved)
			}
			if err != nil {
				return err
			}
		}
		saving := strings.HasPrefix(op.path, backupIn(root).Path) || strings.HasPrefix(op.path, "saved")
		say := func(f fate, kept string) bool {
			what := fmt.Sprintf("operation %d, %s %s: %s", i, op.name, op.path, kept)
			return visit(moment{d.nodes[0].crash(f), begun, done, saved, saving, what})
		}
		if !say(keepNone, "no unsynced change survives") {
			return nil
		}
		for _, c := range waysToCrash(d.outstanding(), random, rng) {
			if !say(c.fate, c.kept) {
				return nil
			}
		}
	}
	return nil
}

type wayToCrash struct {
	fate fate
	kept string
}

func waysToCrash(outstanding []int, random int, rng *rand.Rand) (ways []wayToCrash) {
	if len(outstanding) == 0 {
		return nil
	}
	last := outstanding[len(outstanding)-1]
	ways = append(ways, wayToCrash{keepAll, "all unsynced changes survive"})
	for range random {
		ways = append(ways, wayToCrash{keepTorn(last, rng), "the last unsynced change is torn"}, wayToCrash{keepSome(rng), "some unsynced changes survive"})
	}
	if len(outstanding) == 1 {
		return ways
	}
	rng.Shuffle(len(outstanding), func(i, j int) { outstanding[i], outstanding[j] = outstanding[j], outstanding[i] })
	for _, one := range outstanding[:min(len(outstanding), 8)] {
		ways = append(ways,
			wayToCrash{keepIf(func(n int) bool { return n != one }), fmt.Sprint("all unsynced changes survive but operation ", one-1)},
			wayToCrash{keepIf(func(n int) bool { return n == one }), fmt.Sprint("the only unsynced change that survives is operation ", one-1)})
	}
	return ways
}

// tryAll judges about as many random crash states as wanted, and stops after enough failures. It
// returns the failures.
func tryAll(t *testing.T, ops []sysop, root string, wanted int, enough int64) (failed []error) {
	t.Helper()
	chosen, total := 0, 0
	if err := moments(ops, root, wanted, func(moment) bool { total++; return true }); err != nil {
		t.Fatal(err)
	}
	j := newChecker(t)
	scratch := memoryDir(t)
	var mu sync.Mutex
	var violations atomic.Int64
	states := make(chan moment)
	var workers sync.WaitGroup
	for worker := range 2 {
		workers.Go(func() {
			dir := filepath.Join(scratch, fmt.Sprint(worker))
			for m := range states {
				err := errors.Join(m.left.writeTo(dir), j.judge(dir, m.begun, m.done), j.checkBackup(dir, m), os.RemoveAll(dir))
				if err != nil {
					violations.Add(1)
					mu.Lock()
					failed = append(failed, fmt.Errorf("%s, entry %d acknowledged: %w", m.what, m.done, err))
					mu.Unlock()
				}
			}
		})
	}
	chance := rand.New(rand.NewPCG(*crashSeed, uint64(wanted)))
	err := moments(ops, root, wanted, func(m moment) bool {
		if chance.IntN(total) < wanted {
			chosen++
			states <- m
		}
		return violations.Load() < enough
	})
	close(states)
	workers.Wait()
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%d operations, %d crash states, %d tried, %d violations", len(ops), total, chosen, len(failed))
	return failed
}

// memoryDir returns a directory on an in-memory file system if there is one: syncs in it need no
// real disk.
func memoryDir(t *testing.T) string {
	dir, err := os.MkdirTemp("/dev/shm", "coordd-crash-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func TestCrashStates(t *testing.T) {
	ops, root := traceWorkload(t)
	parts := []string{"db.partial", "db.defrag", "receive-1.tmp", ".snap.db", "0000000000000004.tmp", "Z.db", "Z.log"}
	if *crashSeed == 1 {
		parts = append(parts, ".delta", "Z.delta")
	}
	for _, part := range parts {
		if !slices.ContainsFunc(ops, func(op sysop) bool { return strings.HasSuffix(op.path, part) || strings.HasSuffix(op.to, part) }) {
			t.Errorf("the workload does not use a file %s", part)
		}
	}
	if !slices.ContainsFunc(ops, func(op sysop) bool { return op.name == "fallocate" }) {
		t.Error("the workload allocates no segment; TMPDIR needs a file system with fallocate")
	}
	failed := tryAll(t, ops, root, *crashStates, 10)
	for _, err := range failed {
		t.Error(err)
	}
	if len(failed) > 0 {
		t.Logf("to repeat: go test ./coordd/internal/storage -run TestCrashStates -crash-seed %d -crash-states %d", *crashSeed, *crashStates)
	}
}

// TestCrashStatesComplain removes one kind of sync from the trace at a time, as if the member did
// not call it. The checks must find that.
func TestCrashStatesComplain(t *testing.T) {
	testenv.Slow(t)
	ops, root := traceWorkload(t)
	for what, isLeftOut := range map[string]func(op sysop) bool{
		"no sync of the log's files":       func(op sysop) bool { return strings.HasSuffix(op.path, ".wal") },
		"no sync of the log's directory":   func(op sysop) bool { return strings.HasSuffix(op.path, "/wal") },
		"no sync of unfinished segments":   func(op sysop) bool { return strings.HasSuffix(op.path, "wal/0000000000000002.tmp") },
		"no sync of the store":             func(op sysop) bool { return strings.HasSuffix(op.path, "snap/db") },
		"no sync of the store's copy":      func(op sysop) bool { return strings.HasSuffix(op.path, "db.defrag") },
		"no sync of received stores":       func(op sysop) bool { return strings.Contains(op.path, "receive-") },
		"no sync of the backup's files":    func(op sysop) bool { return strings.HasSuffix(op.path, ".part") },
		"no sync of the backup's series":   func(op sysop) bool { return strings.HasPrefix(filepath.Base(op.path), "0001-") },
		"no sync of the store's directory": func(op sysop) bool { return strings.HasSuffix(op.path, "/snap") },
	} {
		t.Run(what, func(t *testing.T) {
			left := slices.DeleteFunc(slices.Clone(ops), func(op sysop) bool {
				return (op.name == "fdatasync" || op.name == "fsync") && isLeftOut(op)
			})
			if len(left) == len(ops) {
				t.Fatal("the trace has no such sync")
			}
			for _, wanted := range []int{1500, 10_000} { // some syncs matter in only a few states
				if failed := tryAll(t, left, root, wanted, 1); len(failed) > 0 {
					t.Log(failed[0])
					return
				}
			}
			t.Error("the checks find no violation although syncs are missing")
		})
	}
}
