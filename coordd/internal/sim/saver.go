package sim

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/coordd/coordd/coordd/internal/storage/backup"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordv1"
)

// saver keeps a continuous backup from one machine after another, on a disk that loses power. It only reads from the
// machines, so a run is the same without it.
type saver struct {
	world  *world
	random *rand.Rand
	disk   *disk.Memory
	dir    backup.Dir
	pace   time.Duration
	saved  *coordv1.Point // end of the last durable file
}

var (
	errSaverPower = errors.New("sim: the backup has no power")
	errSourceGone = errors.New("sim: the source of the backup is gone")
)

func newSaver(w *world) *saver {
	s := &saver{world: w, random: w.stream("saver"), disk: disk.NewMemory()}
	s.dir = backup.Dir{FS: s.disk, Path: "backup", Unique: s.random.Uint64}
	s.pace = between(s.random, 500*time.Millisecond, 10*time.Second)
	w.spawn(func(p *process) {
		for {
			p.sleep(between(s.random, 0, s.pace))
			if !w.healed && s.random.IntN(3) == 0 {
				cut := damage{err: errSaverPower, after: s.random.IntN(100), last: true, match: func(disk.Op) bool { return true }}
				s.disk.SetFault(cut.strike)
			}
			err := must.Catch(func() { s.follow(p) })
			excused := errors.Is(err, errSaverPower) || errors.Is(err, errSourceGone) || errors.Is(err, backup.ErrCannotContinue)
			w.require(err == nil || excused, "the backup fails: %v", err)
			s.disk.Crash(s.random.Uint64())
			if ranges, _ := s.dir.List(); s.saved != nil && (len(ranges) == 0 || furthest(ranges).LastRevision < s.saved.GetRevision()) {
				w.violate("the backup had saved revision %d, but has only %v", s.saved.GetRevision(), ranges)
			}
		}
	})
	return s
}

// furthest returns the range with the highest revision. It need not be listed last: that order follows clocks, which may be wrong.
func furthest(ranges []backup.Range) backup.Range {
	return slices.MaxFunc(ranges, func(a, b backup.Range) int {
		return cmp.Or(cmp.Compare(a.LastRevision, b.LastRevision), cmp.Compare(a.Series, b.Series))
	})
}

// follow records some files from a machine that has applied everything, as one has after a read index. It
// panics with failed.
func (s *saver) follow(p *process) {
	w := s.world
	current := slices.DeleteFunc(running(w.hosts()), func(m *machine) bool {
		index, _ := m.store.Applied()
		return index != w.oracle.last() || m.store.EpochDue()
	})
	if len(current) == 0 {
		return
	}
	m := oneOf(s.random, current...)
	process := m.process
	recorder := must.Get(s.dir.Record(w.config.node.Logger))
	feed := s.feed(p, m, recorder)
	must.Succeed(feed.Start(recorder.Request()))
	for range s.random.IntN(40) {
		if p.sleep(between(s.random, 0, s.pace)); m.process != process {
			return
		}
		switch s.random.IntN(20) {
		case 0:
			base := recorder.ForBase()
			must.Succeed(s.feed(p, m, base).Start(base.Request()))
		case 1, 2, 3, 4, 5:
			must.Succeed(feed.Continue())
		default:
			must.Succeed(feed.EndFile(func() (int64, error) { return 0, nil }))
		}
	}
}

func (s *saver) feed(p *process, m *machine, to *backup.Recorder) *backup.Feed {
	w, process, store, request := s.world, m.process, m.store.Store, to.Request()
	return &backup.Feed{
		Cluster: 1, Store: store, Entries: m.node.Entries,
		Snapshot: func() (kvcore.Snapshot, error) {
			for applied, _ := store.Applied(); m.process == process; p.sleep(100 * time.Millisecond) {
				if m.awaitFlush(p); m.process != process {
					break
				}
				snapshot, err := store.Snapshot()
				if err != nil || snapshot.Index >= applied {
					return snapshot, err
				}
				snapshot.Close()
			}
			return kvcore.Snapshot{}, errSourceGone
		},
		Send: func(r *coordv1.FollowResponse) error {
			if err := to.Add(r); err != nil || r.GetEnd() == nil {
				return err
			}
			w.counts["backups of "+r.GetKind().String()]++
			after, isBase := request.GetAfter(), r.GetKind() == coordv1.FileKind_FILE_KIND_BASE
			continues := after.GetRevision() >= max(store.CompactRevision(), 2) && after.GetEpochHash() == r.GetEnd().GetEpochHash()
			w.require(!isBase || request.GetOnlyBase() || !continues, "%d sends a base to a backup that it can continue after revision %d", m.id, after.GetRevision())
			if !request.GetOnlyBase() {
				s.saved = r.GetEnd()
			}
			return nil
		},
	}
}

// checkEnd waits until the backup has everything. It compares the newest state and some earlier ones with the model.
func (s *saver) checkEnd() {
	w := s.world
	s.pace = 100 * time.Millisecond
	w.expect(recoveryTime, "the backup lacks entries", func() bool { return s.saved.GetIndex() == w.oracle.last() })
	s.disk.SetFault(nil)
	ranges, problems, err := s.dir.Verify(backend.RestoreMemory)
	w.require(err == nil && len(problems) == 0, "the backup: %v", errors.Join(append(problems, err)...))
	newest := s.dir
	if ranges[len(ranges)-1].Series != ranges[0].Series { // no member could prove one history, so a person chooses
		newest = backup.Dir{FS: s.disk, Path: s.dir.Path + "/" + furthest(ranges).Series}
	}
	s.checkRevision(newest, 0)
	for range 2 {
		r := oneOf(s.random, ranges...)
		series := backup.Dir{FS: s.disk, Path: s.dir.Path + "/" + r.Series}
		s.checkRevision(series, r.FirstRevision+s.random.Int64N(r.LastRevision-r.FirstRevision+1))
	}
}

// checkRevision restores a revision, or with 0 the newest state, and compares it with the model.
func (s *saver) checkRevision(dir backup.Dir, rev int64) {
	store, _, err := dir.Restore(backup.PointInTime{Revision: rev}, backend.RestoreMemory)
	s.world.require(err == nil, "the backup: %v", err)
	defer store.Close()
	err = s.world.oracle.compareAt(store, rev)
	s.world.require(err == nil, "the backup at revision %d: %v", rev, err)
}
