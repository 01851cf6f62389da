package coordd

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/coordd/coordd/coordd/damage"
	"github.com/coordd/coordd/coordd/datadir"
	"github.com/coordd/coordd/coordd/disk"
	"github.com/coordd/coordd/coordd/hugepages"
	"github.com/coordd/coordd/coordd/member"
	"github.com/coordd/coordd/coordd/peer"
	"github.com/coordd/coordd/coordd/snap"
	"github.com/coordd/coordd/coordd/wal"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
)

// storage is a member's open data directory. Package datadir documents its layout.
type storage struct {
	fs           disk.FS
	lock         io.Closer
	snaps        *snap.Dir
	store        *kvcore.Store
	defragmenter defragmenter

	log                 *wal.Log
	recovered           *wal.Recovered
	clusterID, memberID uint64
	inMemory            bool // the copy of an observer without a data directory
}

// openStorage opens the data directory and creates it if it does not exist.
func openStorage(cfg *Config, peerTLS peer.ClientTLS) (opened *storage, err error) {
	s := &storage{fs: disk.OS()}
	defer func() {
		if err != nil {
			s.close() // err is the cause; an error from close would hide it
			opened, err = nil, cfg.adviseAccess(err)
		}
	}()
	if err := s.enter(cfg); err != nil {
		return nil, err
	}
	if s.snaps, err = snap.Open(s.fs, cfg.layout().Snap()); err != nil {
		return nil, err
	}
	exists, err := wal.Exists(s.fs, cfg.layout().Log())
	if err != nil {
		return nil, err
	}
	if err := s.checkRebuild(cfg); err != nil {
		return nil, err
	}
	if !exists {
		if err := s.bootstrap(cfg, peerTLS); err != nil {
			return nil, err
		}
	}
	if err := s.recover(cfg); err != nil {
		return nil, s.explain(cfg, err)
	}
	if exists && cfg.ForceNewCluster {
		return s, s.force(cfg, peerTLS)
	}
	return s, s.checkOwner(cfg, peerTLS)
}

// enter creates and locks the data directory. It refuses an etcd data directory and leaves it
// unchanged.
func (s *storage) enter(cfg *Config) error {
	if err := cfg.layout().RefuseEtcd(); err != nil {
		return err
	}
	interrupted := cfg.layout().Restoring().Member()
	if _, err := os.Stat(interrupted); err == nil {
		return fmt.Errorf("coordd: a restore into %s was interrupted: run it again, or remove %s to start without the backup", cfg.dataDir(), interrupted)
	}
	root := cfg.layout().Member()
	if err := s.fs.MkdirAll(root); err != nil {
		return fmt.Errorf("coordd: --data-dir %s: %w", cfg.dataDir(), err)
	}
	var err error
	if s.lock, err = s.fs.Lock(cfg.layout().Lock()); errors.Is(err, disk.ErrLocked) {
		return fmt.Errorf("coordd: another process uses the data directory %s; stop it, or give another --data-dir", cfg.dataDir())
	} else if err != nil {
		return fmt.Errorf("coordd: --data-dir %s: lock: %w", cfg.dataDir(), err)
	}
	return nil
}

// bootstrap creates a new member. A member exists only once it has a log; after a crash before that, the
// next start creates the store again.
func (s *storage) bootstrap(cfg *Config, peerTLS peer.ClientTLS) error {
	if err := s.checkNoStore(cfg); err != nil {
		return err
	}
	cluster, first, err := findCluster(cfg, peerTLS)
	if err != nil {
		return err
	}
	return s.createMember(cfg.layout(), cluster, first)
}

// createMember creates the store of a new member, and then its log, which begins after first.
func (s *storage) createMember(layout datadir.Layout, cluster *member.Cluster, first wal.Position) error {
	if err := s.installer().Create(cluster.Members, snap.Position(first)); err != nil {
		return fmt.Errorf("coordd: create the store: %w", err)
	}
	return datadir.CreateLog(s.fs, layout.Log(), datadir.Identity{Cluster: cluster.ID, Member: cluster.Self}, first, wal.Defaults())
}

// checkNoStore refuses a store with data but without a log. It removes a store that a crash left
// unfinished.
func (s *storage) checkNoStore(cfg *Config) error {
	store, err := backend.OpenBolt(s.snaps.Store())
	if err != nil {
		return err
	}
	used := isUsed(store)
	if err := store.Close(); err != nil {
		return fmt.Errorf("coordd: close the store: %w", err)
	}
	if used {
		return fmt.Errorf("coordd: %s contains a store, but %s contains no log. Without its log a member does not know its votes and must not run. Restore the log, or give its directory with --wal-dir. If the log is lost, add %s to the flags for one start: the member returns as a new one with the data of the others. Without others, restore a backup or this store with 'coordctl snapshot restore'", cfg.layout().Snap(), cfg.layout().Log(), damage.RebuildFlag)
	}
	return s.snaps.RemoveStore()
}

// isUsed reports whether a store holds more than a new member's first write: then the member has
// run, or the store was restored, perhaps with nothing but users.
func isUsed(b backend.Backend) bool {
	r := b.Reader()
	defer r.Release()
	applied, _ := r.Applied()
	used := applied > datadir.Beginning.Index
	for bucket := range backend.Buckets {
		switch bucket {
		case backend.Meta, backend.Members, backend.Cluster: // the first write uses these
			continue
		}
		for range r.Ascend(bucket, nil, nil) {
			used = true
			break
		}
	}
	return used
}

// recover opens the log and the store. It also finishes the installation of a received store if a
// crash interrupted it.
func (s *storage) recover(cfg *Config) (err error) {
	if store, err := os.Stat(s.snaps.Store()); err == nil { // the store's index takes less memory than its file
		defer hugepages.Expect(store.Size())()
	}
	options := wal.Defaults()
	// Look for damage in the store before the torn end of the log is cut off: a check after that
	// would report the log as sound.
	options.Repairing = func() error { return examined(cfg) }
	if s.log, s.recovered, err = options.Open(s.fs, cfg.layout().Log()); err != nil {
		return err
	}
	id, err := datadir.DecodeIdentity(s.recovered.Metadata)
	if err != nil {
		return fmt.Errorf("coordd: %w", err)
	}
	s.clusterID, s.memberID = id.Cluster, id.Member
	if s.store, err = s.installer().OpenStore(snap.Position(s.recovered.Snapshot)); err != nil {
		return err
	}
	if err := s.checkEnd(); err != nil {
		return err
	}
	return s.snaps.Clean()
}

// checkEnd refuses a log whose end is missing. A damaged last frame looks like a torn write that
// nobody acknowledged, but applied entries were acknowledged.
func (s *storage) checkEnd() error {
	last := s.recovered.Snapshot.Index
	if ents := s.recovered.Entries; len(ents) > 0 {
		last = ents[len(ents)-1].GetIndex()
	}
	if applied, _ := s.store.Applied(); applied > last {
		return fmt.Errorf("coordd: the log ends at entry %d, but the store has applied entry %d", last, applied)
	}
	return nil
}

func (s *storage) close() error {
	defer s.defragmenter.hold()()
	err := s.release()
	if s.lock != nil {
		err = errors.Join(err, s.lock.Close())
	}
	return err
}

// release closes the log and the store so that other code can read them. The directory stays
// locked.
func (s *storage) release() (err error) {
	if s.store != nil {
		err = s.store.Close()
	}
	if s.log != nil {
		err = errors.Join(err, s.log.Close())
	}
	return err
}
