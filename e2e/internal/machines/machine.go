package machines

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

// Machine is one machine, on or off.
type Machine struct {
	Name string // host name
	IP   string // address on the bridge
	ID   string // machine id

	Fleet *Fleet
	spec  Spec
	dir   string // of its files

	running sync.WaitGroup // while it is on
	mu      sync.Mutex     // held while it is turned on
	stay    bool           // off after the next end; guarded by mu
}

// path returns the path on the host of a file of the machine. It does not work for /run.
func (m *Machine) path(elements ...string) string {
	return filepath.Join(append([]string{m.dir, "root"}, elements...)...)
}

func (m *Machine) Group() string { return filepath.Join(GroupRoot, m.Name) }

func (m *Machine) cable() string { return "vb-" + m.Name }

// WriteFile writes a file of the machine, which may be on or off. Files in /run need a machine that is on, and
// disappear with a reboot.
func (m *Machine) WriteFile(path, content string) {
	m.Fleet.t.Helper()
	file := m.path(path)
	if strings.HasPrefix(path, "/run/") {
		leader, err := m.leader()
		m.Fleet.check(err)
		file = filepath.Join("/proc", leader, "root", path)
	}
	mode := os.FileMode(0o644)
	if strings.HasPrefix(content, "#!") {
		mode = 0o755
	}
	m.Fleet.check(os.MkdirAll(filepath.Dir(file), 0o755))
	m.Fleet.check(os.WriteFile(file, []byte(content), mode))
}

// Part cuts the network of the machine, which continues to run. A reboot restores the network.
func (m *Machine) Part() {
	m.Fleet.record(m.Name, Parted, "")
	m.Fleet.check(ip("link set " + m.cable() + " down"))
}

// Join restores the network after Part.
func (m *Machine) Join() {
	m.Fleet.record(m.Name, Joined, "")
	m.Fleet.check(ip("link set " + m.cable() + " up"))
}

// Boots returns the boot IDs of all times when the machine was up, in order.
func (m *Machine) Boots() (ids []string) {
	for _, e := range m.Fleet.Events() {
		if e.Machine == m.Name && e.What == Up {
			ids = append(ids, e.Boot)
		}
	}
	return ids
}

// WaitBoots waits until the machine has come up for the n-th time. It fails the test if the machine has
// ended without a reboot.
func (m *Machine) WaitBoots(ctx context.Context, n int) {
	m.Fleet.t.Helper()
	m.await(ctx, fmt.Sprintf("boot %d", n), func(events []Event) bool {
		isUp := len(m.Boots()) >= n
		if last := events[len(events)-1]; !isUp && last.What == Ended && last.Detail != byReboot {
			m.Fleet.check(fmt.Errorf("%s has ended: %s", m.Name, last.Detail))
		}
		return isUp
	})
}

// WaitEnd waits until the machine has ended for the first time.
func (m *Machine) WaitEnd(ctx context.Context) {
	m.Fleet.t.Helper()
	m.await(ctx, "the end", func(events []Event) bool {
		return slices.ContainsFunc(events, func(e Event) bool { return e.What == Ended })
	})
}

// await waits until wanted returns true for the events of the machine, which must have been started. Only the
// test's own goroutine may call it.
func (m *Machine) await(ctx context.Context, what string, wanted func([]Event) bool) {
	m.Fleet.t.Helper()
	for !wanted(slices.DeleteFunc(m.Fleet.Events(), func(e Event) bool { return e.Machine != m.Name })) {
		select {
		case <-m.Fleet.news:
		case <-ctx.Done():
			m.Fleet.check(fmt.Errorf("wait for %s of %s: %w", what, m.Name, ctx.Err()))
		}
	}
}
