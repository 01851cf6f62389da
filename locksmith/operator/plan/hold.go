package plan

import (
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// addSchedule adds what the schedule of the group means now.
func (p *Plan) addSchedule(g *slots.GroupView, now time.Time) {
	p.Schedule = Current(g.Schedule, now)
	if p.Schedule.IsZero() {
		return
	}
	if refused := p.Schedule.Closed(now); refused != nil {
		p.Closed = refused.Reason().String()
	}
	for i := range p.Machines {
		p.Machines[i].addHold(p.Schedule.HoldOf(p.Machines[i].ID, now))
	}
}

// Current returns a schedule without the holds that have expired.
func Current(s slots.Schedule, now time.Time) slots.Schedule {
	s.Holds = slices.DeleteFunc(slices.Clone(s.Holds), func(h slots.MachineHold) bool { return !now.Before(h.Until) })
	return s
}

func (m *Machine) addHold(h *slots.MachineHold) {
	if m.Hold = h; h != nil {
		m.because(reason.Reason{Code: reason.OnHold, Until: h.Until, Detail: h.String()})
	}
}
