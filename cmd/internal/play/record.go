package play

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"github.com/coordd/coordd/recipes/retry"
)

const (
	momentInterval = 200 * time.Millisecond
	maxMoments     = 1500 // five minutes
)

// Moment is everything that the page shows at one time, in the JSON form that the page receives.
type Moment struct {
	At       int64        `json:"at"` // milliseconds since the start
	Members  []MemberView `json:"members"`
	Links    []LinkView   `json:"links"`
	Writes   WritesView   `json:"writes"`
	Ledger   *Ledger      `json:"ledger,omitempty"`   // nil: no workers run
	Fleet    *Fleet       `json:"fleet,omitempty"`    // nil: no machines run
	Plan     *PlanView    `json:"plan,omitempty"`     // nil: the cluster does not keep its voters
	Election *Election    `json:"election,omitempty"` // that has ended since the last moment
	Events   []Event      `json:"events,omitempty"`   // since the last moment
}

// MemberView is one member.
type MemberView struct {
	Name    string     `json:"name"`
	URL     string     `json:"url"` // for clients
	PID     int        `json:"pid"`
	Process process    `json:"process"`
	Role    role       `json:"role"`
	Seat    memberKind `json:"seat,omitempty"`
	Term    uint64     `json:"term"`
	Index   uint64     `json:"index"` // of the newest entry that the member knows to be committed
	Disk    int64      `json:"disk"`  // delay in milliseconds; -1: disks cannot be slowed down
	Log     []string   `json:"log"`
}

// The kinds of events.
const (
	act  = "act"  // what the user did
	info = "info" // a consequence
	good = "good"
	bad  = "bad"
)

// Event describes in words something that happened.
type Event struct {
	At   int64  `json:"at"`
	Kind string `json:"kind"`
	Text string `json:"text"`
}

// recorder keeps the latest moments, encoded as JSON.
type recorder struct {
	began time.Time

	mu      sync.Mutex
	events  []Event       // for the next moment
	moments [][]byte      // at most maxMoments
	count   int           // of all moments so far
	changed chan struct{} // closed when there is a new moment
}

func newRecorder(began time.Time) *recorder {
	return &recorder{began: began, changed: make(chan struct{})}
}

// addEvent adds an event to the next moment. It returns the event for a scene that shows it next to its buttons.
func (r *recorder) addEvent(kind, format string, args ...any) *Event {
	r.mu.Lock()
	defer r.mu.Unlock()
	e := Event{At: time.Since(r.began).Milliseconds(), Kind: kind, Text: fmt.Sprintf(format, args...)}
	r.events = append(r.events, e)
	return &e
}

// add sets the time and events of a moment and stores it.
func (r *recorder) add(m Moment) {
	r.mu.Lock()
	defer r.mu.Unlock()
	m.At, m.Events, r.events = time.Since(r.began).Milliseconds(), r.events, nil
	data, err := json.Marshal(m)
	if err != nil {
		panic("playground: a moment cannot be encoded: " + err.Error())
	}
	r.moments = appendLatest(r.moments, maxMoments, data)
	r.count++
	close(r.changed)
	r.changed = make(chan struct{})
}

// appendLatest appends to a list, and keeps at most so many of its last items.
func appendLatest[T any](list []T, limit int, items ...T) []T {
	list = append(list, items...)
	return list[max(0, len(list)-limit):]
}

// after waits until there are moments from number next on, and returns them. It returns none after ctx has ended.
func (r *recorder) after(ctx context.Context, next int) (moments [][]byte, first int) {
	for {
		r.mu.Lock()
		moments, count, changed := r.moments, r.count, r.changed
		r.mu.Unlock()
		if next <= count { // a higher number comes from an earlier playground at the same address
			moments = moments[max(0, len(moments)-(count-next)):]
		}
		if len(moments) > 0 {
			return moments, count - len(moments)
		}
		select {
		case <-ctx.Done():
			return nil, next
		case <-changed:
		}
	}
}

// observe records a moment at every interval until the playground ends.
func (p *Playground) observe() {
	story := narrator{say: p.record.addEvent, behind: map[string]bool{}}
	for ; p.ctx.Err() == nil; retry.Sleep(p.ctx, momentInterval) {
		members := p.currentView()
		p.updateEndpoints(members)
		p.mu.Lock()
		m := &p.now
		m.Members, m.Links, m.Election = members, p.links(), p.traffic.election(time.Now())
		if !p.lastWrite.IsZero() {
			m.Writes.Since = time.Since(p.lastWrite).Milliseconds()
		}
		story.tell(members, m.Writes.Gap)
		p.record.add(*m)
		m.Writes.Now, m.Writes.Gap = [3]int{}, 0
		clear(p.sent)
		p.mu.Unlock()
	}
}

// currentView returns the current state of all members.
func (p *Playground) currentView() view {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := view{} // not nil, so that JSON has a list
	for _, n := range p.nodes {
		m := n.view
		if n.Running() {
			m.PID = n.PID()
		} else if m.Process.exists() {
			m.Process = stopped
		}
		m.Role, m.Disk = n.observed.role(m), n.diskMillis.Load()
		all = append(all, m)
	}
	return all
}
