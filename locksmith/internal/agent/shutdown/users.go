package shutdown

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/godbus/dbus/v5"

	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes/human"
)

// With blockers.users, people who are logged in delay the reboot: for a grace period in which they are warned, or without one until
// they log out. This file keeps that period, and sends the warnings through logind.

// gracePeriod is the time that logged-in users have between a warning and the reboot:
//
//	nobody ──► somebody: warn, wait ──► the time is over: reboot
//	  ▲            │    ▲    │
//	  └── all left ┘    └────┘ somebody came, or the time is nearly over: warn again, for the same time
//
// The time counts from the first warning. Users who log in later do not extend it.
type gracePeriod struct {
	until  time.Time     // when the machine may reboot; zero: nobody was warned
	remind time.Time     // when the next warning is due
	warned []bus.Session // the sessions that existed at the last warning
}

// Limits of the text that says who is logged in.
const (
	maxUsersShown = 10
	maxUsersBytes = 500
)

// observe advances the period with the sessions that exist now. why says who delays the reboot, and is "" if nobody does. warn says
// that a warning is due. With a period of 0, users delay the reboot until they log out.
func (g *gracePeriod) observe(now time.Time, period time.Duration, sessions []bus.Session) (why string, warn bool) {
	var who []string
	hasNewcomer := false
	for _, s := range sessions {
		who = append(who, s.String())
		hasNewcomer = hasNewcomer || !slices.ContainsFunc(g.warned, func(w bus.Session) bool { return w.ID == s.ID })
	}
	why = "logged in: " + line.Of(line.Few(who, ", ", maxUsersShown), maxUsersBytes)

	switch {
	case len(sessions) == 0: // whoever logs in next gets a whole period
		*g = gracePeriod{}
		return "", false
	case period == 0: // there is no time to announce
		return why, false
	case g.until.IsZero(): // this is the first warning
		g.until = now.Add(period)
	case !now.Before(g.until): // the time is over
		return "", false
	}

	g.warned = sessions
	warn = hasNewcomer || !now.Before(g.remind)
	if warn {
		g.remind = g.nextReminder(now)
	}
	return why + "; the reboot waits until " + human.Time(g.until), warn
}

// nextReminder returns the next of the times at which 14, 10, 5, 2 or 1 minutes are left.
// logind broadcasts no warning earlier than 15 minutes before the reboot.
func (g *gracePeriod) nextReminder(now time.Time) time.Time {
	for _, minutes := range []time.Duration{14, 10, 5, 2, 1} {
		if t := g.until.Add(-minutes * time.Minute); t.After(now) {
			return t
		}
	}
	return g.until
}

// WarnUsers tells logged-in users why the machine reboots, and returns who delays that. left is the rest of their grace period. If it
// is 0, the reasons block the reboot for an unknown time. The sessions of the operator who has asked for the reboot do not count.
func (n *Notice) WarnUsers(ctx context.Context, wanted string, operator bus.Person, now time.Time) (why reason.List, left time.Duration) {
	users := &n.Settings.Blockers.Users
	if !users.Block {
		return nil, 0
	}

	ctx, cancel := context.WithTimeout(ctx, setup.CheckTimeout)
	defer cancel()
	sessions, err := n.Machine.Sessions(ctx)
	if err != nil {
		return reason.List{reason.New(reason.LoggedIn, "cannot find out who is logged in: "+err.Error())}, 0
	}

	who, warn := n.grace.observe(now, users.Grace, operator.Others(sessions))
	switch {
	case who == "":
		return nil, 0
	case users.Grace == 0:
		return reason.List{reason.New(reason.LoggedIn, who)}, 0
	case warn:
		if err := n.Machine.Warn(ctx, cmp.Or(users.Message, "This machine reboots: "+wanted), n.grace.until); err != nil {
			return reason.List{reason.New(reason.LoggedIn, "cannot warn logged-in users: "+err.Error())}, 0
		}
	}
	return reason.List{{Code: reason.LoggedIn, Detail: who, Until: n.grace.until.UTC()}}, n.grace.until.Sub(now)
}

// Unwarn tells users who were warned that the reboot is cancelled.
func (n *Notice) Unwarn(ctx context.Context) error {
	if n.grace.until.IsZero() {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, setup.CheckTimeout)
	defer cancel()
	err := n.Machine.Unwarn(ctx, n.grace.until)
	if _, refused := errors.AsType[dbus.Error](err); err != nil && !refused {
		return err // the warning may have left a scheduled shutdown that logind would execute
	}

	// If logind has refused, asking again will not help.
	n.Warn("cannot cancel the reboot warning", err)
	n.grace = gracePeriod{}
	return nil
}
