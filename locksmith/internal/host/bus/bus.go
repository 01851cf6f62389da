// Package bus calls services on the system's D-Bus message bus, above all [Logind] and [Systemd]. The names are those
// of org.freedesktop.login1(5) and org.freedesktop.systemd1(5) in systemd 252. Comments mark those of later versions.
//
// Each question opens a new connection, which takes about a millisecond. So a restart of the
// bus does no harm. Only a listener for signals keeps its connection.
package bus

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/godbus/dbus/v5"
)

// Connect opens a connection to the system bus, at $DBUS_SYSTEM_BUS_ADDRESS if that is
// set. The connection ends with ctx, and when it is closed.
func Connect(ctx context.Context, options ...dbus.ConnOption) (*dbus.Conn, error) {
	conn, err := dbus.ConnectSystemBus(append(options, dbus.WithContext(ctx))...)
	if err != nil {
		return nil, fmt.Errorf("bus: connect: %w", causeOf(ctx, err))
	}
	return conn, nil
}

// Names of errors that the bus itself returns.
const (
	NoOwner       = "org.freedesktop.DBus.Error.NameHasNoOwner"
	NoService     = "org.freedesktop.DBus.Error.ServiceUnknown"
	UnknownMethod = "org.freedesktop.DBus.Error.UnknownMethod"
	UnknownObject = "org.freedesktop.DBus.Error.UnknownObject"
	InvalidArgs   = "org.freedesktop.DBus.Error.InvalidArgs"
	NoReply       = "org.freedesktop.DBus.Error.NoReply"
)

// IsRefused reports whether err is an error reply with one of these names.
func IsRefused(err error, names ...string) bool {
	refused, ok := errors.AsType[dbus.Error](err)
	return ok && slices.Contains(names, refused.Name)
}

// IsAway reports whether a call has failed because its service is not on the bus, or has left it without a reply.
func IsAway(err error) bool {
	const notActivated = "org.freedesktop.DBus.Error.Spawn.ChildExited"
	return IsRefused(err, NoOwner, NoService, NoReply, notActivated) || errors.Is(err, ErrEnded)
}

// Call calls a method and stores its reply in results; godbus converts the values.
// Without results it accepts any reply. An error reply, from the service or from the bus
// if there is no service, is a [dbus.Error]. After any other error, the call may or may
// not have been executed.
func Call(ctx context.Context, object dbus.BusObject, method string, args []any, results ...any) error {
	return StoreReply(ctx, method, object.CallWithContext(ctx, method, 0, args...), results...)
}

const properties = "org.freedesktop.DBus.Properties"

// object is an interface of an object of a service.
type object struct {
	service string
	path    dbus.ObjectPath
	iface   string
	conn    *dbus.Conn // nil: each call opens a new one
}

// call is Call for a method of the object's interface.
func (o object) call(ctx context.Context, method string, args []any, results ...any) (err error) {
	if o.conn == nil {
		if o.conn, err = Connect(ctx); err != nil {
			return err
		}
		defer o.conn.Close()
	}
	return Call(ctx, o.conn.Object(o.service, o.path), o.iface+"."+method, args, results...)
}

func (o object) property(ctx context.Context, name string, value any) error {
	return object{o.service, o.path, properties, o.conn}.call(ctx, "Get", []any{o.iface, name}, value)
}

// StoreReply stores the reply to a call that has ended, like Call.
func StoreReply(ctx context.Context, method string, call *dbus.Call, results ...any) error {
	refused, isRefused := errors.AsType[dbus.Error](call.Err)
	switch {
	case isRefused && len(refused.Body) > 0: // its text does not contain its name
		return fmt.Errorf("bus: %s: %w (%s)", method, refused, refused.Name)
	case isRefused:
		return fmt.Errorf("bus: %s: %w", method, refused)
	case call.Err != nil:
		return fmt.Errorf("bus: %s: %w", method, causeOf(ctx, call.Err))
	case len(results) == 0:
		return nil
	}
	if err := call.Store(results...); err != nil {
		return fmt.Errorf("bus: %s: read the answer: %w", method, err)
	}
	return nil
}

// allProperties returns the properties of all interfaces of an object, and stores some of
// them in values, by name. If one of these is missing, that is an error.
func allProperties(ctx context.Context, service string, path dbus.ObjectPath, values map[string]any) (map[string]dbus.Variant, error) {
	var all map[string]dbus.Variant
	if err := (object{service, path, properties, nil}).call(ctx, "GetAll", []any{""}, &all); err != nil {
		return nil, err
	}
	for name, value := range values {
		v, exists := all[name]
		if o, isOptional := value.(optional); isOptional {
			if !exists {
				continue
			}
			value = o.value
		}
		if !exists {
			return nil, fmt.Errorf("bus: there is no property %s", name)
		}
		if err := v.Store(value); err != nil {
			return nil, fmt.Errorf("bus: read property %s: %w", name, err)
		}
	}
	return all, nil
}

// optional marks a value for allProperties whose property older versions of systemd lack.
type optional struct{ value any }

// ErrEnded says that the connection has ended: the bus was stopped, or has disconnected
// this process.
var ErrEnded = errors.New("the connection to the bus has ended")

// causeOf returns why a call has failed. It replaces the different errors of a closed
// connection with ErrEnded.
func causeOf(ctx context.Context, err error) error {
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.Is(err, io.EOF), errors.Is(err, dbus.ErrClosed):
		return ErrEnded
	}
	return err
}
