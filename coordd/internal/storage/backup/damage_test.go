package backup

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/e2e/testenv"
)

// small returns a backup with a base, logs and a delta. The newest state needs all files that have entries.
func small(t testing.TB) (*member, Dir) {
	m, d := newMember(t, 3), newDir()
	r := m.record(d)
	for i := range 4 {
		if m.put("k"); i == 2 {
			m.dropLog()
		}
		must.Succeed(r.end())
	}
	return m, d
}

func isEmpty(f file) bool { return f.kind == kindLog && f.from == f.to }

// TestEveryByteIsChecked changes each byte of each file, and cuts the file there.
func TestEveryByteIsChecked(t *testing.T) {
	testenv.Slow(t)
	m, d := small(t)
	for _, f := range filesOf(d) {
		sound := readFileOf(d, f)
		for i := range sound {
			flipped := slices.Clone(sound)
			flipped[i] ^= 1 << (i % 8)
			for _, data := range [][]byte{flipped, sound[:i]} {
				writeFileOf(d, f, data)
				if err := m.restored(d, PointInTime{}); !isEmpty(f) {
					wantRefusal(t, err, f.path()+" is damaged", "can be restored")
				}
				if _, problems, _ := d.Verify(openMemory); len(problems) != 1 || !strings.Contains(problems[0].Error(), f.path()) {
					t.Fatalf("with damage at byte %d of %s, Verify finds %v", i, f.path(), problems)
				}
			}
		}
		writeFileOf(d, f, sound)
	}
}

// TestMissingFile removes each file but the last one. The backup must say so, and a recorder must heal it.
func TestMissingFile(t *testing.T) {
	_, d := small(t)
	files := filesOf(d)
	for _, f := range slices.DeleteFunc(files[:len(files)-1], isEmpty) {
		m, d := small(t)
		must.Succeed(d.FS.Remove(f.path()))
		wantRefusal(t, m.restored(d, PointInTime{}), "missing", "can be restored")
		if _, problems, _ := d.Verify(openMemory); len(problems) != 1 {
			t.Errorf("without %s, Verify finds %v", f.path(), problems)
		}
		m.checkRanges(d)
		r := m.record(d)
		if r.files(1); r.baseDue() {
			r.base()
		}
		must.Succeed(m.restored(d, PointInTime{}))
	}
}

// TestTwoFirstBases starts two recorders on an empty directory. The one with the older base ends before its logs reach the
// other base. Nobody will write that part, so it is not missing.
func TestTwoFirstBases(t *testing.T) {
	m, d := newMember(t, 1), newDir()
	for _, recorder := range []*Recorder{must.Get(d.Record(quiet)), must.Get(d.Record(quiet))} {
		m.put("k")
		must.Get(m.start(recorder, nil))
	}
	m.record(d).files(1)
	checkSound(t, d)
	if ranges := m.checkRanges(d); ranges != 2 {
		t.Errorf("%d ranges, want one for each base", ranges)
	}
}

// TestLogsBeforeALaterBaseAreMissed removes all logs between two bases. The later one has an idle time.
func TestLogsBeforeALaterBaseAreMissed(t *testing.T) {
	m, d := newMember(t, 1), newDir()
	r := m.record(d)
	r.files(1)
	lost := must.Get(d.scan())[0].newest
	r.base()
	must.Succeed(r.writeEmptyLog(lost.millis+1, 0))
	must.Succeed(d.FS.Remove(lost.path()))
	if _, problems, _ := d.Verify(openMemory); len(problems) != 1 {
		t.Errorf("Verify finds %v, want the missing log", problems)
	}
}

// TestDamageIsAvoided checks that a restore uses an older base, and a recorder writes a damaged last log again.
func TestDamageIsAvoided(t *testing.T) {
	m, d := newMember(t, 2), newDir()
	r := m.record(d)
	r.files(2)
	r.base()
	r.files(2)
	m.put("k") // a random write could change the epoch, which begins a new series
	must.Succeed(r.end())
	s := must.Get(d.scan())[0]
	writeFileOf(d, s.bases[1], []byte("damaged"))
	writeFileOf(d, s.newest, []byte("damaged"))
	m.record(d).files(1)
	must.Succeed(m.restored(d, PointInTime{}))
	if _, done, _ := d.Restore(PointInTime{}, openMemory); len(done.Avoided) != 1 || !errors.Is(done.Avoided[0], ErrDamaged) {
		t.Errorf("Restore avoided %v, want the base", done.Avoided)
	}
}

// TestForeignFileIsRefused replaces a log with a sound one of the same name from another cluster, and with another log.
func TestForeignFileIsRefused(t *testing.T) {
	var dirs [2]Dir
	var m *member
	for i, key := range []string{"theirs", "ours"} {
		m, dirs[i] = newMember(t, 1), newDir()
		r := m.record(dirs[i])
		for range 2 {
			m.put(key)
			must.Succeed(r.end())
		}
	}
	d, logs := dirs[1], must.Get(dirs[1].scan())[0].steps
	for _, data := range [][]byte{readFileOf(dirs[0], logs[2]), readFileOf(d, logs[1])} {
		writeFileOf(d, logs[2], data)
		if err := m.restored(d, PointInTime{Revision: 4}); !errors.Is(err, ErrDamaged) {
			t.Errorf("Restore: %v, want ErrDamaged", err)
		}
		if ranges, problems, _ := d.Verify(openMemory); len(problems) != 1 || ranges[0].LastRevision != 3 {
			t.Errorf("Verify finds %v, and the ranges %v", problems, ranges)
		}
	}
}

func sealed(data []byte) []byte {
	sum := sha256.Sum256(data)
	return append(slices.Clone(data), sum[:]...)
}

// TestOtherEffectIsRefused changes a value in a log, and repairs the checksum.
func TestOtherEffectIsRefused(t *testing.T) {
	m, d := newMember(t, 1), newDir()
	r := m.record(d)
	m.put("right")
	must.Succeed(r.end())
	f := must.Get(d.scan())[0].newest
	data := readFileOf(d, f)
	writeFileOf(d, f, sealed(bytes.Replace(data[:len(data)-sha256.Size], []byte("right"), []byte("wrong"), 1)))
	if err := m.restored(d, PointInTime{}); !errors.Is(err, ErrDamaged) {
		t.Errorf("Restore: %v, want ErrDamaged", err)
	}
}

// FuzzFile reads any name, and any content with a correct checksum.
func FuzzFile(f *testing.F) {
	_, d := small(f)
	for _, one := range filesOf(d) {
		data := readFileOf(d, one)
		f.Add(one.path()[len(one.dir)+1:], data[:len(data)-sha256.Size])
	}
	f.Fuzz(func(t *testing.T, name string, data []byte) {
		one, ok := parseName(".", name)
		if !ok {
			return
		}
		d := Dir{FS: disk.NewVolatile()}
		writeFileOf(d, one, sealed(data))
		next := one.from + 1
		err := d.read(one, func(c content) error {
			if c.kind != kindLog {
				_, err := io.Copy(io.Discard, c.body)
				next = one.to + 1
				return err
			}
			return c.entries(0, func(e *raftpb.Entry) error {
				if e.GetIndex() != next {
					t.Errorf("got entry %d, want %d", e.GetIndex(), next)
				}
				next++
				return nil
			})
		})
		if err == nil && next != one.to+1 || err != nil && !errors.Is(err, ErrDamaged) {
			t.Errorf("read %s up to entry %d: %v", name, next-1, err)
		}
	})
}
