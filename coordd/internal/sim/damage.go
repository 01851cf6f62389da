package sim

import (
	"errors"
	"math/rand/v2"
	"slices"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
)

// damage is a fault of the next disk operations. The machine owns it.
type damage struct {
	err      error                 // nil: no fault
	match    func(op disk.Op) bool // selects the operations that can fail
	after    int                   // number of selected operations before the fault
	last     bool                  // the process ends there, so all later operations fail too
	powerCut bool                  // the machine also loses power
	struck   bool
}

var (
	errDisk  = errors.New("sim: input/output error")
	errEnded = errors.New("sim: the process has ended")
)

// strike returns the error for a disk operation, or nil.
func (d *damage) strike(op disk.Op) error {
	switch {
	case d.err == nil:
		return nil
	case d.struck && d.last:
		return d.err
	case d.struck || !d.match(op):
		return nil
	case d.after > 0:
		d.after--
		return nil
	}
	d.struck = true
	return d.err
}

// endedWrite ends a process at one of its next disk operations.
func endedWrite(r *rand.Rand, powerCut bool) damage {
	return damage{err: errEnded, after: r.IntN(30), last: true, powerCut: powerCut, match: func(op disk.Op) bool {
		return op.Kind != disk.Read && op.Kind != disk.List && op.Kind != disk.Size
	}}
}

// failing returns a fault that makes one of the next disk operations of these kinds fail.
func failing(kinds ...disk.Kind) func(fault, *machine) {
	return func(f fault, m *machine) {
		m.damage = damage{err: errDisk, after: f.random.IntN(30), match: func(op disk.Op) bool { return slices.Contains(kinds, op.Kind) }}
	}
}

// scheduleCrash is called when a store has been received. If the machine is doomed, its process
// ends at one of the next disk operations.
func (m *machine) scheduleCrash() {
	if r := m.crashAt; r != nil {
		m.crashAt = nil
		m.damage = endedWrite(r, r.IntN(2) == 0)
		m.damage.after = r.IntN(10)
	}
}
