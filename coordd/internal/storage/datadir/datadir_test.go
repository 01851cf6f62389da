package datadir_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
)

func TestIdentity(t *testing.T) {
	id := datadir.Identity{Cluster: 1 << 63, Member: 7}
	if got, err := datadir.DecodeIdentity(id.Encode()); err != nil || got != id {
		t.Errorf("identity %v is decoded as %v, %v", id, got, err)
	}
	if _, err := datadir.DecodeIdentity([]byte("etcd's")); err == nil {
		t.Error("DecodeIdentity accepts 6 bytes")
	}
}

func TestCreateLog(t *testing.T) {
	layout := datadir.Layout{Data: t.TempDir()}
	id := datadir.Identity{Cluster: 1, Member: 2}
	if err := datadir.CreateLog(disk.OS(), layout.Log(), id, datadir.Beginning, wal.Defaults()); err != nil {
		t.Fatal(err)
	}
	if err := layout.RefuseEtcd(); err != nil {
		t.Errorf("RefuseEtcd refuses coordd's own log: %v", err)
	}
	log, recovered, err := wal.Defaults().Open(disk.OS(), layout.Log())
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	if got, err := datadir.DecodeIdentity(recovered.Metadata); got != id || err != nil {
		t.Errorf("the log has the identity %v, %v", got, err)
	}
	if recovered.Snapshot != datadir.Beginning || recovered.HardState.GetCommit() != datadir.Beginning.Index {
		t.Errorf("the log begins after %v with the hard state %v", recovered.Snapshot, recovered.HardState)
	}
}

func TestLockForReading(t *testing.T) {
	layout := datadir.Layout{Data: t.TempDir()}
	copied, err := layout.LockForReading()
	if err != nil {
		t.Fatalf("LockForReading of a directory without a lock: %v", err)
	}
	if err := errors.Join(copied.Close(), os.MkdirAll(filepath.Dir(layout.Lock()), 0o700)); err != nil {
		t.Fatal(err)
	}
	running, err := disk.OS().Lock(layout.Lock())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := layout.LockForReading(); !errors.Is(err, datadir.ErrRunning) {
		t.Errorf("LockForReading while the member runs: %v, want ErrRunning", err)
	}
	if err := running.Close(); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		reading, err := layout.LockForReading()
		if err != nil {
			t.Fatal(err)
		}
		defer reading.Close()
	}
	if _, err := disk.OS().Lock(layout.Lock()); !errors.Is(err, disk.ErrLocked) {
		t.Errorf("Lock while the directory is read: %v, want ErrLocked", err)
	}
}

// TestRefuseEtcd: the data of etcd are recognized, also with the log in another directory.
func TestRefuseEtcd(t *testing.T) {
	log, err := os.ReadFile("../etcdlog/testdata/etcd-3.7.3.wal")
	if err != nil {
		t.Fatal(err)
	}
	for _, layout := range []datadir.Layout{{Data: t.TempDir()}, {Data: t.TempDir(), WAL: t.TempDir()}} {
		if err := layout.RefuseEtcd(); err != nil {
			t.Errorf("RefuseEtcd refuses an empty directory: %v", err)
		}
		name := filepath.Join(layout.Log(), "0000000000000000-0000000000000000.wal")
		if err := errors.Join(os.MkdirAll(layout.Log(), 0o700), os.WriteFile(name, log, 0o600)); err != nil {
			t.Fatal(err)
		}
		want := "coordctl convert " + layout.Data
		if layout.WAL != "" {
			want += " --wal-dir " + layout.WAL
		}
		if _, err := layout.LockForReading(); !errors.Is(err, datadir.ErrEtcd) || !strings.Contains(err.Error(), want) {
			t.Errorf("LockForReading of etcd's data in %+v: %v, want ErrEtcd", layout, err)
		}
	}
}
