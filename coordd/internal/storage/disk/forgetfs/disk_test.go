package main

import (
	"testing"
)

func TestFaultsMatchOperations(t *testing.T) {
	d := newDisk()
	for _, f := range []Fault{
		{Op: "sync", Path: "*.wal", Nth: 2, Times: 1, Error: "EIO"},
		{Op: "write", Path: "a/snap/db", Error: "ENOSPC"},
	} {
		if err := d.Inject(f, nil); err != nil {
			t.Fatal(err)
		}
	}
	for i, c := range []struct {
		op, path string
		fails    bool
	}{
		{"sync", "a/wal/1.wal", false},
		{"write", "a/wal/1.wal", false},
		{"sync", "a/wal/2.wal", true},
		{"sync", "a/wal/2.wal", false},
		{"write", "a/snap/db", true},
		{"write", "b/snap/db", false},
		{"write", "a/snap/db", true},
	} {
		if got := d.hit(c.op, c.path).Error != ""; got != c.fails {
			t.Errorf("operation %d, %s of %s: fails = %t", i, c.op, c.path, got)
		}
	}
}
