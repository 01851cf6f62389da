package sim

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"path"
	"slices"
	"time"

	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/kvcore/backend"
)

// host is a machine of RunJoin.
type host struct {
	world     *joinWorld
	number    uint64
	ip        netip.Addr
	published netip.Addr // its address in DNS
	dir       *directory
	join      []string // its --join, if that is not the list of the others
	force     bool     // it has --force-new-cluster
	on        bool     // it has power, and a service manager starts coordd
	boots     int      // how often it was switched on or off
	side      int      // of a partition
	daemon    *daemon  // nil while no process runs
}

func (w *joinWorld) addHost() {
	w.hosts = append(w.hosts, &host{world: w, number: uint64(len(w.hosts) + 1), ip: w.freshIP(), dir: newDirectory()})
}

func (h *host) name() string {
	if h.world.sameNames {
		return "localhost"
	}
	return fmt.Sprint("m", h.number)
}

// boot switches machines on. Each takes its own time.
func (w *joinWorld) boot(hosts ...*host) {
	longest := oneOf(w.random, time.Second, 5*time.Second, 20*time.Second)
	for _, h := range hosts {
		h.on = true
		h.startAfter(between(w.random, 0, longest))
	}
}

func (h *host) startAfter(d time.Duration) {
	h.boots++
	boots := h.boots
	h.world.after(d, func() {
		if h.boots == boots && h.daemon == nil {
			h.start()
		}
	})
}

// switchOff cuts the power of machines.
func (w *joinWorld) switchOff(hosts ...*host) {
	for _, h := range hosts {
		w.note("power cut", h.number)
		h.on, h.boots = false, h.boots+1
		if h.daemon != nil {
			h.dir.failing = true // the end of the process must write nothing
			h.daemon.end()
		}
		h.dir.Crash(w.random.Uint64())
		h.dir.failing, h.dir.fuse, h.dir.changed = false, 0, true
	}
}

// reboot cuts the power of a machine for a moment, if it is on.
func (h *host) reboot() {
	if w := h.world; h.on {
		w.switchOff(h)
		h.on = true
		h.startAfter(between(w.random, 0, 3*time.Second))
	}
}

// install gives a machine that is off another data directory.
func (h *host) install(dir *directory) { h.dir.erased, h.dir = true, dir }

// joinLayout is where each machine has its data.
var joinLayout = datadir.Layout{Data: "simulated"}

// directory is a disk with a data directory.
type directory struct {
	*disk.Memory
	member  uint64 // the last ID with which it was opened as a member
	erased  bool   // by an operator
	changed bool   // it may have lost something since the last check
	fuse    int    // the power fails at this change of a name from now on; 0: never
	failing bool   // the power has failed
}

func newDirectory() *directory { return &directory{Memory: disk.NewMemory()} }

var errPowerCut = errors.New("the power has failed")

// watchDisk is called before each operation on the disk.
func (h *host) watchDisk(op disk.Op) error {
	dir := h.dir
	if op.Name != pendingName && (op.Kind == disk.Remove || op.Kind == disk.Rename) {
		dir.changed = true
		if dir.fuse--; dir.fuse == 0 {
			h.world.counts["power cuts within a change of the directory"]++
			dir.failing = true
			h.world.after(0, h.reboot)
		}
	}
	if dir.failing {
		return errPowerCut
	}
	return nil
}

// files calls visit for each file below a directory.
func (dir *directory) files(root string, visit func(name string, content []byte)) {
	names, _ := dir.List(root) // a directory that does not exist has no files
	for _, name := range names {
		name = path.Join(root, name)
		if content, err := dir.read(name); err == nil {
			visit(name, content)
		} else {
			dir.files(name, visit)
		}
	}
}

// has reports whether a file below a directory contains a text.
func (dir *directory) has(path, text string) (found bool) {
	failing := dir.failing
	dir.failing = false
	dir.files(path, func(_ string, content []byte) { found = found || bytes.Contains(content, []byte(text)) })
	dir.failing = failing
	return found
}

// copy returns a copy of the directory at this moment, like the snapshot of a virtual machine.
func (dir *directory) copy() *directory {
	other := newDirectory()
	dir.files(joinLayout.Data, func(name string, content []byte) {
		must.Succeed(other.MkdirAll(path.Dir(name)))
		must.Succeed(other.write(name, content))
	})
	return other
}

func (dir *directory) read(name string) (content []byte, err error) {
	err = disk.ReadFile(dir, name, func(r *io.SectionReader) error {
		content = make([]byte, r.Size())
		_, err := io.ReadFull(r, content)
		return err
	})
	return content, err
}

// pendingName is the temporary name of a file that write replaces.
const pendingName = "draft"

// write replaces a file atomically and durably.
func (dir *directory) write(name string, content []byte) error {
	_ = dir.Remove(pendingName) // a power loss may have left one
	pending, err := disk.NewPendingFile(dir, pendingName)
	if err != nil {
		return err
	}
	if _, err := pending.Write(content); err != nil {
		return err
	}
	if err := pending.Commit(name); err != nil {
		return err
	}
	return dir.SyncDir(".")
}

// openStore replaces bbolt, which needs a real file, with a store in memory that writes all its content at each commit.
func (dir *directory) openStore(name string) (backend.Backend, error) {
	content, err := dir.read(name)
	if errors.Is(err, fs.ErrNotExist) {
		store := savedStore{backend.NewMemory(), dir, name}
		return store, store.save()
	}
	if err != nil {
		return nil, err
	}
	b, err := backend.RestoreMemory(bytes.NewReader(content))
	return savedStore{b, dir, name}, err
}

type savedStore struct {
	backend.Backend
	dir  *directory
	name string
}

func (s savedStore) Commit(batch *backend.Batch) error {
	if err := s.Backend.Commit(batch); err != nil {
		return err
	}
	return s.save()
}

func (s savedStore) save() error {
	r := s.Reader()
	defer r.Release()
	var content bytes.Buffer
	if _, err := r.WriteTo(&content); err != nil {
		return err
	}
	return s.dir.write(s.name, content.Bytes())
}

// shuffled returns the values in random order.
func shuffled[T any](w *joinWorld, values []T) []T {
	values = slices.Clone(values)
	w.random.Shuffle(len(values), func(i, j int) { values[i], values[j] = values[j], values[i] })
	return values
}
