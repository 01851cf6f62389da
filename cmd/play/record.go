package play

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"github.com/coordd/coordd/cmd/local/proxy"
)

const (
	momentInterval = 200 * time.Millisecond
	mostMoments    = 1500 // five minutes
)

// Moment is everything that the page shows at one time, in the JSON form that the page receives.
type Moment struct {
	At       int64        `json:"at"` // milliseconds since the start
	Members  []MemberView `json:"members"`
	Links    []LinkView   `json:"links"`
	Writes   WritesView   `json:"writes"`
	Ledger   *LedgerView  `json:"ledger,omitempty"`   // nil: no workers run
	Fleet    *FleetView   `json:"fleet,omitempty"`    // nil: no machines run
	Plan     *PlanView    `json:"plan,omitempty"`     // nil: the cluster does not keep its voters
	Election *Election    `json:"election,omitempty"` // that has ended since the last moment
	Events   []Event      `json:"events,omitempty"`   // since the last moment
}

// MemberView is one member.
type MemberView struct {
	Name    string   `json:"name"`
	URL     string   `json:"url"` // for clients
	PID     int      `json:"pid"`
	Process process  `json:"process"`
	Role    role     `json:"role"`
	Seat    seat     `json:"seat,omitempty"`
	Term    uint64   `json:"term"`
	Index   uint64   `json:"index"` // of the newest entry that the member knows to be committed
	Disk    int64    `json:"disk"`  // delay in milliseconds; -1: disks cannot be slowed down
	Log     []string `json:"log"`
}

// LinkView is one direction of the connection between two members.
type LinkView struct {
	From  string `json:"from"`
	To    string `json:"to"`
	Bytes int64  `json:"bytes"` // since the last moment
	Fault fault  `json:"fault,omitempty"`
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
	moments [][]byte      // at most mostMoments
	first   int           // number of moments[0]
	changed chan struct{} // closed when there is a new moment
}

func newRecorder(began time.Time) *recorder {
	return &recorder{began: began, changed: make(chan struct{})}
}

// tell adds an event to the next moment.
func (r *recorder) tell(kind, text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events = append(r.events, Event{At: time.Since(r.began).Milliseconds(), Kind: kind, Text: text})
}

// verdict is like tell, and returns the event for the scene that shows it next to its buttons.
func (r *recorder) verdict(kind, text string) *Event {
	r.tell(kind, text)
	return &Event{Kind: kind, Text: text}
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
	r.moments = append(r.moments, data)
	if len(r.moments) > mostMoments {
		r.moments = r.moments[1:]
		r.first++
	}
	close(r.changed)
	r.changed = make(chan struct{})
}

// after waits until there are moments from number next on, and returns them. It returns none after ctx has ended.
func (r *recorder) after(ctx context.Context, next int) (moments [][]byte, first int) {
	for {
		r.mu.Lock()
		changed := r.changed
		first = max(next, r.first)
		if next > r.first+len(r.moments) {
			first = r.first // next comes from an earlier playground at the same address
		}
		moments = append(moments, r.moments[first-r.first:]...)
		r.mu.Unlock()
		if len(moments) > 0 {
			return moments, first
		}
		select {
		case <-ctx.Done():
			return nil, first
		case <-changed:
		}
	}
}

// observe records a moment at every interval until the playground ends.
func (p *Playground) observe() {
	story := storyteller{}
	said := map[pair]int64{}
	for ; p.ctx.Err() == nil; sleep(p.ctx, momentInterval) {
		now := time.Now()
		m := Moment{Members: p.look(), Writes: p.lookAtWrites(now), Ledger: p.ledger.look(), Fleet: p.fleet.look()}
		m.Plan, m.Election = p.lookAtPlan(), p.traffic.election(now)
		p.reach(m.Members)
		m.Links, said = p.lookAtLinks(m.Members, said)
		for _, e := range story.tell(m.Members, m.Writes.Gap) {
			p.record.tell(e.Kind, e.Text)
		}
		p.record.add(m)
	}
}

// look returns the current state of all members.
func (p *Playground) look() view {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := make(view, len(p.nodes))
	for i, n := range p.nodes {
		all[i] = n.view
		all[i].Role = n.seen.role(n.view, n.listed)
	}
	return all
}

// lookAtLinks returns all directions between members with the bytes sent since the last call, and the new byte counters.
func (p *Playground) lookAtLinks(members view, before map[pair]int64) ([]LinkView, map[pair]int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	said := map[pair]int64{}
	p.directions(func(direction pair, caller int, to *proxy.Proxy) { said[direction] = to.Said(caller) })
	all := []LinkView{} // not nil, so that JSON has a list even without links
	for _, from := range members {
		for _, to := range members {
			if d := (pair{from.Name, to.Name}); d.from != d.to {
				// The counters decrease when a connection closes.
				all = append(all, LinkView{From: d.from, To: d.to, Bytes: max(said[d]-before[d], 0), Fault: p.faults[d]})
			}
		}
	}
	return all, said
}
