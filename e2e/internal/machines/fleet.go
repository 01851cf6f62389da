// Package machines boots machines for tests. Each has systemd as its first process, logind, D-Bus, a
// persistent journal, a network stack, a boot ID and its own files. All are on one bridge. They are containers
// of systemd-nspawn that share the host's kernel, its /usr and a few files of /etc. With E2E_SYSTEM in the
// environment, those files come from the tree at that absolute path, which may have another systemd.
//
// A machine that reboots through logind is booted again with another boot ID, the same files, and an empty /run.
//
// # Isolation
//
// [Isolated] runs the test program again in its own namespaces of processes, mounts, network and control
// groups. They disappear when the program ends. Only an empty control group remains, which the next run removes.
//
// # Requirements
//
// Root, systemd-nspawn, dbus-daemon, ip, nsenter and setpriv, a kernel with bridges, veth pairs and overlayfs,
// and a mounted unified hierarchy of control groups. It may lack controllers, because systemd needs none here.
// The host itself need not run systemd. Each machine needs its own control group to boot.
//
// A machine boots in about a second. [Machine.Exec] runs commands without the right to set the clock, because
// the machines share it with the host.
package machines

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// The network of the machines, and their pipe to the host.
const (
	bridge   = "br0"
	HostIP   = "192.0.2.1"
	FirstIP  = 11
	IPFormat = "192.0.2.%d"
	pipePath = stateDir + "/events" // to which all machines report their state, so that the events have one order
)

// Fleet is a set of machines on one bridge. Only one fleet may exist at a time. Its methods and those of its
// machines are safe for concurrent use.
type Fleet struct {
	Machines []*Machine // in the order in which they were added

	t    testing.TB // ends with the first error
	Logs string     // directory for the consoles of the machines

	mu     sync.Mutex
	events []Event       // guarded by mu
	news   chan struct{} // there is another event
}

// NewFleet returns a fleet without machines, which ends with the test. Their consoles are written to files in logs.
func NewFleet(t testing.TB, logs string) *Fleet {
	t.Helper()
	f := &Fleet{t: t, Logs: logs, news: make(chan struct{}, 1)}
	f.check(ip("link add " + bridge + " type bridge"))
	f.check(ip("addr add " + HostIP + "/24 dev " + bridge))
	f.check(ip("link set " + bridge + " up"))
	f.check(syscall.Mkfifo(pipePath, 0o600))
	pipe, err := os.OpenFile(pipePath, os.O_RDWR, 0) // also open for writing, so that reading never ends
	f.check(err)
	var reader sync.WaitGroup
	t.Cleanup(reader.Wait)
	t.Cleanup(func() { f.check(errors.Join(pipe.Close(), ip("link del "+bridge), os.Remove(pipePath))) })
	t.Cleanup(func() {
		for _, m := range f.Machines {
			m.kill()
			m.erase()
		}
	})
	reader.Go(func() {
		for lines := bufio.NewScanner(pipe); lines.Scan(); {
			var e Event
			var at int64 // ns since 1970
			if n, _ := fmt.Sscan(lines.Text(), &e.Machine, &e.What, &e.Boot, &at); n == 4 {
				e.At = time.Unix(0, at)
				f.append(e)
			}
		}
	})
	return f
}

// check ends the test if err is not nil. Only the test's own goroutine may call it.
func (f *Fleet) check(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatalf("machines: %v", err)
	}
}

// Spec describes a machine.
type Spec struct {
	Name string // host name: lower case letters and digits, at most 12
	// Tree is an installed system. The machine boots from its /usr with a copy of its /etc and /var, and so runs its enabled
	// services. Without a tree, the machine has the host's programs and none of its services.
	Tree string
	// Programs are files of the host that the machine can read: paths on the host by paths in the machine.
	Programs map[string]string
	// Files are the contents of more files, by path.
	Files map[string]string
	// Units are enabled units, which multi-user.target wants.
	Units []string
	// Vital units must be active before the machine counts as up. Units that must start later require
	// boot-complete.target and are ordered after it.
	Vital []string
	// Disk is a directory that does not look like a tmpfs. All directories survive reboots, but programs cannot tell.
	Disk string
	// Volumes are directories of the host that the machine can write: paths on the host by paths in the machine.
	Volumes map[string]string
}

// Add adds a machine, which is off. Add all machines before the first one starts, because they know each
// other's names.
func (f *Fleet) Add(spec Spec) *Machine {
	f.t.Helper()
	n := FirstIP + len(f.Machines)
	m := &Machine{
		Name: spec.Name, IP: fmt.Sprintf(IPFormat, n), ID: fmt.Sprintf("%032x", n),
		Fleet: f, spec: spec, dir: filepath.Join(stateDir, spec.Name),
	}
	m.install()
	f.Machines = append(f.Machines, m)
	return m
}

// Start boots all machines.
func (f *Fleet) Start() {
	f.t.Helper()
	for _, m := range f.Machines {
		m.Start()
	}
}

// What is the kind of an event.
type What string

// The kinds of events.
const (
	Booting  What = "booting"  // the boot has begun
	Up       What = "up"       // its vital units are active
	Stopping What = "stopping" // its shutdown has begun
	Cut      What = "cut"      // its power was cut
	Ended    What = "ended"    // it has ended; Detail contains how
	Parted   What = "parted"   // its network was cut
	Joined   What = "joined"   // its network was restored
)

// Event is an event of a machine.
type Event struct {
	At      time.Time
	Machine string
	What    What
	Boot    string // boot ID, for Up and Stopping
	Detail  string // for people
}

func (e Event) String() string {
	return strings.TrimSpace(fmt.Sprintf("%s %s %s %s %s", e.At.Format("15:04:05.000"), e.Machine, e.What, e.Boot, e.Detail))
}

// record appends an event that happens now.
func (f *Fleet) record(machine string, what What, detail string) {
	f.append(Event{At: time.Now(), Machine: machine, What: what, Detail: detail})
}

func (f *Fleet) append(e Event) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.events = append(f.events, e)
	if len(f.news) == 0 {
		f.news <- struct{}{}
	}
}

// Events returns all events so far.
func (f *Fleet) Events() []Event {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.events)
}
