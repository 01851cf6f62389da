package locks

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
	"github.com/coordd/coordd/recipes/human"
)

// listing holds the places below one name of a kind.
type listing struct {
	Kind string `json:"kind"`
	admin.Listing
}

// listings are the holders and waiters at a time of the local clock.
type listings struct {
	Listings []listing `json:"listings"`
	barriers
	Shares   shares `json:"shares,omitempty"`
	now      time.Time
	readable []admin.KindListing // all that the user may read
}

// result has one line per name in simple output, and below it one line per holder or waiter.
func (r listings) result() output.Result {
	return output.Result{JSON: r, Text: func(t *output.Text) {
		t.Table("Kind", "Name", "Limit", "State", "Age", "Who", "Details")
		for _, l := range r.Listings {
			writeListing(t, l, r.now)
		}
		r.barriers.write(t, r.now)
		r.Shares.write(t, r.now)
		t.Align(0)
	}}
}

func writeListing(t *output.Text, l listing, now time.Time) {
	name, limit, usage := t.Cell([]byte(l.Name)), "", ""
	t.Quoted("Kind", l.Kind)
	t.Quoted("Name", l.Name)
	if l.Limit != nil {
		limit, usage = fmt.Sprint(*l.Limit), fmt.Sprintf(", %d of %d taken", l.taken(), *l.Limit)
		t.Field("Limit", limit)
	}
	t.Linef("%s %s%s", l.Kind, name, usage)
	if len(l.Places) == 0 {
		t.Row(l.Kind, name, limit, "free", "", "", "")
	}
	for _, p := range l.Places {
		age, holder, more := ageOf(p.Holder, now), who(t, p.Holder), details(t, l, p, now)
		t.Linef("  %s\t%s\t%s\t%s", p.State, age, holder, more)
		t.Row(l.Kind, name, limit, p.State, age, holder, more)
		writePlace(t, p)
	}
	if l.blockedBy() != "" {
		t.Linef("  Hint: %s", blockedAdvice)
	}
}

// ageOf returns the time since an attempt began.
func ageOf(h recipes.Holder, now time.Time) string {
	if h.Since.IsZero() {
		return "?"
	}
	return human.Age(now.Sub(h.Since))
}

// blockedAdvice says what to do about a key that blocks a lock.
const blockedAdvice = "wait if that key belongs to another lock; otherwise move or delete it, or use another name for the lock"

// blockedBy returns a key that a waiter waits for although it belongs to no place, or "".
func (l listing) blockedBy() string {
	for _, p := range l.Places {
		if p.State == recipes.Waiting && p.BlockedBy != "" {
			return p.BlockedBy
		}
	}
	return ""
}

// taken returns how many slots of a semaphore are taken.
func (l listing) taken() (slots int64) {
	for _, p := range l.Places {
		if p.State != recipes.Waiting {
			slots += p.Holder.Weight
		}
	}
	return slots
}

// who describes a holder: its identity, and its host and process unless the identity is just these.
func who(t *output.Text, h recipes.Holder) string {
	at := fmt.Sprintf("%s/%d", h.Host, h.PID)
	switch h.Identity {
	case at:
		return t.Cell([]byte(at))
	case "":
		return "?"
	}
	return fmt.Sprintf("%s (%s)", t.Cell([]byte(h.Identity)), t.Cell([]byte(at)))
}

// details describes what a place holds or waits for (slots, an item, a proclaimed value or a shared lock), and the rest.
func details(t *output.Text, l listing, p recipes.Place, now time.Time) string {
	var parts []string
	switch {
	case p.Holder.Slots != "":
		parts = append(parts, "slots "+t.Cell([]byte(p.Holder.Slots)))
	case p.Holder.Weight > 0:
		parts = append(parts, fmt.Sprintf("weight %d", p.Holder.Weight))
	case p.Holder.Item != "":
		parts = append(parts, "item "+t.Cell([]byte(p.Holder.Item)))
	case p.Value != "":
		parts = append(parts, "value "+strconv.Quote(p.Value))
	case l.Kind == "lock" && p.Shared:
		parts = append(parts, "shared")
	}
	if p.Holder.Reason != "" {
		parts = append(parts, strconv.Quote(p.Holder.Reason))
	}
	switch {
	case p.State == recipes.Unknown && p.BlockedBy != "":
		parts = append(parts, "may be blocked by the key "+strconv.Quote(p.BlockedBy))
	case p.State == recipes.Unknown:
		parts = append(parts, "first in the queue; cannot read all keys below "+strconv.Quote(l.Name+"/"))
	case p.BlockedBy != "":
		parts = append(parts, "blocked by the key "+strconv.Quote(p.BlockedBy))
	}
	if p.AskedBy != nil {
		parts = append(parts, asked(t, *p.AskedBy))
	}
	if ahead := p.Holder.Since.Sub(now); ahead >= time.Second {
		parts = append(parts, "its clock is ahead by "+human.Age(ahead)+" or more")
	}
	return strings.Join(parts, ", ")
}

// asked names the client that asks for a release, and its reason.
func asked(t *output.Text, h recipes.Holder) string {
	text := "asked to release by " + who(t, h)
	if h.Reason != "" {
		text += ": " + strconv.Quote(h.Reason)
	}
	return text
}

func writePlace(t *output.Text, p recipes.Place) {
	t.Quoted("State", string(p.State))
	t.Quoted("Key", p.Key)
	t.Field("Revision", p.Revision)
	t.Field("Lease", t.LeaseID(int64(p.Lease)))
	t.Field("Shared", p.Shared)
	t.Quoted("Value", p.Value)
	writeHolder(t, "", p.Holder)
	t.Field("Weight", p.Holder.Weight)
	t.Quoted("Slots", p.Holder.Slots)
	t.Quoted("Item", p.Holder.Item)
	if p.AskedBy != nil {
		writeHolder(t, "AskedBy", *p.AskedBy)
	}
	if p.BlockedBy != "" {
		t.Quoted("BlockedBy", p.BlockedBy)
	}
}

func writeHolder(t *output.Text, prefix string, h recipes.Holder) {
	t.Quoted(prefix+"Identity", h.Identity)
	t.Quoted(prefix+"Host", h.Host)
	t.Field(prefix+"PID", h.PID)
	t.Field(prefix+"Since", h.Since.Format(time.RFC3339Nano))
	t.Quoted(prefix+"Reason", h.Reason)
}
