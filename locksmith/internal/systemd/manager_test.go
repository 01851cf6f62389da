package systemd_test

import (
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/godbus/dbus/v5"
	"github.com/godbus/dbus/v5/prop"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/host/bus/bustest"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
)

// fake is a fake org.freedesktop.systemd1 with one unit.
type fake struct {
	conn *dbus.Conn
	unit *prop.Properties

	mu       sync.Mutex
	result   string // state of the unit after the next restart; "": the job never ends, "canceled": the unit is not touched
	restarts []string
	stops    atomic.Int32
	// The next reads and restarts end as if systemd had left the bus: this many before their effect, and after it.
	lostReads, lostRequests, lostReplies atomic.Int32
}

const (
	service  = "org.freedesktop.systemd1"
	path     = dbus.ObjectPath("/org/freedesktop/systemd1")
	manager  = service + ".Manager"
	unit     = "web.service"
	unitPath = dbus.ObjectPath("/org/freedesktop/systemd1/unit/web_2eservice")
	jobPath  = dbus.ObjectPath("/org/freedesktop/systemd1/job/42")
)

func readable(value any) *prop.Prop { return &prop.Prop{Value: value, Emit: prop.EmitFalse} }

func startSystemd1(t *testing.T) *fake {
	t.Helper()
	s := &fake{result: "active"}
	b := bustest.Start(t)
	s.conn = b.Connect()
	if err := s.conn.Export(s, path, manager); err != nil {
		t.Fatal(err)
	}
	var err error
	s.unit, err = prop.Export(s.conn, unitPath, prop.Map{
		service + ".Unit": {
			"LoadState": readable("loaded"), "ActiveState": readable("failed"), "SubState": readable("failed"),
			"InactiveExitTimestampMonotonic": readable(uint64(0)),
			"InvocationID":                   readable([]byte{1, 2, 3}), "WantedBy": readable([]string{}), "RequiredBy": readable([]string{"a.service"}),
		},
		service + ".Service": {
			"Type": readable("oneshot"), "Result": readable("exit-code"), "ExecMainStatus": readable(int32(7)),
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.conn.Export(allProperties{s.unit, s}, unitPath, "org.freedesktop.DBus.Properties"); err != nil {
		t.Fatal(err)
	}
	if err := s.conn.Export(template{}, path+"/unit/web_40_2eservice", "org.freedesktop.DBus.Properties"); err != nil {
		t.Fatal(err)
	}
	if reply, err := s.conn.RequestName(service, dbus.NameFlagDoNotQueue); err != nil || reply != dbus.RequestNameReplyPrimaryOwner {
		t.Fatalf("RequestName returned %v, %v", reply, err)
	}
	return s
}

// allProperties answers GetAll without an interface like systemd does: with the
// properties of all interfaces.
type allProperties struct {
	*prop.Properties
	of *fake
}

var errLeft = dbus.NewError(bus.NoReply, []any{"Message recipient disconnected from message bus without replying"})

func (p allProperties) GetAll(string) (map[string]dbus.Variant, *dbus.Error) {
	if p.of.lostReads.Add(-1) >= 0 {
		return nil, errLeft
	}
	all, err := p.Properties.GetAll(service + ".Unit")
	more, _ := p.Properties.GetAll(service + ".Service")
	maps.Copy(all, more)
	return all, err
}

// template answers as systemd does for a name that it cannot load.
type template struct{}

func (template) GetAll(string) (map[string]dbus.Variant, *dbus.Error) {
	return nil, dbus.NewError(bus.UnknownObject, []any{"Unknown object."})
}

// job is a job of systemd. After its end it is an unknown object.
type job struct{ left atomic.Int32 }

func (j *job) Get(_, name string) (dbus.Variant, *dbus.Error) {
	if j.left.Add(-1) < 0 {
		return dbus.Variant{}, dbus.NewError(bus.UnknownObject, []any{"Unknown object."})
	}
	return dbus.MakeVariant("running"), nil
}

func (s *fake) RestartUnit(name, mode string) (dbus.ObjectPath, *dbus.Error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lostRequests.Add(-1) >= 0 {
		return "", errLeft
	}
	s.restarts = append(s.restarts, name+" "+mode)
	j := &job{}
	j.left.Store(1)
	switch s.result {
	case "":
		j.left.Store(1 << 30)
	case "canceled":
	default:
		s.unit.SetMust(service+".Unit", "InvocationID", []byte{byte(len(s.restarts))})
		s.unit.SetMust(service+".Unit", "InactiveExitTimestampMonotonic", uint64(len(s.restarts)))
		s.unit.SetMust(service+".Unit", "ActiveState", s.result)
	}
	if err := s.conn.Export(j, jobPath, "org.freedesktop.DBus.Properties"); err != nil {
		return "", dbus.MakeFailedError(err)
	}
	if s.lostReplies.Add(-1) >= 0 {
		return "", errLeft
	}
	return jobPath, nil
}

// StopUnit starts the unit if the request is lost.
func (s *fake) StopUnit(_, _ string) (dbus.ObjectPath, *dbus.Error) {
	if s.lostRequests.Add(-1) >= 0 {
		s.unit.SetMust(service+".Unit", "InactiveExitTimestampMonotonic", uint64(1))
		s.unit.SetMust(service+".Unit", "ActiveState", "active")
		return "", errLeft
	}
	s.stops.Add(1)
	return jobPath, nil
}

func (s *fake) next(result string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.result = result
}

func TestRestart(t *testing.T) {
	s := startSystemd1(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var m systemd.Manager
	if err := m.Restart(ctx, unit); err != nil {
		t.Fatal(err)
	}
	s.mu.Lock()
	if want := []string{"web.service replace"}; !slices.Equal(s.restarts, want) {
		t.Errorf("the restarts are %q, want %q", s.restarts, want)
	}
	s.mu.Unlock()
	for result, want := range map[string]string{
		"failed":   "restart of web.service: failed; the unit is failed, exit-code, status 7",
		"canceled": "restart of web.service: systemd did not start it; the unit is ",
	} {
		s.next(result)
		if err := m.Restart(ctx, unit); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%s: Restart returned %v, want %s", result, err, want)
		}
	}
	s.next("")
	short, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
	defer cancel()
	if err := m.Restart(short, unit); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Restart with an endless job returned %v, want DeadlineExceeded", err)
	}
	if err := m.Restart(ctx, "web@.service"); err == nil || !strings.Contains(err.Error(), `"web@.service" is no valid name`) {
		t.Errorf("Restart of a template returned %v", err)
	}
}

func TestRestartHappensOnceThroughAReexec(t *testing.T) {
	for name, lost := range map[string]func(*fake) *atomic.Int32{
		"the read before it": func(s *fake) *atomic.Int32 { return &s.lostReads },
		"the request":        func(s *fake) *atomic.Int32 { return &s.lostRequests },
		"the reply":          func(s *fake) *atomic.Int32 { return &s.lostReplies },
	} {
		t.Run(name+" is lost", func(t *testing.T) {
			s := startSystemd1(t)
			lost(s).Store(2)
			err := systemd.Manager{}.Restart(t.Context(), unit)

			s.mu.Lock()
			defer s.mu.Unlock()
			if err != nil || len(s.restarts) != 1 {
				t.Errorf("Restart returned %v after %d restarts, want one", err, len(s.restarts))
			}
		})
	}
}

// The start that systemd makes after its return is no trace of the stop.
func TestLostStopOfAUnitThatAwaitsItsStartIsRepeated(t *testing.T) {
	s := startSystemd1(t)
	s.lostRequests.Store(1)
	if err := (systemd.Manager{}).Stop(t.Context(), unit); err != nil || s.stops.Load() != 1 {
		t.Errorf("Stop returned %v after %d stops, want one", err, s.stops.Load())
	}
}

func TestNobodyWaitsForABusWithoutSystemd(t *testing.T) {
	bustest.Start(t)
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Second) // less than a call waits for systemd
	defer cancel()
	if _, err := (systemd.Manager{}).Unit(ctx, unit); !bus.IsRefused(err, bus.NoService) || ctx.Err() != nil {
		t.Errorf("Unit returned %v, and its context has the error %v", err, ctx.Err())
	}
}

func TestUnit(t *testing.T) {
	startSystemd1(t)
	var m systemd.Manager
	got, err := m.Unit(t.Context(), unit)
	want := systemdtest.Service(systemdtest.Failed, "010203")
	want.Type, want.OneShot, want.ExitStatus, want.WantedBy, want.RequiredBy = "oneshot", true, 7, []string{}, []string{"a.service"}
	want.ActiveSince, want.StartedAt, want.EndedAt = time.UnixMicro(0), time.UnixMicro(0), time.UnixMicro(0)
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("Unit returned %+v, %v, want %+v", got, err, want)
	}
	if got.String() != "failed, exit-code, status 7" {
		t.Errorf("the unit's text is %q", &got)
	}
	if _, err := m.Unit(t.Context(), "web@.service"); err == nil || !strings.Contains(err.Error(), "lacks its instance") {
		t.Errorf("Unit returned %v for a template", err)
	}
}
