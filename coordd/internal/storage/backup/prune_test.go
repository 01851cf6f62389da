package backup

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/e2e/testenv"
)

// days returns a backup of four days, with a base each day, a gap, and logs of two recorders.
func days(t *testing.T) (*member, Dir) {
	m, d := newMember(t, 4), newDir()
	r, other := m.record(d), m.record(d)
	for day := range 4 {
		m.now = m.now.Add(24 * time.Hour)
		r.files(2)
		must.Succeed(other.end())
		r.base()
		if m.put("k"); day == 2 {
			m.dropLog()
		}
		r.files(2)
		must.Succeed(other.end())
	}
	return m, d
}

const twoDays = 47 * time.Hour

func TestPrune(t *testing.T) {
	m, d := days(t)
	done := must.Get(d.Prune(m.now, twoDays))
	ranges, bases := must.Get(d.List()), must.Get(d.scan())[0].bases
	if age := m.now.Sub(ranges[0].FirstTime); age < twoDays || len(bases) != 3 || done.Deleted == 0 || done.Joined == 0 {
		t.Errorf("Prune did %+v, and left %d bases from %v ago", done, len(bases), age)
	}
	m.checkRanges(d)
	checkSound(t, d)
	if again := must.Get(d.Prune(m.now, twoDays)); again.Deleted+again.Joined > 0 {
		t.Errorf("the second Prune did %+v", again)
	}

	must.Get(d.Prune(m.now.Add(1000*time.Hour), time.Second))
	must.Succeed(m.restored(d, PointInTime{}))
	m.record(d).files(1)
	if all := must.Get(d.scan()); len(all) != 1 || len(all[0].bases) != 1 {
		t.Errorf("after Prune and a restart, the files are %v; want one base", filesOf(d))
	}
	must.Succeed(m.restored(d, PointInTime{}))
}

// TestPruneKeepsEachHistory lets a quiet cluster come back empty, long after its last write.
func TestPruneKeepsEachHistory(t *testing.T) {
	old, d := days(t)
	m := newMember(t, 5)
	m.now = old.now.Add(1000 * time.Hour)
	m.put("k")
	m.record(d).files(1)
	done := must.Get(d.Prune(m.now, time.Minute))
	all := must.Get(d.scan())
	if len(all) != 2 || len(all[0].bases) != 1 || len(done.Kept) != 1 || done.Kept[0] != all[0].dir {
		t.Fatalf("Prune did %+v and left %v, want one base of the old series, and its name", done, filesOf(d))
	}
	must.Succeed(old.restored(Dir{FS: d.FS, Path: all[0].dir}, PointInTime{}))
}

func TestPruneJoinsWithoutKeep(t *testing.T) {
	m, d := days(t)
	r := m.record(d)
	for range 10 {
		m.now = m.now.Add(time.Minute)
		must.Succeed(r.end())
		must.Succeed(r.noteIdle())
	}
	before := fmt.Sprint(must.Get(d.List()))
	done := must.Get(d.Prune(m.now.Add(1000*time.Hour), 0))
	idle := slices.DeleteFunc(filesOf(d), func(f file) bool { return !isEmpty(f) })
	if after := fmt.Sprint(must.Get(d.List())); after != before || done.Deleted > 0 || len(idle) > 2 {
		t.Errorf("Prune did %+v. It left %d idle logs, and of\n%s\n%s", done, len(idle), before, after)
	}
	checkSound(t, d)
}

// TestReadersWhilePruned prunes the directory just before each operation of a reader, in turn.
func TestReadersWhilePruned(t *testing.T) {
	for name, read := range map[string]func(*member, Dir){
		"verify":  func(_ *member, d Dir) { checkSound(t, d) },
		"restore": func(m *member, d Dir) { must.Succeed(m.restored(d, PointInTime{Time: m.now.Add(-twoDays)})) },
	} {
		for n, reached := 1, true; reached; n += 3 {
			m, d := days(t)
			reader := &thinnedFS{FS: d.FS, left: n, thin: func() { must.Get(d.Prune(m.now.Add(2*time.Hour), twoDays+2*time.Hour)) }}
			read(m, Dir{FS: reader, Path: d.Path})
			if reached = reader.left <= 0; !reached && n == 1 {
				t.Errorf("%s opens no file", name)
			}
		}
	}
}

// thinnedFS calls thin before it opens a file for the nth time.
type thinnedFS struct {
	disk.FS
	left int
	thin func()
}

func (f *thinnedFS) Open(name string) (disk.File, error) {
	if f.left--; f.left == 0 {
		f.thin()
	}
	return f.FS.Open(name)
}

func TestPruneDoesNotRelyOnDamagedFiles(t *testing.T) {
	m, d := days(t)
	before := must.Get(d.List())
	writeFileOf(d, must.Get(d.scan())[0].bases[2], []byte("damaged"))
	if done, err := d.Prune(m.now, twoDays); !errors.Is(err, ErrDamaged) || done.Deleted > 0 {
		t.Errorf("Prune did %+v and returned %v; want no deletion, and ErrDamaged", done, err)
	}
	must.Succeed(m.restored(d, PointInTime{Revision: before[0].FirstRevision}))
}

// cutPower makes the nth operation on the disk and all later ones fail. It reports whether run got that far, and then
// cuts the power.
func cutPower(d Dir, n int, run func()) (reached bool) {
	memory, left := d.FS.(*disk.Memory), n
	memory.SetFault(func(op disk.Op) error {
		if op.Kind != disk.Read && op.Kind != disk.Open && op.Kind != disk.Size && op.Kind != disk.Close {
			left--
		}
		if left < 0 {
			return errors.New("no power")
		}
		return nil
	})
	run()
	memory.Crash(uint64(n))
	return left < 0
}

func TestPruneSurvivesPowerCuts(t *testing.T) {
	testenv.Slow(t)
	for n, reached := 0, true; reached; n++ {
		m, d := days(t)
		reached = cutPower(d, n, func() { _, _ = d.Prune(m.now, twoDays) }) // it fails when the power does
		checkSound(t, d)
		for _, at := range []PointInTime{{Time: m.now.Add(-twoDays)}, {Time: m.now.Add(-time.Hour)}, {}} {
			must.Succeed(m.restored(d, at))
		}
		_, whole := days(t)
		must.Get(whole.Prune(m.now, twoDays))
		if must.Get(d.Prune(m.now, twoDays)); len(filesOf(d)) != len(filesOf(whole)) {
			t.Fatalf("after a power cut at operation %d, the next Prune leaves\n%v\nwant\n%v", n, filesOf(d), filesOf(whole))
		}
	}
}
