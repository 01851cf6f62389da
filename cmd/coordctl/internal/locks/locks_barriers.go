package locks

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
)

// barriers is what coordctl locks shows besides holders and waiters. It has its own fields in JSON and its own words for
// states, so that a script that counts holders or waiters counts none of it.
type barriers struct {
	Barriers []closedBarrier `json:"barriers,omitempty"`
	Rounds   []round         `json:"rounds,omitempty"`
	Latches  []latch         `json:"latches,omitempty"`
}

type closedBarrier struct {
	Name     string         `json:"name"`
	ClosedBy recipes.Holder `json:"closed_by"`
}

// round is a round of a double barrier.
type round struct {
	Name    string  `json:"name"`
	Open    bool    `json:"open"`
	Needs   int64   `json:"needs,omitempty"` // the number of parties, until the round opens
	Parties []party `json:"parties"`
}

type party struct {
	State  string         `json:"state"`
	Holder recipes.Holder `json:"holder"`
}

// partyStates has the word for each state that recipes gives a party.
var partyStates = map[recipes.State]string{recipes.Waiting: "entered", recipes.Unknown: unconfirmed, recipes.Holding: "working"}

const unconfirmed = "unconfirmed"

type latch struct {
	Name    string   `json:"name"`
	Count   int64    `json:"count"`
	Missing int64    `json:"missing"`
	Done    []string `json:"done"`
}

func closedBarrierOf(l admin.Listing) closedBarrier {
	return closedBarrier{Name: l.Name, ClosedBy: l.Places[0].Holder}
}

func roundOf(l admin.Listing) round {
	r := round{Name: l.Name, Open: l.Limit == nil}
	if !r.Open {
		r.Needs = *l.Limit
	}
	for _, p := range l.Places {
		r.Parties = append(r.Parties, party{partyStates[p.State], p.Holder})
	}
	return r
}

func latchOf(l admin.Listing) latch {
	done := []string{}
	for _, p := range l.Places {
		done = append(done, p.Value)
	}
	return latch{Name: l.Name, Count: *l.Limit, Missing: max(0, *l.Limit-int64(len(done))), Done: done}
}

func (b barriers) hasParties(name string) bool {
	return slices.ContainsFunc(b.Rounds, func(r round) bool { return r.Name == name })
}

func (b barriers) hasBarrierOrLatch(name string) bool {
	return slices.ContainsFunc(b.Barriers, func(c closedBarrier) bool { return c.Name == name }) ||
		slices.ContainsFunc(b.Latches, func(l latch) bool { return l.Name == name })
}

func (b barriers) write(t *output.Text, now time.Time) {
	for _, closed := range b.Barriers {
		writeHeading(t, admin.Barriers, closed.Name, "")
		party{"closed", closed.ClosedBy}.write(t, admin.Barriers, closed.Name, "", now)
	}
	for _, r := range b.Rounds {
		r.write(t, now)
	}
	for _, l := range b.Latches {
		l.write(t)
	}
}

// writeHeading begins a name. summary is "" or begins with a comma.
func writeHeading(t *output.Text, kind recipes.Kind, name, summary string) {
	t.Quoted("Kind", kind.Name)
	t.Quoted("Name", name)
	t.Linef("%s %s%s", kind.Name, t.Cell([]byte(name)), summary)
}

func (r round) write(t *output.Text, now time.Time) {
	needs := ""
	if r.Open {
		writeHeading(t, admin.DoubleBarriers, r.Name, fmt.Sprintf(", open, %d still in the round", len(r.Parties)))
	} else {
		needs = fmt.Sprint(r.Needs)
		writeHeading(t, admin.DoubleBarriers, r.Name, fmt.Sprintf(", %d of %d entered", len(r.Parties), r.Needs))
		t.Field("Limit", r.Needs)
	}

	for _, p := range r.Parties {
		p.write(t, admin.DoubleBarriers, r.Name, needs, now)
	}
	if slices.ContainsFunc(r.Parties, func(p party) bool { return p.State == unconfirmed }) {
		t.Linef("  Hint: a party that stays unconfirmed has crashed or is frozen; the round breaks when its TTL ends")
	}
}

func (p party) write(t *output.Text, kind recipes.Kind, name, limit string, now time.Time) {
	age, holder, reason := ageOf(p.Holder, now), who(t, p.Holder), ""
	if p.Holder.Reason != "" {
		reason = strconv.Quote(p.Holder.Reason)
	}
	t.Linef("  %s\t%s\t%s\t%s", p.State, age, holder, reason)
	t.Row(kind.Name, t.Cell([]byte(name)), limit, p.State, age, holder, reason)
	t.Quoted("State", p.State)
	writeHolder(t, "", p.Holder)
}

// maxShownOperations limits the operations of a latch in the formats for people.
const maxShownOperations = 20

func (l latch) write(t *output.Text) {
	state := "open"
	if l.Missing > 0 {
		state = fmt.Sprintf("%d missing", l.Missing)
	}
	writeHeading(t, admin.Latches, l.Name, fmt.Sprintf(", %d of %d done, %s", l.Count-l.Missing, l.Count, state))
	t.Field("Limit", l.Count)
	t.Field("Missing", l.Missing)
	t.Names("Done", l.Done)

	var shown []string
	for _, id := range l.Done[:min(len(l.Done), maxShownOperations)] {
		shown = append(shown, t.Cell([]byte(id)))
	}
	if more := len(l.Done) - len(shown); more > 0 {
		shown = append(shown, fmt.Sprintf("and %d more, which -w json lists", more))
	}
	done := ""
	if len(shown) > 0 {
		done = "done: " + strings.Join(shown, ", ")
		t.Linef("  %s", done)
	}
	t.Row(admin.Latches.Name, t.Cell([]byte(l.Name)), fmt.Sprint(l.Count), state, "", "", done)
}
