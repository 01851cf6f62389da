package datadir_test

import (
	"errors"
	"testing"

	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
)

// TestRoles lets a machine become an observer, a member and an observer again. A crash after any operation on the disk
// must leave one of the two: an observer, or a member with its whole log.
func TestRoles(t *testing.T) {
	layout, id := datadir.Layout{Data: "/data"}, datadir.Identity{Cluster: 1 << 63, Member: 7}
	observer := datadir.Observer{Cluster: id.Cluster, Last: id.Member, Epoch: 5}
	last := wal.Position{Index: 100, Term: 3}
	options := wal.Options{SegmentSize: 64 << 10}
	change := func(fs disk.FS) error {
		for range 2 {
			if err := layout.BecomeMember(fs, id, last, options); err != nil {
				return err
			}
			if err := layout.BecomeObserver(fs, observer); err != nil {
				return err
			}
		}
		return nil
	}
	roles := map[uint64]int{}
	for operations, done := 0, false; !done; operations++ {
		for seed := range uint64(8) {
			fs := disk.NewMemory()
			if err := errors.Join(fs.MkdirAll(layout.Member()), layout.BecomeObserver(fs, observer)); err != nil {
				t.Fatal(err)
			}
			left := operations
			fs.SetFault(func(disk.Op) error {
				if left--; left < 0 {
					return errors.New("the power is off")
				}
				return nil
			})
			done = change(fs) == nil
			fs.SetFault(nil)
			fs.Crash(seed)
			found, err := layout.Observer(fs)
			cluster := found.Cluster
			if err != nil || cluster != 0 && cluster != id.Cluster {
				t.Fatalf("after %d operations and crash %d, the directory has the copy of %x: %v", operations, seed, cluster, err)
			}
			if roles[cluster]++; cluster != 0 {
				continue
			}
			log, recovered, err := options.Open(fs, layout.Log())
			if err != nil {
				t.Fatalf("after %d operations and crash %d, the member has no whole log: %v", operations, seed, err)
			}
			if got, err := datadir.DecodeIdentity(recovered.Metadata); got != id || recovered.Snapshot != last || err != nil {
				t.Errorf("after %d operations and crash %d, the log of %v begins after %v: %v", operations, seed, got, recovered.Snapshot, err)
			}
			if err := log.Close(); err != nil {
				t.Fatal(err)
			}
		}
	}
	if roles[0] == 0 || roles[id.Cluster] == 0 {
		t.Errorf("the crashes left no member or no observer: %v", roles)
	}
}
