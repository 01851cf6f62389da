package bus

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	systemdlogin "github.com/coreos/go-systemd/v22/login1"
)

const login1 = "org.freedesktop.login1"

var logind = Object{login1, "/org/freedesktop/login1", login1 + ".Manager", nil}

// Logind reboots the machine, and knows who blocks that. Its methods may be called concurrently.
type Logind struct{}

// Inhibitor is a lock that a program holds against shutdown, sleep and the like.
type Inhibitor struct {
	What string // what it blocks: shutdown, sleep, idle, …, separated by colons
	Who  string // the program, in its own words
	Why  string
	Mode string // block, delay, or, since systemd 257, block-weak
	UID  uint32
	PID  uint32
}

// Inhibitors lists the locks for whose release a shutdown must wait. Only locks of the modes delay and delay-weak end by
// themselves. A block-weak lock counts, although systemd lets root and its owner ignore it: before systemd 257 every
// block lock was like that.
func (Logind) Inhibitors(ctx context.Context) (list []Inhibitor, err error) {
	err = logind.Call(ctx, "ListInhibitors", nil, &list)
	return slices.DeleteFunc(list, func(i Inhibitor) bool {
		return strings.HasPrefix(i.Mode, "delay") || !slices.Contains(strings.Split(i.What, ":"), "shutdown")
	}), err
}

// IsShuttingDown reports whether a shutdown is in progress, also one that somebody else has
// requested.
func (Logind) IsShuttingDown(ctx context.Context) (is bool, err error) {
	err = logind.Property(ctx, "PreparingForShutdown", &is)
	return is, err
}

// Session is a login session of a person or a program.
type Session struct {
	ID         string
	UID        uint32
	User       string    // name
	TTY        string    // empty if there is none
	RemoteHost string    // as reported at login; empty if there is none
	Class      string    // user, greeter, lock-screen, background, manager, and later ones
	State      string    // online, active, closing
	Since      time.Time // of the login
	Desktop    string    // XDG_SESSION_DESKTOP of the process that has opened the session
	Scope      string    // the unit that has its processes
	Service    string    // of PAM, such as sshd or su-l
}

// isUser reports whether the session may belong to a person who would notice a reboot: it is not closing, and systemd
// does not use its class for programs.
func (s Session) isUser() bool {
	class, _, _ := strings.Cut(s.Class, "-") // background-light, manager-early
	return s.State != "closing" && s.Class != "lock-screen" && !slices.Contains([]string{"greeter", "background", "manager", "none"}, class)
}

// String names a session like who(1).
func (s Session) String() string {
	name := cmp.Or(s.User, fmt.Sprintf("user %d", s.UID))
	switch {
	case s.RemoteHost != "":
		return name + " from " + s.RemoteHost
	case s.TTY != "":
		return name + " on " + s.TTY
	}
	return name
}

// Sessions lists the sessions that may belong to people.
func (l Logind) Sessions(ctx context.Context) ([]Session, error) {
	all, err := l.AllSessions(ctx)
	return slices.DeleteFunc(all, func(s Session) bool { return !s.isUser() }), err
}

// AllSessions also lists the sessions of programs, and those in which only background processes are left.
func (Logind) AllSessions(ctx context.Context) (sessions []Session, err error) {
	var listed []systemdlogin.Session
	if err := logind.Call(ctx, "ListSessions", nil, &listed); err != nil {
		return nil, err
	}
	for _, one := range listed {
		s := Session{ID: one.ID, UID: one.UID, User: one.User}
		var since uint64 // µs since 1970
		all, err := AllProperties(ctx, login1, one.Path)
		if err == nil {
			err = all.Store(map[string]any{
				"TTY": &s.TTY, "RemoteHost": &s.RemoteHost, "Class": &s.Class, "State": &s.State, "Timestamp": &since,
				"Desktop": &s.Desktop, "Scope": &s.Scope, "Service": &s.Service,
			})
		}
		if IsRefused(err, UnknownObject) {
			continue // it has ended since it was listed
		}
		if err != nil {
			return nil, fmt.Errorf("logind: session %s: %w", one.ID, err)
		}
		s.Since = time.UnixMicro(int64(since))
		sessions = append(sessions, s)
	}
	return sessions, nil
}
