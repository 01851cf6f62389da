// Package datadir defines the layout of a member's data directory, and how a member's log
// begins.
//
//	<data-dir>/member/lock            held while the member runs
//	<data-dir>/member/wal/            the log, unless it is in --wal-dir
//	<data-dir>/member/snap/db         the store, behind the log by up to a flush
//	<data-dir>/member/snap/*.snap.db  a store received from the leader
//	<data-dir>/member/snap/*.delta    the same, but only what the store lacks
//	<data-dir>/member/rebuilding      an unfinished rebuild from the other members
//	<data-dir>/member/observer        the store is the copy of an observer
//	<data-dir>/member/address         where a member with --join may vote
//	<data-dir>/member/sightings       what forbids this machine to start a cluster or to vote
//	<data-dir>/member/sighted-*       the same as empty files, on a full disk
//	<data-dir>/member/protected       the cluster uses a secret
//	<data-dir>/member/exposure        which ports were open to the network
//	<data-dir>/member/forced          a [Note], like began-empty, writes-epoch, moves-to-secret and removed-*
//	<data-dir>/member/backup          the last report of a continuous backup
//	<data-dir>/member/host            the address that a machine with --join found last
//	<data-dir>/member/wal/aside-*/    a log that a machine with --join has given up
//	<data-dir>/aside-*/               a copy that an observer has given up
//	<data-dir>/damaged-<time>/        damaged data that a rebuild has replaced
//	<data-dir>/member.restoring/      becomes member/ when a restore is complete
package datadir

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/recipes/input"
)

// Layout has the directories of a member.
type Layout struct {
	Data string // --data-dir
	WAL  string // --wal-dir; empty: within Data

	restoring bool // see Restoring
}

// Restoring returns the layout in which a restore builds the member. Only Member differs, and what is in it.
func (l Layout) Restoring() Layout {
	l.restoring = true
	return l
}

// Member returns the directory that exists once the member does.
func (l Layout) Member() string {
	if l.restoring {
		return filepath.Join(l.Data, "member.restoring")
	}
	return filepath.Join(l.Data, "member")
}

// Copies returns the directory of an observer with --observe.
func (l Layout) Copies() string { return filepath.Join(l.Data, "observer") }

// Rebuilding returns the path of the file that holds a [Rebuild].
func (l Layout) Rebuilding() string { return filepath.Join(l.Member(), "rebuilding") }

// Damaged returns the directory for the damaged data of a rebuild that begins at now.
func (l Layout) Damaged(now time.Time) string {
	return filepath.Join(l.Data, damagedName(now))
}

// DamagedLog is Damaged for the log. A log in --wal-dir stays there, because that may be
// another file system.
func (l Layout) DamagedLog(now time.Time) string {
	if l.WAL != "" {
		return filepath.Join(l.WAL, damagedName(now))
	}
	return filepath.Join(l.Damaged(now), "wal")
}

func damagedName(now time.Time) string { return "damaged-" + now.UTC().Format("20060102T150405.000Z") }

// Lock returns the path of the file that is locked while the member runs.
func (l Layout) Lock() string { return filepath.Join(l.Member(), "lock") }

// Host returns the path of the file with the address that a machine with --join found at its last start.
func (l Layout) Host() string { return filepath.Join(l.Member(), "host") }

// BackupReport returns the path of the file with the last report of a continuous backup.
func (l Layout) BackupReport() string { return filepath.Join(l.Member(), "backup") }

// Snap returns the directory of the store and of received snapshots.
func (l Layout) Snap() string { return filepath.Join(l.Member(), "snap") }

// Store returns the path of the store.
func (l Layout) Store() string { return filepath.Join(l.Snap(), "db") }

// Log returns the directory of the log.
func (l Layout) Log() string { return cmp.Or(l.WAL, filepath.Join(l.Member(), "wal")) }

// AdviseAccess adds to an error about a missing permission whose files the member needs. Often root has started it once.
func (l Layout) AdviseAccess(err error) error {
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	dirs, words := "--data-dir "+l.Data, input.ShellWord(l.Data)
	if l.WAL != "" {
		dirs, words = dirs+" and --wal-dir "+l.WAL, input.ShellWords(l.Data, l.WAL)
	}
	owner := strconv.Itoa(os.Geteuid())
	if u, err := user.LookupId(owner); err == nil {
		owner = u.Username
	}
	return fmt.Errorf("%w; all files in %s must belong to the user of coordd: run 'chown -R %s %s'", err, dirs, input.ShellWord(owner), words)
}

// Beginning is the position after which the log of every new cluster begins. All members
// derive the same state at Beginning from their flags or from a backup.
var Beginning = wal.Position{Index: 1, Term: 1}

// CreateLog creates the log of a new member in dir. The log starts after first: Beginning
// for a new cluster, the zero Position for a member that joins a cluster. The log is
// durable when CreateLog returns.
func CreateLog(files disk.FS, dir string, id Identity, first wal.Position, o wal.Options) error {
	log, err := o.Create(files, dir, id.Encode(), first,
		&raftpb.HardState{Term: &first.Term, Vote: new(raft.None), Commit: &first.Index})
	if err != nil {
		return err
	}
	return log.Close()
}

// Identity is the owner of a log, as stored in the log's metadata.
type Identity struct{ Cluster, Member uint64 }

// Encode returns the metadata that DecodeIdentity reads.
func (id Identity) Encode() []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, id.Cluster), id.Member)
}

// DecodeIdentity reads the metadata of a log.
func DecodeIdentity(b []byte) (Identity, error) {
	const identityBytes = 16
	if len(b) != identityBytes {
		return Identity{}, fmt.Errorf("datadir: the log's metadata are of %d bytes, not %d: it is no log of coordd", len(b), identityBytes)
	}
	return Identity{Cluster: binary.BigEndian.Uint64(b), Member: binary.BigEndian.Uint64(b[8:])}, nil
}
