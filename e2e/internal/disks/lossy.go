package disks

import (
	"errors"
	"fmt"
	"io"
	"net/rpc"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// Fault is a fault of some operations on some files.
type Fault struct {
	// Op is read, write, truncate, allocate, sync, syncdir, create, mkdir, rename, remove, open, or "" for all. A
	// failed operation has no effect. A failed sync loses its data, as on Linux: programs still read them,
	// and later syncs succeed without storing them. Reads from the kernel's cache do not fail.
	Op string
	// Path is a pattern of [path.Match] for the base name or, if it contains a slash, for the path from the
	// disk's root. "" matches every file. For a rename, it is the old path.
	Path  string
	Nth   int // the first affected operation, counted from 1 after Inject; 0: 1
	Times int // number of affected operations; 0: all

	Error string        // error of the operation: EIO, ENOSPC or EDQUOT
	Lie   bool          // a sync returns success, but does nothing
	Delay time.Duration // additional duration
	Stall bool          // the operation hangs until Clear, PowerCut or Close; not even SIGKILL ends its process
}

// Stats are counters of a [Lossy].
type Stats struct {
	Seen []int // matching operations of each active fault, in the order of Inject
	Hits []int // affected operations of each active fault
}

// Keep says which unsynced changes survive a power loss.
type Keep int

// The values are those of package memfs.
const (
	KeepSome Keep = iota // the seed decides; that may be all or none too
	KeepNone
)

// Cut holds the arguments of [Lossy.Cut].
type Cut struct {
	Keep Keep
	Seed uint64
}

// Pipes is the connection between forgetfs, which serves calls on its standard input and output, and its parent.
type Pipes struct {
	io.Reader
	io.WriteCloser
}

// Lossy is a file system that is in memory, can lose unsynced writes and names, and
// has faults. The methods that [Disk] does not have are safe for concurrent use.
type Lossy struct {
	path   string
	cmd    *exec.Cmd
	client *rpc.Client
}

// NewLossy creates a path and mounts a new disk there. program is forgetfs, which make disks builds.
func NewLossy(program, path string) (d *Lossy, err error) {
	d = &Lossy{path: path, cmd: exec.Command(program, path)}
	d.cmd.Stderr = os.Stderr
	d.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // it ends with its input
	out, err := d.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	in, err := d.cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	d.client = rpc.NewClient(Pipes{out, in})
	if err := os.Mkdir(path, 0o755); err != nil {
		return nil, fmt.Errorf("create the mount point: %w", err)
	}
	if err := d.cmd.Start(); err != nil {
		return nil, fmt.Errorf("start forgetfs: %w", err)
	}
	if _, err := d.Stats(); err != nil { // it answers when it is mounted
		return nil, errors.Join(err, d.cmd.Wait())
	}
	return d, nil
}

func (d *Lossy) call(method string, args, reply any) error {
	if err := d.client.Call("Disk."+method, args, reply); err != nil {
		return fmt.Errorf("disks: %s of %s: %w", method, d.path, err)
	}
	return nil
}

// Path implements Disk.
func (d *Lossy) Path() string { return d.path }

// PowerCut implements Disk. For a quarter of the seeds, no unsynced data survive.
func (d *Lossy) PowerCut(seed uint64) error {
	if seed%4 == 0 {
		return d.Cut(KeepNone, seed)
	}
	return d.Cut(KeepSome, seed)
}

// Cut is like PowerCut with a given choice.
func (d *Lossy) Cut(keep Keep, seed uint64) error {
	return d.call("Cut", Cut{keep, seed}, new(bool))
}

// Restore implements Disk. Faults remain active.
func (d *Lossy) Restore() error { return d.call("Restore", false, new(bool)) }

// Inject adds a fault.
func (d *Lossy) Inject(f Fault) error { return d.call("Inject", f, new(bool)) }

// Clear ends all faults. Hanging operations continue.
func (d *Lossy) Clear() error { return d.call("Clear", false, new(bool)) }

// Stats returns the counters.
func (d *Lossy) Stats() (s Stats, err error) {
	err = d.call("Stats", false, &s)
	return s, err
}

// Close implements Disk.
func (d *Lossy) Close() error {
	if err := errors.Join(d.client.Close(), d.cmd.Wait()); err != nil {
		return fmt.Errorf("disks: close %s: %w", d.path, err)
	}
	return nil
}
