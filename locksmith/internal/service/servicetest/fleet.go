// Package servicetest simulates machines and their systemd, for the tests of lock-leader@ and lock-timer@.
package servicetest

import (
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
	"github.com/coordd/coordd/recipes/coordtest"
)

// TTL is that of each holder's lease.
const TTL = 15 * time.Second

// Fleet is a store in memory, and machines that have the unit app.service.
type Fleet struct {
	*testing.T
	Client  *clientv3.Client
	Running atomic.Int32 // services with processes, on all machines

	server *coordtest.Server
}

// NewFleet starts the store. Call it in a bubble of synctest.
func NewFleet(t *testing.T) *Fleet {
	server := coordtest.Start(t)
	return &Fleet{T: t, Client: server.NewClient(t).Client, server: server}
}

// Host is one machine: its systemd, its connection to the store, and the settings for a holder.
type Host struct {
	*Systemd
	*coordtest.Line
	Holder  unit.Holder
	Reports []string // of the holder; guarded by With
}

// NewHost adds a machine on which nothing runs yet.
func (f *Fleet) NewHost() *Host {
	h := &Host{Systemd: &Systemd{t: f.T, running: &f.Running}, Line: f.server.NewLine()}
	h.unit = &unit.Unit{Name: "app.service", Dir: standby.Dir(f.TempDir() + "/lock-leader"), MarkDir: f.TempDir() + "/gated", Systemd: h.Systemd}
	must.Succeed(os.MkdirAll(h.unit.Path(""), 0o700))

	h.Service = systemd.Unit{
		ID: h.unit.Name, Load: systemdtest.Loaded, Activity: systemdtest.Inactive,
		Needs: []string{h.unit.Path(unit.PermitFile)}, Triggers: []string{"app.timer"},
	}
	h.Holder = unit.Holder{
		Unit: *h.unit, Name: "app", TTL: TTL, Explain: error.Error, Ready: func() {},
		Connect: func() (*clientv3.Client, error) { return clientv3.New(h.Config()) },
		Report:  func(line string) { h.With(func() { h.Reports = append(h.Reports, line) }) },
	}

	f.Cleanup(h.Heal)
	return h
}

// HasReported reports whether a line of the holder contains a text.
func (h *Host) HasReported(text string) (has bool) {
	h.With(func() {
		has = slices.ContainsFunc(h.Reports, func(line string) bool { return strings.Contains(line, text) })
	})
	return has
}

// Starts returns how often the service has started.
func (h *Host) Starts() (n int) {
	h.With(func() { n = int(h.Service.Starts) })
	return n
}
