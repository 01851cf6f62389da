package main

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/coordd/coordd/coordd/internal/storage/disk/memfs"
)

// disk is a file system with a power switch and faults. The parent of this process calls the exported methods, see
// package e2e/internal/disks.
type disk struct {
	mu     sync.Mutex // guards all fields, and the nodes
	tree   *memfs.Tree
	cuts   uint64 // number of power losses
	off    bool   // the power is cut
	faults []Fault
	stats  Stats
	stall  chan struct{} // operations hang until it is closed
}

func newDisk() *disk { return &disk{tree: memfs.New(), stall: make(chan struct{})} }

// errnos are the errors that a fault can name.
var errnos = map[string]syscall.Errno{"": 0, "EIO": syscall.EIO, "ENOSPC": syscall.ENOSPC, "EDQUOT": syscall.EDQUOT}

// Cut cuts the power: all calls fail until Restore, also those that hang.
func (d *disk) Cut(cut Cut, _ *bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.off {
		return errors.New("the power is cut already")
	}
	d.off = true
	d.cuts++
	d.release()
	d.tree.CutPower(cut.Keep, cut.Seed)
	return nil
}

// Restore restores the power.
func (d *disk) Restore(bool, *bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.off {
		return errors.New("the power is not cut")
	}
	d.off = false
	return nil
}

// Inject adds a fault.
func (d *disk) Inject(f Fault, _ *bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, ok := errnos[f.Error]; !ok {
		return fmt.Errorf("there is no error %q", f.Error)
	}
	if _, err := path.Match(f.Path, "x"); err != nil {
		return fmt.Errorf("path %q: %w", f.Path, err)
	}
	d.faults, d.stats.Seen, d.stats.Hits = append(d.faults, f), append(d.stats.Seen, 0), append(d.stats.Hits, 0)
	return nil
}

// Clear ends all faults.
func (d *disk) Clear(bool, *bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.faults, d.stats = nil, Stats{}
	d.release()
	return nil
}

// Stats returns the counters.
func (d *disk) Stats(_ bool, s *Stats) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	s.Seen, s.Hits = slices.Clone(d.stats.Seen), slices.Clone(d.stats.Hits)
	return nil
}

// release lets hanging operations continue.
func (d *disk) release() {
	close(d.stall)
	d.stall = make(chan struct{})
}

// hit counts an operation on a path, and returns the combined effect of the faults on it. The caller holds mu.
func (d *disk) hit(op, at string) (all Fault) {
	for i, f := range d.faults {
		if !matches(f, op, at) {
			continue
		}
		d.stats.Seen[i]++
		if before := d.stats.Seen[i] - max(f.Nth, 1); before >= 0 && (f.Times == 0 || before < f.Times) {
			d.stats.Hits[i]++
			all.Error, all.Delay = cmp.Or(f.Error, all.Error), all.Delay+f.Delay
			all.Lie, all.Stall = all.Lie || f.Lie, all.Stall || f.Stall
		}
	}
	return all
}

func matches(f Fault, op, at string) bool {
	if !strings.Contains(f.Path, "/") {
		at = path.Base(at)
	}
	ok, _ := path.Match(f.Path, at) // Inject has checked the pattern
	return (f.Op == "" || f.Op == op) && (f.Path == "" || ok)
}
