package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/address"
	"github.com/coordd/coordd/coordd/internal/cluster/identity"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

var (
	// ErrConfig reports an invalid setting.
	ErrConfig = errors.New("coordd: invalid setting")
	// ErrRestart says that the data must be closed and opened again.
	ErrRestart = errors.New("coordd: start again")
	// ErrNewRole is the ErrRestart of a machine that becomes a member or an observer.
	ErrNewRole = fmt.Errorf("%w: the role of this machine in its cluster has changed", ErrRestart)
)

// Config says where the data of a machine are, and who the machine is.
type Config struct {
	Dir          datadir.Layout
	FS           disk.FS
	InMemory     bool           // for an observer: keep the copy in memory
	StoreOptions kvcore.Options // zero: [kvcore.Defaults]
	// A simulation sets these. The zero values stand for bbolt and for [wal.Defaults].
	OpenStore  func(path string) (backend.Backend, error)
	LogOptions wal.Options

	Name                     string
	PeerURLs, ListenPeerURLs []string

	InitialCluster, InitialClusterToken string
	ListsMembers                        bool     // InitialCluster is no default
	Existing                            bool     // the cluster runs already
	Force                               bool     // start a new cluster of only this member
	Join                                []string // peer URLs of --join
	Observe                             []string // peer URLs of an observer's sources; Open sets them for an observer with Join
	MovedTo                             []string // peer URLs of --moved-to
	RetentionSeconds                    uint32   // of a cluster that this machine starts alone; 0: off
	FoundingRefusal                     error    // if set, Open returns it in place of beginning an empty cluster

	// OpenURLs returns those of this machine that are open to anyone on the network. It may be nil.
	OpenURLs func(hasUsers bool) (clients, peers []string)

	TLS       peer.ClientTLS
	HasSecret bool // so a machine with which TLS fails may be a member with another one
	Network   identity.Network
	Addresses address.Network // nil: that of the operating system
	Logger    *slog.Logger
}

// Joins reports whether the cluster decides about the role of this machine.
func (c *Config) Joins() bool { return len(c.Join) > 0 }

// Observes reports whether this machine is an observer.
func (c *Config) Observes() bool { return len(c.Observe) > 0 }

// Listed returns what Join stands for right now. It asks DNS.
func (c *Config) Listed() address.Resolved {
	ctx, cancel := context.WithTimeout(context.Background(), address.ResolveTimeout)
	defer cancel()
	return c.list().Resolve(ctx)
}

func (c *Config) list() address.List {
	return address.List{URLs: c.Join, Advertised: c.PeerURLs, Listen: c.ListenPeerURLs, Network: c.Addresses}
}

// OthersListed returns the peer URLs of the other machines of Join right now. It asks DNS.
func (c *Config) OthersListed() []string {
	listed := c.Listed()
	return slices.Concat(listed.Others, listed.Shared)
}

// Storage is the open data of a member or an observer.
type Storage struct {
	Config
	ClusterID, MemberID uint64
	Store               *kvcore.Store // nil if a machine with Join has no data yet: see Settle
	Snaps               *snap.Dir
	Log                 *wal.Log // nil for an observer
	Recovered           *wal.Recovered
	Waits               bool // the data are those of a member that may not vote yet: see Reconsider

	process      uint64 // random
	address      datadir.Address
	callers      identity.Callers
	lock         io.Closer
	defragmenter defragmenter
	writesEpoch  atomic.Bool // see WritesEpoch

	// The goroutine that waits owns these. A running member changes them only in Displace, Yield and StopErased.
	sightings, savedSightings datadir.Sightings
	unopposed, unverified     int // see identity.Member
}

// Open opens the data, and creates them if they do not exist.
func Open(cfg Config) (*Storage, error) {
	s := newStorage(cfg)
	if err := s.open(); err != nil {
		_ = s.Close() // err is the cause; an error from Close would hide it
		return nil, s.Dir.AdviseAccess(err)
	}
	return s, nil
}

func newStorage(cfg Config) *Storage { return &Storage{Config: cfg, process: member.RandomID()} }

func (s *Storage) open() (err error) {
	if s.Observes() {
		return s.openCopy()
	}
	if err := s.enter(); err != nil {
		return err
	}
	if s.Snaps, err = snap.Open(s.FS, s.Dir.Snap()); err != nil {
		return err
	}
	if !s.Force {
		if err := s.Dir.ClearNote(s.FS, datadir.Forced); err != nil {
			return err
		}
	}
	o, err := s.Dir.Observer(s.FS)
	switch {
	case err != nil:
		return err
	case o.Cluster != 0 && !s.Joins():
		return fmt.Errorf("coordd: %s has the data of an observer that ran with --join: give that flag again", s.Dir.Data)
	case o.Cluster != 0:
		return s.openJoinedCopy(o)
	}
	s.Existing = s.Existing || s.Joins()
	return s.openMember()
}

func (s *Storage) openMember() error {
	exists, err := wal.Exists(s.FS, s.Dir.Log())
	if err != nil {
		return err
	}
	if !exists && s.Joins() {
		return s.openEmpty()
	}
	// Do not start in the middle of a rebuild that replaces this member: it is already removed, or must not run again.
	under, err := s.Dir.Rebuild(s.FS)
	if under != nil && under.LogVoid {
		err = s.examine()
	}
	if err != nil {
		return err
	}
	if !exists {
		if err := s.bootstrap(); err != nil {
			return err
		}
	}
	if err := s.recover(); err != nil {
		return s.explain(err)
	}
	if s.address, err = s.Dir.Address(s.FS, s.MemberID); err != nil {
		return err
	}
	if err := s.loadSightings(); err != nil {
		return err
	}
	if err := s.checkNotErased(); err != nil {
		return err
	}
	if exists && s.Force {
		return s.force()
	}
	if err := s.loadWritesEpoch(); err != nil {
		return err
	}
	return s.checkOwner()
}

// openEmpty opens a directory without a log. The order matters: a wrong --wal-dir must not void the sightings of a member.
func (s *Storage) openEmpty() error {
	if err := s.checkNoStore(); err != nil {
		return err
	}
	return s.loadSightings()
}

// enter creates and locks the data directory. It refuses an etcd data directory and leaves it
// unchanged.
func (s *Storage) enter() error {
	if err := s.Dir.RefuseEtcd(); err != nil {
		return err
	}
	interrupted := s.Dir.Restoring().Member()
	if _, err := os.Stat(interrupted); err == nil {
		return fmt.Errorf("coordd: a restore into %s was interrupted: run it again, or remove %s to start without the backup", s.Dir.Data, interrupted)
	}
	return s.lockDir(s.Dir.Member(), s.Dir.Lock())
}

func (s *Storage) lockDir(dir, lock string) (err error) {
	if err := s.FS.MkdirAll(dir); err != nil {
		return fmt.Errorf("coordd: --data-dir %s: %w", s.Dir.Data, err)
	}
	if s.lock, err = s.FS.Lock(lock); errors.Is(err, disk.ErrLocked) {
		return fmt.Errorf("coordd: another process uses the data directory %s; stop it, or give another --data-dir", s.Dir.Data)
	} else if err != nil {
		return fmt.Errorf("coordd: --data-dir %s: lock: %w", s.Dir.Data, err)
	}
	return nil
}

func (s *Storage) installer() snap.Installer {
	open := backend.OpenBolt
	switch {
	case s.OpenStore != nil:
		open = s.OpenStore
	case s.InMemory:
		open = func(string) (backend.Backend, error) { return backend.NewMemory(), nil }
	}
	return snap.Installer{Snaps: s.Snaps, Options: cmp.Or(s.StoreOptions, kvcore.Defaults()), Open: open, Records: s.Log == nil}
}

func (s *Storage) logOptions() wal.Options {
	if s.LogOptions.SegmentSize == 0 {
		return wal.Defaults()
	}
	return s.LogOptions
}

// Self returns this machine for calls to the others. The transfer of a store may make no progress for 30 seconds.
func (s *Storage) Self() peer.Self {
	return peer.Self{
		ClusterID: s.ClusterID, MemberID: s.MemberID, Joins: s.Joins(), Logger: s.Logger, TLS: s.TLS,
		Store: s.Store, Snaps: s.Snaps, StuckAfter: 30 * time.Second,
	}
}

// HasRun reports whether a member was ever ready: a ready member has published its client URLs.
func (s *Storage) HasRun(id uint64) bool {
	return len(member.ByID(s.Store.Members(), id).GetClientUrls()) > 0
}

// IsEmpty reports whether the machine has joined a cluster, and has received nothing from it yet.
func (s *Storage) IsEmpty() bool {
	if s.Observes() {
		applied, _ := s.Store.Applied()
		return applied == 0
	}
	return s.Recovered.LastIndex() == 0
}

// BeginsCluster reports whether the data are the first state of a cluster, empty or restored, of which no member was ever ready.
// The log counts too, because after a crash the store may lack the client URLs.
func (s *Storage) BeginsCluster() bool {
	wasReady := func(m *coordpb.Member) bool { return len(m.GetClientUrls()) > 0 }
	return s.Recovered.LastIndex() == datadir.Beginning.Index && !slices.ContainsFunc(s.Store.Members(), wasReady)
}

// ClusterHasRun reports whether the cluster has another state than the one that a new member would derive from its flags. That is
// so after a restore too, and for a member that has been told so and still waits for its snapshot.
func (s *Storage) ClusterHasRun() bool {
	// The order matters: a snapshot brings the due epoch, and raising that makes a revision.
	applied, _ := s.Store.Applied()
	return applied == 0 || s.Store.EpochDue() || hasServed(s.Store.Members(), s.Store.Revision())
}

// hasServed reports whether a store with these members and this revision has served clients, perhaps before a restore.
func hasServed(members []*coordpb.Member, revision int64) bool {
	return revision > 1 || slices.ContainsFunc(members, func(m *coordpb.Member) bool { return len(m.GetClientUrls()) > 0 })
}

// History reports whether this member has served clients before. If not, joins reports whether it
// joins an existing cluster or is being rebuilt.
func (s *Storage) History() (hasServed, joins bool, err error) {
	if s.Observes() { // with --join, its copy may be all that is left of the cluster, and an operator must be able to ask
		applied, _ := s.Store.Applied()
		return s.Joins() && applied > 0, true, nil
	}
	rebuild, err := s.Dir.Rebuild(s.FS)
	hasServed = rebuild == nil && s.HasRun(s.MemberID)
	return hasServed, rebuild != nil || !hasServed && s.Existing, err
}

// Close closes the data and unlocks their directory.
func (s *Storage) Close() error {
	defer s.defragmenter.hold()()
	err := s.release()
	if s.lock != nil {
		err = errors.Join(err, s.lock.Close())
	}
	return err
}

// release closes the log and the store so that other code can read them. The directory stays
// locked.
func (s *Storage) release() (err error) {
	if s.Store != nil {
		err = s.Store.Close()
	}
	if s.Log != nil {
		err = errors.Join(err, s.Log.Close())
	}
	return err
}
