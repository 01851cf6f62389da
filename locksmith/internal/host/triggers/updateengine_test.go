package triggers

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"reflect"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/godbus/dbus/v5"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/boot"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/host/bus/bustest"
)

// engine is a fake update_engine.
type engine struct {
	t    *testing.T
	conn *dbus.Conn
}

func body(operation, version string) []any {
	return []any{int64(1), 0.5, operation, version, int64(2)}
}

// startEngine starts an update_engine that answers GetStatus with the body, which may have any types.
func startEngine(t *testing.T, b *bustest.Bus, body ...any) *engine {
	t.Helper()
	return startEngineThat(t, b, answers(body))
}

// answers returns a method that returns the body.
func answers(body []any) any {
	var types []reflect.Type
	var values []reflect.Value
	for _, v := range append(slices.Clone(body), (*dbus.Error)(nil)) {
		types, values = append(types, reflect.TypeOf(v)), append(values, reflect.ValueOf(v))
	}
	return reflect.MakeFunc(reflect.FuncOf(nil, types, false), func([]reflect.Value) []reflect.Value { return values }).Interface()
}

// startEngineThat starts an update_engine whose method GetStatus is getStatus.
func startEngineThat(t *testing.T, b *bustest.Bus, getStatus any) *engine {
	t.Helper()
	e := &engine{t: t, conn: b.Connect()}
	e.export(getStatus)
	if reply, err := e.conn.RequestName(engineService, dbus.NameFlagDoNotQueue); err != nil || reply != dbus.RequestNameReplyPrimaryOwner {
		t.Fatal(reply, err)
	}
	return e
}

func (e *engine) export(getStatus any) {
	e.t.Helper()
	if err := e.conn.ExportMethodTable(map[string]any{"GetStatus": getStatus}, enginePath, engineManager); err != nil {
		e.t.Fatal(err)
	}
}

// say changes the status and sends the signal.
func (e *engine) say(body ...any) {
	e.export(answers(body))
	emit(e.t, e.conn, body...)
}

func emit(t *testing.T, conn *dbus.Conn, body ...any) {
	t.Helper()
	if err := conn.Emit(enginePath, engineManager+".StatusUpdate", body...); err != nil {
		t.Fatal(err)
	}
}

// listener runs triggers that listen to update_engine, until the end of the test.
func listener(t *testing.T, log *slog.Logger) *Triggers {
	t.Helper()
	s := New(&config.Config{Triggers: config.Triggers{UpdateEngine: true}}, boot.Tracker{}, log)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() { s.Listen(ctx); close(ended) }()
	t.Cleanup(func() { cancel(); <-ended })
	<-s.Changed // now the agent listens, or there is no bus
	return s
}

// await waits until Wanted returns a reason, an error that contains a text, or neither. Only Changed wakes it, as it
// wakes an agent.
func await(t *testing.T, s *Triggers, reason, fails string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	for {
		requests, err := s.Wanted(ctx)
		got := strings.Join(reasonsOf(requests), "; ")
		if got == reason && (err == nil) == (fails == "") && (err == nil || strings.Contains(err.Error(), fails)) {
			return
		}
		if err != nil && got != "" {
			t.Fatalf("Wanted returned a reason and an error: %q, %v", got, err)
		}
		select {
		case <-s.Changed:
		case <-ctx.Done():
			t.Fatalf("Wanted still returns %q, %v; want %q, %q", got, err, reason, fails)
		}
	}
}

const updated = "update_engine: an update to 4081.2.0 is installed"

func TestUpdateEngine(t *testing.T) {
	b := bustest.Start(t)
	s := listener(t, slog.New(slog.DiscardHandler))
	await(t, s, "", "") // no update_engine runs
	e := startEngine(t, b, body("UPDATE_STATUS_IDLE", "0.0.0")...)
	e.say(body("UPDATE_STATUS_DOWNLOADING", "4081.2.0")...)
	e.say(body(needReboot, "4081.2.0")...)
	await(t, s, updated, "")
	e.say(body("UPDATE_STATUS_IDLE", "")...) // an operator has reset the update
	await(t, s, "", "")
	e.say(body(needReboot, "")...)
	await(t, s, "update_engine: an update is installed", "")
}

// TestUpdateEngineAtStart: update_engine sent its signal before the agent listened.
func TestUpdateEngineAtStart(t *testing.T) {
	b := bustest.Start(t)
	startEngine(t, b, body(needReboot, "4081.2.0")...)
	await(t, listener(t, slog.New(slog.DiscardHandler)), updated, "")
}

// TestUpdateEngineRestarts: the update stays installed while no update_engine runs, and the agent listens to the
// next one.
func TestUpdateEngineRestarts(t *testing.T) {
	b := bustest.Start(t)
	e := startEngine(t, b, body(needReboot, "4081.2.0")...)
	s := listener(t, slog.New(slog.DiscardHandler))
	await(t, s, updated, "")
	e.conn.Close()
	barrier(t, s, b)
	await(t, s, updated, "")
	e = startEngine(t, b, body("UPDATE_STATUS_IDLE", "")...)
	await(t, s, "", "")
	e.say(body(needReboot, "4081.2.0")...)
	await(t, s, updated, "")
}

// TestBusRestarts: Wanted returns an error while the bus is down. Afterwards everything works again.
func TestBusRestarts(t *testing.T) {
	b := bustest.Start(t)
	startEngine(t, b, body(needReboot, "4081.2.0")...)
	s := listener(t, slog.New(slog.DiscardHandler))
	await(t, s, updated, "")
	b.Stop()
	await(t, s, "", "bus: connect")
	b.Start()
	await(t, s, updated, "") // no update_engine runs, and its last status stays valid
	e := startEngine(t, b, body("UPDATE_STATUS_IDLE", "")...)
	await(t, s, "", "")
	e.say(body(needReboot, "4081.2.0")...)
	await(t, s, updated, "")
}

func TestNoBus(t *testing.T) {
	b := bustest.Start(t)
	b.Stop()
	s := listener(t, slog.New(slog.DiscardHandler))
	await(t, s, "", "trigger: update_engine: bus: connect")
	b.Start()
	await(t, s, "", "")
}

// TestInvalidStatus: an invalid status is an error until the next valid one.
func TestInvalidStatus(t *testing.T) {
	for name, nonsense := range map[string][]any{
		"nothing":      {},
		"other types":  {int32(1), 0.5, needReboot, "4081.2.0", int64(2)},
		"too little":   {int64(1), 0.5, needReboot},
		"too much":     {int64(1), 0.5, needReboot, "4081.2.0", int64(2), int64(3)},
		"another kind": {[]string{needReboot}, map[string]dbus.Variant{"a": dbus.MakeVariant(1.5)}},
		"structs":      {struct{ A, B string }{needReboot, ""}, int64(1), int64(1), int64(1), int64(1)},
	} {
		t.Run(name, func(t *testing.T) {
			b := bustest.Start(t)
			e := startEngine(t, b, nonsense...)
			s := listener(t, slog.New(slog.DiscardHandler))
			await(t, s, "", "invalid status")
			e.say(body(needReboot, "4081.2.0")...)
			await(t, s, updated, "")
			e.say(nonsense...)
			await(t, s, "", "invalid status")
		})
	}
}

func TestUpdateEngineRefuses(t *testing.T) {
	b := bustest.Start(t)
	refusal := "com.example.No"
	var mu sync.Mutex
	e := startEngineThat(t, b, func() *dbus.Error {
		mu.Lock()
		defer mu.Unlock()
		return dbus.NewError(refusal, nil)
	})
	s := listener(t, slog.New(slog.DiscardHandler))
	await(t, s, "", "com.example.No")
	mu.Lock()
	refusal = bus.UnknownMethod // a replacement that only sends signals
	mu.Unlock()
	await(t, s, "", "")
	emit(t, e.conn, body(needReboot, "4081.2.0")...)
	await(t, s, updated, "")
}

// TestSendNeedReboot: the request stays, even if update_engine reports another status later.
func TestSendNeedReboot(t *testing.T) {
	b := bustest.Start(t)
	s := listener(t, slog.New(slog.DiscardHandler))
	await(t, s, "", "")
	if err := SendNeedReboot(t.Context()); err != nil {
		t.Fatal(err)
	}
	const requested = "update_engine: requested by send-need-reboot"
	await(t, s, requested, "")
	e := startEngine(t, b, body("UPDATE_STATUS_IDLE", "")...)
	e.say(body("UPDATE_STATUS_IDLE", "")...)
	e.conn.Close()
	barrier(t, s, b)
	await(t, s, requested, "")
	b.Stop()
	await(t, s, requested, "")
	if err := SendNeedReboot(t.Context()); err == nil {
		t.Error("SendNeedReboot succeeded without a bus")
	}
}

// TestSendNeedRebootIsTheOldSignal: the signal has the path, name, types and status of the one that CoreOS's
// locksmithctl sends.
func TestSendNeedRebootIsTheOldSignal(t *testing.T) {
	b := bustest.Start(t)
	conn := b.Connect()
	if err := conn.AddMatchSignal(dbus.WithMatchInterface("com.coreos.update1.Manager")); err != nil {
		t.Fatal(err)
	}
	signals := make(chan *dbus.Signal, 10)
	conn.Signal(signals)
	sent := make(chan error, 1)
	go func() { sent <- SendNeedReboot(t.Context()) }()
	for got := range signals {
		if got.Name == "org.freedesktop.DBus.NameAcquired" {
			continue
		}
		if got.Path != "/com/coreos/update1" || got.Name != "com.coreos.update1.Manager.StatusUpdate" ||
			dbus.SignatureOf(got.Body...).String() != "xdssx" || got.Body[2] != "UPDATE_STATUS_UPDATED_NEED_REBOOT" {
			t.Errorf("the signal is %+v", got)
		}
		break
	}
	if err := <-sent; err != nil {
		t.Error(err)
	}
}

// TestStrangers: a request is ignored if its sender has left the bus, or if it is malformed.
func TestStrangers(t *testing.T) {
	b := bustest.Start(t)
	var log lockedBuffer
	s := listener(t, slog.New(slog.NewTextHandler(&log, nil)))
	await(t, s, "", "")
	stranger := b.Connect()
	emit(t, stranger, body("UPDATE_STATUS_IDLE", "")...)
	emit(t, stranger, needReboot)
	emit(t, stranger)
	barrier(t, s, b)
	await(t, s, "", "")
	s.engine.DeliverSignal(engineManager, "StatusUpdate", &dbus.Signal{Sender: ":1.9999", Path: enginePath, Body: body(needReboot, "")})
	barrier(t, s, b)
	await(t, s, "", "")
	for i := range 10 { // any user can send them, so they are logged at most once per minute
		s.engine.DeliverSignal(engineManager, "StatusUpdate", &dbus.Signal{Sender: fmt.Sprintf(":1.%d", 10000+i), Path: enginePath, Body: body(needReboot, "")})
		barrier(t, s, b)
	}
	await(t, s, "", "")
	if got := log.String(); strings.Count(got, "ignored a reboot request") != 1 || !strings.Contains(got, ":1.9999") {
		t.Errorf("want one log message, about :1.9999; the log is\n%s", got)
	}
}

// TestDirectSignals: a signal to one connection bypasses all match rules.
func TestDirectSignals(t *testing.T) {
	for name, c := range map[string]struct {
		iface, member string
		signal        dbus.Signal
	}{
		"another object":    {engineManager, "StatusUpdate", dbus.Signal{Sender: ":1.9", Path: "/com/coreos/update2", Body: body(needReboot, "")}},
		"another signal":    {engineManager, "StatusUpdates", dbus.Signal{Sender: ":1.9", Path: enginePath, Body: body(needReboot, "")}},
		"another interface": {"com.coreos.update2.Manager", "StatusUpdate", dbus.Signal{Sender: ":1.9", Path: enginePath, Body: body(needReboot, "")}},
		"not from the bus":  {"org.freedesktop.DBus", "NameOwnerChanged", dbus.Signal{Sender: ":1.9", Path: "/org/freedesktop/DBus", Body: []any{engineService, "", ":1.9"}}},
		"another service":   {"org.freedesktop.DBus", "NameOwnerChanged", dbus.Signal{Sender: "org.freedesktop.DBus", Path: "/org/freedesktop/DBus", Body: []any{"com.example", "", ":1.9"}}},
	} {
		u := &updateEngine{signals: make(chan signal, 16)}
		u.DeliverSignal(c.iface, c.member, &c.signal)
		if len(u.signals) != 0 {
			t.Errorf("%s: the agent accepted the signal %+v", name, <-u.signals)
		}
	}
}

// TestOtherUsers: only root and the agent's own user can reboot a machine by a signal.
func TestOtherUsers(t *testing.T) {
	self := uint32(os.Geteuid())
	for uid, want := range map[uint32]bool{0: true, self: true, self + 1: false, 1<<32 - 1: false} {
		if mayRequest(uid) != want {
			t.Errorf("mayRequest(%d) = %t", uid, !want)
		}
	}
	testenv.NeedRoot(t) // to send as another user
	testenv.NeedProgram(t, "dbus-send")
	b := bustest.Start(t)
	var log lockedBuffer
	s := listener(t, slog.New(slog.NewTextHandler(&log, nil)))
	await(t, s, "", "")
	send := exec.Command("dbus-send", "--system", "--type=signal", "/com/coreos/update1", "com.coreos.update1.Manager.StatusUpdate",
		"int64:0", "double:0", "string:UPDATE_STATUS_UPDATED_NEED_REBOOT", "string:", "int64:0")
	send.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	if out, err := send.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	barrier(t, s, b)
	await(t, s, "", "")
	if got := log.String(); !strings.Contains(got, "ignored a reboot request") {
		t.Errorf("the ignored request is not in the log:\n%s", got)
	}
}

// TestManyStrangers: the number and the size of unchecked requests are limited.
func TestManyStrangers(t *testing.T) {
	u := &updateEngine{signals: make(chan signal, 16)}
	for i := range 1000 {
		u.DeliverSignal(engineManager, "StatusUpdate", &dbus.Signal{Sender: string(rune('a' + i)), Path: enginePath, Body: body(needReboot, strings.Repeat("x", 1<<16))})
	}
	if first := <-u.signals; len(u.signals) > 20 || len(first.status.why) > maxWhy {
		t.Errorf("%d more requests are queued, and the first has %d bytes", len(u.signals), len(first.status.why))
	}
}

// barrier returns when the listener has handled all earlier signals: it waits until the listener knows the status of a
// new update_engine. No other update_engine may run.
func barrier(t *testing.T, s *Triggers, b *bustest.Bus) {
	t.Helper()
	version := rand.Text()
	was := s.engine.last.Load()
	e := startEngineThat(t, b, func() *dbus.Error { return dbus.NewError(bus.UnknownMethod, nil) })
	emit(t, e.conn, body(needReboot, version)...)
	for last := was; last == nil || !strings.Contains(last.why, version); last = s.engine.last.Load() {
		select {
		case <-s.Changed:
		case <-t.Context().Done():
			t.Fatal("the listener does not receive the signal")
		}
	}
	s.engine.last.Store(was)
	if _, err := e.conn.ReleaseName(engineService); err != nil {
		t.Fatal(err)
	}
}

type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}
