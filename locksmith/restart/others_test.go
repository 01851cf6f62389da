package restart

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/coordtest"
)

// TestAmongOthers has restarts beside those of other instances, names and prefixes, and beside reboots.
func TestAmongOthers(t *testing.T) {
	for name, test := range map[string]func(*testing.T, *fleet){
		"instances take turns":             testInstances,
		"a failed instance stops the rest": testFailedInstance,
		"a machine without an agent":       testSecondPrefix,
		"an alias":                         testAlias,
		"no shutdown during the restart":   testInhibits,
		"a store that pauses":              testStorePauses,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, &fleet{t, coordtest.Start(t)}) })
		})
	}
}

// outages is the service manager of all machines. Each restart takes a minute.
type outages struct {
	mu                sync.Mutex
	down, most, began int
}

func (o *outages) add(n int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.down, o.began = o.down+n, o.began+max(n, 0)
	o.most = max(o.most, o.down)
}

func (o *outages) Restart(context.Context, string) error {
	o.add(1)
	time.Sleep(time.Minute)
	o.add(-1)
	return nil
}

func (o *outages) Unit(context.Context, string) (systemd.Unit, error) { return well, nil }

func (f *fleet) group(prefix, name string) *slots.Group {
	f.t.Helper()
	g, err := slots.NewGroup(f.server.NewClient(f.t).Client, prefix, name)
	if err != nil {
		f.t.Fatal(err)
	}
	return g
}

func (f *fleet) instance(id, name string) Config {
	c := f.config(id)
	c.Unit = name
	c.Group, c.Template = f.group(slots.DefaultPrefix, unitname.Group(name)), f.group(slots.DefaultPrefix, unitname.Group(TemplateOf(name)))
	return c
}

// mostDown runs restarts at the same time, and returns how many units were down at once.
func (f *fleet) mostDown(all ...Config) int {
	var systemd outages
	var running sync.WaitGroup
	for _, c := range all {
		running.Go(func() {
			if err := Run(f.t.Context(), c, &systemd); err != nil {
				f.t.Errorf("Run of %s returned %v", c.ID, err)
			}
		})
	}
	running.Wait()
	return systemd.most
}

func testInstances(t *testing.T, f *fleet) {
	var all []Config
	for i := range 6 { // two on each machine
		all = append(all, f.instance(fmt.Sprint("m", i/2), fmt.Sprintf("osd@%d.example.com.service", i)))
	}
	if most := f.mostDown(all...); most != 1 {
		t.Errorf("%d instances were down at once, want 1", most)
	}
	if _, err := f.group(slots.DefaultPrefix, "unit-osd@.service").SetMax(t.Context(), 2); err != nil {
		t.Fatal(err)
	}
	if most := f.mostDown(all...); most != 2 {
		t.Errorf("with a limit of 2, %d instances were down at once", most)
	}
	if most := f.mostDown(f.instance("a", "mon@a.service"), f.instance("b", "mgr@b.service")); most != 2 {
		t.Errorf("%d instances of two templates were down at once, want both", most)
	}
}

func testFailedInstance(t *testing.T, f *fleet) {
	a, b := f.instance("a", "mon@a.service"), f.instance("b", "mon@b.service")
	isKept(t, Run(t.Context(), a, &fake{}), "restart of mon@a.service") // the fake refuses this unit
	var systemd outages
	if err := Run(t.Context(), b, &systemd); !errors.Is(err, ErrNoSlot) || systemd.began > 0 {
		t.Fatalf("%d restarts beside a failed instance: %v", systemd.began, err)
	}
	f.mostDown(a, b) // the repair goes first
}

// testSecondPrefix has machines whose agents use a prefix of their own, and machines that have no agent.
func testSecondPrefix(t *testing.T, f *fleet) {
	withAgent := func(id string) Config {
		c, site := f.config(id), Site{Store: f.server.NewClient(t).Client, Prefix: "site"}
		c.Group = f.group(site.Prefix, c.Group.Name())
		if err := site.AddSecond(t.Context(), &c, false); err != nil {
			t.Fatal(err)
		}
		return c
	}
	plain := f.config("b")
	f.mostDown(plain) // its group has a history now

	a := withAgent("a")
	if most := f.mostDown(a, plain, withAgent("c"), f.config("d")); most != 1 {
		t.Errorf("%d units were down at once, want 1", most)
	}
	isKept(t, Run(t.Context(), a, &fake{restart: func(context.Context) error { return errors.New("bad release") }}), "bad release")
	if err := Run(t.Context(), plain, &fake{}); !errors.Is(err, ErrNoSlot) {
		t.Errorf("a machine without an agent went on after a failure: %v", err)
	}
	f.mostDown(a)
	f.free(a)
	f.free(plain)
}

// aliased returns a service manager whose only unit has a second name.
func aliased() *systemdtest.Manager {
	var m systemdtest.Manager
	m.Add(unit)
	m.Add("www.service").ID = unit
	return &m
}

func testAlias(t *testing.T, f *fleet) {
	other := f.instance("c", "www.service") // on this machine, that is the unit's own name
	other.Template = nil
	if err := Run(t.Context(), other, aliased()); err == nil || !strings.Contains(err.Error(), "is an alias of "+unit) {
		t.Errorf("Run of an alias that is not resolved returned %v", err)
	}
	f.mostDown(other) // its group has a history now
	a, site := f.config("a"), Site{Store: f.server.NewClient(t).Client, Prefix: slots.DefaultPrefix}
	a.Unit, a.Home = other.Unit, "web"
	a.Resolve(t.Context(), aliased())
	if err := site.AddSecond(t.Context(), &a, false); err != nil || a.Unit != unit {
		t.Fatalf("the alias stands for %s: %v", a.Unit, err)
	}
	for _, c := range []Config{f.config("b"), other} {
		if most := f.mostDown(a, c); most != 1 {
			t.Errorf("beside %s, %d units were down at once, want 1", c.Unit, most)
		}
	}
	if _, _, err := a.Group.Fleet.ChangePolicy(t.Context(), func(p *slots.Policy) { p.Max = new(1) }); err != nil {
		t.Fatal(err)
	}
	f.mostDown(a) // its two slots count once
}

func testInhibits(t *testing.T, f *fleet) {
	c, held := f.config("a"), 0
	c.Inhibit = func(context.Context) (func(), error) {
		held++
		return func() { held-- }, nil
	}
	c.Report = func(line string) {
		if held != 1 {
			t.Errorf("%d inhibitors at %q, want 1", held, line)
		}
	}
	if err := Run(t.Context(), c, &fake{}); err != nil || held != 0 {
		t.Errorf("Run returned %v and left %d inhibitors", err, held)
	}
}

func testStorePauses(t *testing.T, f *fleet) {
	c, client := f.config("a"), f.server.NewClient(t)
	other, err := c.Group.Acquire(t.Context(), slots.Request{ID: "b"})
	if err != nil {
		t.Fatal(err)
	}
	if c.Group, err = slots.NewGroup(client.Client, slots.DefaultPrefix, c.Group.Name()); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error)
	go func() { ended <- Run(t.Context(), c, &fake{}) }()
	time.Sleep(time.Minute)
	client.Partition()
	time.Sleep(10 * time.Minute)
	client.Heal()
	if err := errors.Join(other.Release(t.Context()), <-ended); err != nil {
		t.Error(err)
	}
}
