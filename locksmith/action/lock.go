package action

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/internal/pipeline"
	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/pipeline/quorum"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/service/leader"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/proto/storeerr"
)

// Lock takes a slot for a caller who drains, acts and verifies. name is an id or a host name. It may be that of another
// machine, whose own settings are unknown here. A slot that a dry run grants has no fence.
func (m *Machine) Lock(ctx context.Context, name, by string) (*slots.Slot, error) {
	short, cancel := context.WithTimeout(ctx, m.Timeout)
	defer cancel()
	id, err := plan.IDOf(short, m.Group, name)
	if err != nil {
		return nil, err
	}
	want := slots.Request{ID: id, TakenBy: slots.TakenByOperator, Reason: "taken by " + by, Since: time.Now().UTC()}
	if m.Force {
		want.Reason += " with --force"
	}
	own, _ := m.Agent.Machine.ReadID() // an operator's laptop may have none
	if id == own {
		want.Hostname = m.hostname()
	}
	if err := copyAgentStatus(short, m.Group, &want); err != nil {
		return nil, err
	}

	slot, err := m.Group.Find(short, id)
	if err == nil {
		return m.reuse(slot)
	}
	if !errors.Is(err, slots.ErrNotHeld) {
		return nil, err
	}

	p := m.newPipeline(rules.Lock, want)
	if id != own {
		err = m.addRemoteRules(short, p)
	} else {
		err = m.addOwnRules(p)
	}
	if err != nil {
		return nil, err
	}
	passed := p.Warnings(ctx) // with the slot, the check of the quorum would move the leader
	if err := p.Enter(ctx, m.Timeout); err != nil {
		return nil, err
	}
	m.warnOf(passed)
	return p.Slot(), nil
}

// addRemoteRules adds the rules for which the store knows enough about another machine.
func (m *Machine) addRemoteRules(ctx context.Context, p *pipeline.Pipeline) error {
	m.addQuorum(p, quorum.Guard{IsRemote: true})

	statuses, err := leader.ReadStatuses(ctx, m.Store, p.Request.ID)
	if storeerr.IsAccess(err) { // the roles for reboots may not read elections
		m.Warn(line.Printable(fmt.Sprintf("cannot tell whether a service under lock-leader@ needs %s: "+
			"run lock on that machine, or as a user who also has the role %s", p.Request.Name(), reserved.RoleLockViewer)))
		return nil
	}
	p.Admission.Candidates = handover.Remote(statuses)
	return err
}

// reuse returns the slot that a machine has already. It refuses that of an agent: the caller would work on a machine that is going
// down or has failed, and its unlock would let the next machine follow.
func (m *Machine) reuse(slot *slots.Slot) (*slots.Slot, error) {
	r := &slot.Record
	if r.TakenBy == slots.TakenByOperator {
		return slot, nil
	}
	if r.TakenBy == slots.TakenByAgent && !m.Force {
		why := fmt.Sprintf("locksmithd holds the slot of %s: wait until it has released it or, to work on the machine now, add --force", r.Name())
		return nil, &pipeline.RefusedError{Why: reason.List{reason.New(reason.Busy, why)}}
	}

	m.Warn(line.Printable(fmt.Sprintf("%s has this slot from %s, which may release it at any moment: "+
		"wait for that and lock again, before you take the machine down", r.Name(), r.TakenBy)))
	return slot, nil
}
