package main

import (
	"io"
	"time"

	"github.com/coordd/coordd/coordd/internal/storage/disk/memfs"
)

// The arguments and results of the calls. Package e2e/internal/disks, the client, documents the fields. It has types of its
// own, since neither package may import the other; net/rpc matches the fields by name.
type (
	// Fault is a fault of some operations on some files.
	Fault struct {
		Op, Path   string
		Nth, Times int
		Error      string
		Lie, Stall bool
		Delay      time.Duration
	}
	// Stats counts the matching and the affected operations of each fault.
	Stats struct{ Seen, Hits []int }
	// Cut is a power loss.
	Cut struct {
		Keep memfs.Keep
		Seed uint64
	}
)

// stdio is the connection to the parent process.
type stdio struct {
	io.Reader
	io.WriteCloser
}
