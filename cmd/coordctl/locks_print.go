package main

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/coordd/coordd/recipes"
)

// listing holds the places below one name of a kind.
type listing struct {
	Kind string `json:"kind"`
	recipes.Listing
}

// listings are the holders and waiters at a time of the local clock.
type listings struct {
	Listings []listing `json:"listings"`
	now      time.Time
	readable []recipes.Kind // kinds that the user may read
}

// result has one line per name in simple output, and below it one line per holder or waiter.
func (r listings) result() result {
	return result{json: r, text: func(t *text) {
		t.table("Kind", "Name", "Limit", "State", "Age", "Who", "Details")
		for _, l := range r.Listings {
			t.listing(l, r.now)
		}
		t.align(0)
	}}
}

func (t *text) listing(l listing, now time.Time) {
	name, limit := t.cell([]byte(l.Name)), ""
	t.linef("%s %s%s", l.Kind, name, l.usage())
	t.quoted("Kind", l.Kind)
	t.quoted("Name", l.Name)
	if l.Limit != nil {
		limit = fmt.Sprint(*l.Limit)
		t.field("Limit", limit)
	}
	if len(l.Places) == 0 {
		t.row(l.Kind, name, limit, "free", "", "", "")
	}
	for _, p := range l.Places {
		age := "?" // since the attempt began
		if !p.Holder.Since.IsZero() {
			age = ageText(now.Sub(p.Holder.Since))
		}
		holder, more := who(t, p.Holder), details(t, l.Kind, p, now)
		t.linef("  %s\t%s\t%s\t%s", p.State, age, holder, more)
		t.row(l.Kind, name, limit, p.State, age, holder, more)
		t.place(p)
	}
}

// usage returns how many slots of a semaphore are taken, "" for other kinds.
func (l *listing) usage() string {
	if l.Limit == nil {
		return ""
	}
	taken := int64(0)
	for _, p := range l.Places {
		if p.State != recipes.Waiting {
			taken += p.Holder.Weight
		}
	}
	return fmt.Sprintf(", %d of %d taken", taken, *l.Limit)
}

// ageText rounds a duration to a readable precision.
func ageText(d time.Duration) string {
	d = max(d, 0).Truncate(time.Second)
	hours, minutes := int(d.Hours()), int(d.Minutes())%60
	switch {
	case hours >= 24:
		return fmt.Sprintf("%dd%dh", hours/24, hours%24)
	case hours > 0:
		return fmt.Sprintf("%dh%dm", hours, minutes)
	}
	return d.String()
}

// who describes a holder: its identity, and its host and process unless the identity is just these.
func who(t *text, h recipes.Holder) string {
	at := fmt.Sprintf("%s/%d", h.Host, h.PID)
	switch h.Identity {
	case at:
		return t.cell([]byte(at))
	case "":
		return "?"
	}
	return fmt.Sprintf("%s (%s)", t.cell([]byte(h.Identity)), t.cell([]byte(at)))
}

// details returns the remaining information about a place.
func details(t *text, kind string, p recipes.Place, now time.Time) string {
	var parts []string
	if has := has(t, kind, p); has != "" {
		parts = append(parts, has)
	}
	if p.Holder.Reason != "" {
		parts = append(parts, strconv.Quote(p.Holder.Reason))
	}
	if p.AskedBy != nil {
		parts = append(parts, asked(t, *p.AskedBy))
	}
	if ahead := p.Holder.Since.Sub(now); ahead >= time.Second {
		parts = append(parts, "its clock is ahead by "+ageText(ahead)+" or more")
	}
	return strings.Join(parts, ", ")
}

// has describes what a place holds or waits for: a shared lock, slots, a proclaimed value or an item.
func has(t *text, kind string, p recipes.Place) string {
	switch {
	case p.Holder.Slots != "":
		return "slots " + t.cell([]byte(p.Holder.Slots))
	case p.Holder.Weight > 0:
		return fmt.Sprintf("weight %d", p.Holder.Weight)
	case p.Holder.Item != "":
		return "item " + t.cell([]byte(p.Holder.Item))
	case p.Value != "":
		return "value " + strconv.Quote(p.Value)
	case kind == "lock" && p.Shared:
		return "shared"
	}
	return ""
}

// asked names the client that asks for a release, and its reason.
func asked(t *text, h recipes.Holder) string {
	text := "asked to release by " + who(t, h)
	if h.Reason != "" {
		text += ": " + strconv.Quote(h.Reason)
	}
	return text
}

func (t *text) place(p recipes.Place) {
	t.quoted("State", string(p.State))
	t.quoted("Key", p.Key)
	t.field("Revision", p.Revision)
	t.field("Lease", t.leaseID(int64(p.Lease)))
	t.field("Shared", p.Shared)
	t.quoted("Value", p.Value)
	t.holder("", p.Holder)
	if p.AskedBy != nil {
		t.holder("AskedBy", *p.AskedBy)
	}
}

func (t *text) holder(prefix string, h recipes.Holder) {
	t.quoted(prefix+"Identity", h.Identity)
	t.quoted(prefix+"Host", h.Host)
	t.field(prefix+"PID", h.PID)
	t.field(prefix+"Since", h.Since.Format(time.RFC3339Nano))
	t.quoted(prefix+"Reason", h.Reason)
	if prefix == "" {
		t.field("Weight", h.Weight)
		t.quoted("Slots", h.Slots)
		t.quoted("Item", h.Item)
	}
}
