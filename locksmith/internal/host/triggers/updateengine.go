package triggers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"github.com/godbus/dbus/v5"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	engineService = "com.coreos.update1"
	enginePath    = dbus.ObjectPath("/com/coreos/update1")
	engineManager = "com.coreos.update1.Manager"
	needReboot    = "UPDATE_STATUS_UPDATED_NEED_REBOOT"
	theBus        = "org.freedesktop.DBus"

	callTimeout = 10 * time.Second // of one question
	retryDelay  = time.Second      // between two attempts to listen

	maxQueuedSignals = 16
	statusSignature  = "xdssx" // of D-Bus; see parseStatus
)

// updateEngine asks update_engine of CoreOS and Flatcar for its status. A reboot is
// requested while the last status says so, even if update_engine has ended since.
//
// locksmithctl send-need-reboot requests a reboot with the same signal. That request lasts
// until this process ends. Only root and the user of this process may send it.
type updateEngine struct {
	changed chan<- struct{}
	log     *slog.Logger
	signals chan signal // few, so that no sender can fill the memory; others are dropped
	ignored time.Time   // when an ignored request was last logged; owned by listen

	last      atomic.Pointer[status]
	requested atomic.Pointer[time.Time] // when a permitted user last requested a reboot; nil: never
}

// signal is a status with its sender, or says that update_engine has started or ended.
type signal struct {
	sender string
	status status
}

type status struct {
	why     string // it requests a reboot; "": it does not
	version string // of the update; "": unknown
	err     error  // it is invalid
}

// Wanted asks update_engine, or evaluates its last status if it does not run.
func (u *updateEngine) Wanted(ctx context.Context) (Request, error) {
	if requested := u.requested.Load(); requested != nil { // also without the bus: the sender cannot be asked again
		return Request{Why: "requested by send-need-reboot", Made: *requested}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	conn, err := bus.Connect(ctx)
	if err != nil {
		return Request{}, err
	}
	defer conn.Close()
	const method = engineManager + ".GetStatus"
	call := conn.Object(engineService, enginePath).CallWithContext(ctx, method, dbus.FlagNoAutoStart)
	switch err := bus.StoreReply(ctx, method, call); {
	case err == nil:
		u.last.Store(new(parseStatus(call.Body)))
	case bus.IsRefused(err, bus.NoOwner, bus.NoService, bus.NoReply): // it has ended
	case bus.IsRefused(err, bus.UnknownMethod): // a replacement for update_engine may only send signals
	default:
		return Request{}, err
	}
	last := cmp.Or(u.last.Load(), &status{})
	return Request{Why: last.why, For: machine.Release{OS: otherOS(last.version, osRelease()["VERSION_ID"])}}, last.err
}

// parseStatus parses the body of StatusUpdate and of the reply to GetStatus: time of the
// last check for updates, progress, operation, version, and size of the update.
func parseStatus(body []any) status {
	switch {
	case dbus.SignatureOf(body...).String() != statusSignature:
		return status{err: errors.New("invalid status")}
	case body[2] != needReboot:
		return status{}
	case body[3] == "":
		return status{why: "an update is installed"}
	}
	return status{why: line.Of(fmt.Sprintf("an update to %s is installed", body[3]), maxWhy), version: fmt.Sprint(body[3])}
}

// Listen listens to update_engine, if it is a trigger, until ctx ends. It connects again when a
// connection ends.
func (t *Triggers) Listen(ctx context.Context) {
	for t.settings.Triggers.UpdateEngine && ctx.Err() == nil {
		if err := t.engine.listen(ctx); err != nil {
			retry.Sleep(ctx, retryDelay) // Wanted has the same error
		}
		t.engine.notify()
	}
}

func (u *updateEngine) notify() {
	select {
	case u.changed <- struct{}{}:
	default:
	}
}

// listen handles signals until its connection ends.
func (u *updateEngine) listen(ctx context.Context) error {
	conn, err := bus.Connect(ctx, dbus.WithSignalHandler(u))
	if err != nil {
		return err
	}
	defer conn.Close()
	for _, rule := range [][]dbus.MatchOption{
		{dbus.WithMatchInterface(engineManager), dbus.WithMatchMember("StatusUpdate"), dbus.WithMatchObjectPath(enginePath)},
		{dbus.WithMatchSender(theBus), dbus.WithMatchMember("NameOwnerChanged"), dbus.WithMatchArg(0, engineService)},
	} {
		if err := conn.AddMatchSignalContext(ctx, rule...); err != nil {
			return err
		}
	}
	u.notify() // something may have changed before
	for {
		select {
		case s := <-u.signals:
			if err := u.handle(ctx, conn, s); err != nil {
				return err
			}
		case <-conn.Context().Done(): // also when ctx ends
			return nil
		}
	}
}

// DeliverSignal gets one signal after another.
func (u *updateEngine) DeliverSignal(iface, member string, s *dbus.Signal) {
	heard := signal{s.Sender, status{}}
	switch {
	case s.Sender == theBus && member == "NameOwnerChanged" && len(s.Body) == 3 && s.Body[0] == engineService:
	case iface == engineManager && member == "StatusUpdate" && s.Path == enginePath:
		heard.status = parseStatus(s.Body)
	default:
		return
	}
	select {
	case u.signals <- heard:
	default:
	}
}

// handle decides whether a signal counts.
func (u *updateEngine) handle(ctx context.Context, conn *dbus.Conn, s signal) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var owner string // the connection of update_engine, "" if it does not run
	err := bus.Call(ctx, conn.BusObject(), theBus+".GetNameOwner", []any{engineService}, &owner)
	if err != nil && !bus.IsRefused(err, bus.NoOwner) {
		return err
	}
	switch {
	case s.sender == theBus:
	case s.sender == owner:
		u.last.Store(&s.status)
	case s.status.why == "":
		return nil
	default:
		var uid uint32
		err := bus.Call(ctx, conn.BusObject(), theBus+".GetConnectionUnixUser", []any{s.sender}, &uid)
		if err != nil || !mayRequest(uid) {
			if time.Since(u.ignored) >= time.Minute { // any user can send thousands of requests
				u.ignored = time.Now()
				u.log.Warn("ignored a reboot request: only root and the agent's user may send one",
					"connection", s.sender, "uid", uid, "error", err)
			}
			return nil
		}
		u.requested.Store(new(time.Now()))
	}
	u.notify()
	return nil
}

// mayRequest reports whether a user may reboot this machine by a signal: root, or the
// user of this process.
func mayRequest(uid uint32) bool { return uid == 0 || uid == uint32(os.Geteuid()) }

// SendNeedReboot sends the signal with which update_engine reports an installed update,
// like the locksmithctl of CoreOS and Flatcar. It does not know whether an agent listens.
// The call takes a second, or until ctx ends.
func SendNeedReboot(ctx context.Context) error {
	conn, err := bus.Connect(ctx)
	if err == nil {
		defer conn.Close()
		err = conn.Emit(enginePath, engineManager+".StatusUpdate", int64(0), float64(0), needReboot, "", int64(0))
	}
	if err == nil { // the bus answers after it has forwarded the signal
		err = bus.Call(ctx, conn.BusObject(), theBus+".GetId", nil)
	}
	if err != nil {
		return fmt.Errorf("trigger: send need-reboot: %w", err)
	}
	retry.Sleep(ctx, time.Second) // stay on the bus, so that listeners can ask it for the sender's user
	return nil
}
