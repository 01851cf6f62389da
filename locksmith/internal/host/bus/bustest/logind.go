package bustest

import (
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	systemdlogin "github.com/coreos/go-systemd/v22/login1"
	"github.com/godbus/dbus/v5"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
)

const (
	path    = dbus.ObjectPath("/org/freedesktop/login1")
	manager = "org.freedesktop.login1.Manager"
)

// State is what the fake answers, and what it was told.
type State struct {
	Inhibitors []bus.Inhibitor
	Sessions   []bus.Session
	Ended      string   // id of a session that ends after it is listed
	Flags      uint64   // known to RebootWithFlags: 1 << 2 since systemd 254
	Preparing  bool     // for a shutdown
	Reboots    []uint64 // flags of every accepted request; 0 for the method Reboot, which has none
	Scheduled  Scheduled
	Wall       Wall
	Broadcasts []string // sent to all logged-in users

	refusals map[string]*dbus.Error // by method
	onReboot func()
}

// Wall is the message to all logged-in users at a shutdown.
type Wall struct {
	Text    string
	Enabled bool
}

// Scheduled is a scheduled shutdown, in the form of the property.
type Scheduled struct {
	Kind string // empty for none
	At   uint64 // µs since 1970
}

var nothing = Scheduled{At: math.MaxUint64}

// Logind answers as logind of systemd 252 does for root. Its methods may be called concurrently.
type Logind struct {
	Bus   *Bus
	conn  *dbus.Conn
	mu    sync.Mutex // guards state
	state State
}

// StartLogind starts a bus, and a logind on it that allows everything. Nobody is logged in. Like the
// real logind, it begins a reboot before it answers the request. Both end with the test.
func StartLogind(t testing.TB) *Logind {
	t.Helper()
	return Start(t).StartLogind()
}

// StartLogind is [StartLogind] on this bus.
func (b *Bus) StartLogind() *Logind {
	b.t.Helper()
	l := &Logind{Bus: b, state: State{Flags: 1<<0 | 1<<1, Scheduled: nothing, refusals: map[string]*dbus.Error{}}}
	l.OnReboot(func() { l.Prepare(true) })
	l.Run()
	return l
}

// Run connects logind to the bus, again after the bus was stopped and started.
func (l *Logind) Run() {
	l.conn = l.Bus.Serve("org.freedesktop.login1", path, manager, service{l})
	l.Bus.ServeProperties(l.conn, path, service{l})
}

// End disconnects logind from the bus, like a crash. Run starts it again.
func (l *Logind) End() { l.conn.Close() }

// Set changes the state.
func (l *Logind) Set(change func(*State)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change(&l.state)
}

// State returns the state.
func (l *Logind) State() (state State) {
	l.Set(func(s *State) { state = *s })
	return state
}

// SetSessions sets who is logged in.
func (l *Logind) SetSessions(list ...bus.Session) { l.Set(func(s *State) { s.Sessions = list }) }

// Refuse makes a method of the manager return an error from now on. An empty name stops that.
func (l *Logind) Refuse(method, name, text string) {
	l.Set(func(s *State) {
		delete(s.refusals, method)
		if name != "" {
			s.refusals[method] = dbus.NewError(name, []any{text})
		}
	})
}

// OnReboot sets what happens after an accepted request for a reboot, before the answer.
// It may call Prepare and Bus.Stop.
func (l *Logind) OnReboot(do func()) { l.Set(func(s *State) { s.onReboot = do }) }

// Prepare begins a shutdown, or cancels it.
func (l *Logind) Prepare(start bool) { l.Set(func(s *State) { s.Preparing = start }) }

// service has the methods of logind's interfaces.
type service struct{ l *Logind }

// do changes the state, unless the test refuses the method.
func (v service) do(method string, change func(*State)) (refusal *dbus.Error) {
	v.l.Set(func(s *State) {
		refusal = s.refusals[method]
		if refusal == nil && change != nil {
			change(s)
		}
	})
	return refusal
}

func (v service) ListInhibitors() ([]bus.Inhibitor, *dbus.Error) {
	return v.l.State().Inhibitors, v.do("ListInhibitors", nil)
}

func (v service) ListSessions() (list []systemdlogin.Session, _ *dbus.Error) {
	for _, s := range v.l.State().Sessions {
		list = append(list, systemdlogin.Session{ID: s.ID, UID: s.UID, User: s.User, Path: path + "/session/" + dbus.ObjectPath(s.ID)})
	}
	return list, v.do("ListSessions", nil)
}

func (v service) SetWallMessage(text string, enable bool) *dbus.Error {
	return v.do("SetWallMessage", func(s *State) { s.Wall = Wall{text, enable} })
}

const warningLead = 15 * time.Minute // logind does not announce a shutdown earlier

func (v service) ScheduleShutdown(kind string, at uint64) *dbus.Error {
	return v.do("ScheduleShutdown", func(s *State) {
		s.Scheduled = Scheduled{strings.TrimPrefix(kind, "dry-"), at} // the property of systemd 252 does not show the dry run
		when := time.UnixMicro(int64(at)).UTC().Format(time.DateTime)
		if time.Until(time.UnixMicro(int64(at))) < warningLead {
			s.broadcast(fmt.Sprintf("%s The system will %s at %s!", s.Wall.Text, s.Scheduled.Kind, when))
		}
	})
}

func (v service) CancelScheduledShutdown() (was bool, err *dbus.Error) {
	err = v.do("CancelScheduledShutdown", func(s *State) {
		was = s.Scheduled.Kind != ""
		if was {
			s.broadcast("System shutdown has been cancelled")
		}
		s.Scheduled = nothing
	})
	return was, err
}

// broadcast sends a message to all logged-in users, if that is enabled.
func (s *State) broadcast(text string) {
	if s.Wall.Enabled {
		s.Broadcasts = append(s.Broadcasts, text)
	}
}

func (v service) Reboot(bool) *dbus.Error { return v.reboot("Reboot", 0) }

func (v service) RebootWithFlags(flags uint64) *dbus.Error { return v.reboot("RebootWithFlags", flags) }

func (v service) reboot(method string, flags uint64) *dbus.Error {
	blocks := func(i bus.Inhibitor) bool { // before systemd 257, root's own do not apply to root
		return i.Mode == "block" && i.UID != 0 && strings.Contains(i.What, "shutdown")
	}
	switch s, refusal := v.l.State(), v.do(method, nil); {
	case refusal != nil:
		return refusal
	case flags&^s.Flags != 0:
		return dbus.NewError(bus.InvalidArgs, []any{"Invalid flags parameter"})
	case s.Preparing:
		return dbus.NewError("org.freedesktop.login1.OperationInProgress", []any{"There's already a shutdown or sleep operation in progress"})
	case flags&1 != 0 && slices.ContainsFunc(s.Inhibitors, blocks):
		return dbus.NewError("org.freedesktop.DBus.Error.AccessDenied", []any{"Access denied to root due to active block inhibitor"})
	}
	v.l.Set(func(s *State) { s.Reboots = append(s.Reboots, flags) })
	v.l.State().onReboot()
	return nil
}

// Get returns a property of the manager.
func (v service) Get(iface, name string) (dbus.Variant, *dbus.Error) {
	s := v.l.State()
	value := map[string]any{"PreparingForShutdown": s.Preparing, "ScheduledShutdown": s.Scheduled, "WallMessage": s.Wall.Text}[name]
	if iface != manager || value == nil {
		return dbus.Variant{}, dbus.NewError("org.freedesktop.DBus.Error.UnknownProperty", []any{name})
	}
	return dbus.MakeVariant(value), v.do("Get "+name, nil)
}

// GetAll returns the properties of a session.
func (v service) GetAll(m dbus.Message, _ string) (map[string]any, *dbus.Error) {
	at, _ := m.Headers[dbus.FieldPath].Value().(dbus.ObjectPath)
	for _, s := range v.l.State().Sessions {
		if s.ID == filepath.Base(string(at)) && s.ID != v.l.State().Ended {
			return map[string]any{
				"TTY": s.TTY, "RemoteHost": s.RemoteHost, "Class": s.Class, "State": s.State, "Timestamp": uint64(s.Since.UnixMicro()),
				"Desktop": s.Desktop, "Scope": s.Scope, "Service": s.Service,
			}, nil
		}
	}
	return nil, dbus.NewError(bus.UnknownObject, []any{"Unknown object"})
}
