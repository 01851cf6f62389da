package machines

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/e2e/internal/history"
)

// Outage is a time when a machine, or a service on it, was down. All machines have the same clock.
type Outage struct {
	Machine  string
	From, To time.Time // To is zero if it is still down
	Cut      bool      // by a power cut, which needs no slot
}

// Outages returns when machines were down: from the beginning of a shutdown until the machine is up again. wrong
// lists boots without a new boot ID.
func Outages(events []Event) (out []Outage, wrong []string) {
	boot, down := map[string]string{}, map[string]int{} // by machine: its last boot ID; the index of its outage
	for _, e := range events {
		i, isDown := down[e.Machine]
		switch e.What {
		case Up:
			if boot[e.Machine] == e.Boot {
				wrong = append(wrong, fmt.Sprintf("%s came up twice under boot %s", e.Machine, e.Boot))
			}
			boot[e.Machine] = e.Boot
			if isDown {
				out[i].To = e.At
				delete(down, e.Machine)
			}
		case Stopping, Cut, Ended:
			if boot[e.Machine] != "" && !isDown {
				down[e.Machine] = len(out)
				out = append(out, Outage{Machine: e.Machine, From: e.At, Cut: e.What == Cut})
			}
		}
	}
	return out, wrong
}

// OutagesOfService returns the outages of a service from its journal in the format short-iso-precise.
func OutagesOfService(machine, journal string) (out []Outage, err error) {
	var events []Event
	for line := range strings.Lines(journal) {
		stamp, rest, _ := strings.Cut(line, " ")
		_, said, bySystemd := strings.Cut(rest, " systemd[1]: ")
		if !bySystemd {
			continue
		}
		at, err := time.Parse("2006-01-02T15:04:05.999999-0700", stamp)
		if err != nil {
			return nil, fmt.Errorf("machines: journal of %s: %w", machine, err)
		}
		switch {
		case strings.HasPrefix(said, "Started "):
			events = append(events, Event{At: at, Machine: machine, What: Up, Boot: stamp})
		case strings.HasPrefix(said, "Stopping "), strings.Contains(said, ": Failed with result "):
			events = append(events, Event{At: at, Machine: machine, What: Stopping})
		}
	}
	out, _ = Outages(events) // a service has no boot IDs that could be wrong
	return out, nil
}

// Names are the names of the machines, by machine ID.
type Names map[string]string

// Of returns the name of the machine whose ID is the last part of a key.
func (n Names) Of(key string) string {
	id := key[strings.LastIndexByte(key, '/')+1:]
	return cmp.Or(n[id], id)
}

// Rules are the rules for reboots, or for restarts of a service.
type Rules struct {
	Names   Names
	Group   string   // of the slots
	MaxDown int      // maximum number of machines that are down, or hold a slot, at the same time
	Members []string // names of the store's members; only one may be down at a time
	GivenUp []string // names of machines whose slots an operator has released; they do not count
}

// Check reports too many machines, or two members, that were down or held a slot at the same time, and outages
// without a slot. changes are all changes of the store.
func (r *Rules) Check(outages []Outage, changes []history.Event) (wrong []string) {
	holds, wrongSlots := r.checkSlots(changes)
	outages = slices.DeleteFunc(slices.Clone(outages), func(o Outage) bool { return slices.Contains(r.GivenUp, o.Machine) })
	slices.SortFunc(outages, func(a, b Outage) int { return a.From.Compare(b.From) })
	for i, o := range outages {
		at, down := o.From.Format("15:04:05.000"), map[string]bool{o.Machine: true}
		for _, before := range outages[:i] {
			if before.To.IsZero() || before.To.After(o.From) {
				down[before.Machine] = true
			}
		}
		if why := r.tooMany(down); why != "" {
			wrong = append(wrong, fmt.Sprintf("down at %s: %s", at, why))
		}
		if !o.Cut && !slices.ContainsFunc(holds[o.Machine], o.isWithin) {
			wrong = append(wrong, fmt.Sprintf("%s went down at %s without a slot, or came back after it", o.Machine, at))
		}
	}
	return append(wrong, wrongSlots...)
}

// tooMany returns why these machines may not be down together, or "".
func (r *Rules) tooMany(machines map[string]bool) string {
	all := slices.Sorted(maps.Keys(machines))
	members := slices.DeleteFunc(slices.Clone(all), func(name string) bool { return !slices.Contains(r.Members, name) })
	switch {
	case len(all) > r.MaxDown:
		return fmt.Sprintf("%s, more than %d", strings.Join(all, " and "), r.MaxDown)
	case len(members) > 1:
		return fmt.Sprintf("%s, members of the store", strings.Join(members, " and "))
	}
	return ""
}

// isWithin reports whether an outage begins and ends in a hold: a time when its machine held a slot.
func (o Outage) isWithin(hold Outage) bool {
	return !o.From.Before(hold.From) && (hold.To.IsZero() || !o.To.IsZero() && !o.To.After(hold.To))
}

// checkSlots replays the group's holders and its history, and returns the holds by machine.
func (r *Rules) checkSlots(changes []history.Event) (holds map[string][]Outage, wrong []string) {
	held := map[string]bool{}
	holds = map[string][]Outage{}
	for _, c := range changes {
		name := r.Names.Of(c.Key)
		switch {
		case strings.Contains(c.Key, "/history/"+r.Group+"/") && !c.Deleted:
			if err := r.follow(holds, c.Value); err != nil {
				wrong = append(wrong, fmt.Sprintf("history at revision %d: %v", c.Revision, err))
			}
		case !strings.Contains(c.Key, "/holders/"+r.Group+"/") || slices.Contains(r.GivenUp, name):
		case c.Deleted:
			delete(held, name)
		case !held[name]:
			held[name] = true
			if why := r.tooMany(held); why != "" {
				wrong = append(wrong, fmt.Sprintf("slots at revision %d: held by %s", c.Revision, why))
			}
		}
	}
	return holds, wrong
}

// follow replays an event of the group's history.
func (r *Rules) follow(holds map[string][]Outage, value string) error {
	var event struct {
		Time time.Time `json:"time"`
		Kind string    `json:"event"`
		ID   string    `json:"id"`
	}
	if err := json.Unmarshal([]byte(value), &event); err != nil {
		return fmt.Errorf("no event: %w", err)
	}
	name := r.Names.Of(event.ID)
	switch of := holds[name]; event.Kind {
	case "granted":
		holds[name] = append(of, Outage{From: event.Time})
	case "returned", "released", "ended", "unlocked":
		if len(of) > 0 {
			of[len(of)-1].To = event.Time
		}
	}
	return nil
}
