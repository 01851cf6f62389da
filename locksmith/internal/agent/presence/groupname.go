package presence

import (
	"context"
	"errors"

	"github.com/coordd/coordd/locksmith/slots"
)

// A group exists as soon as a machine names it. So a typo in the name would give the machine a group of its own, in which
// it may reboot at the same time as the machines that it was meant to take turns with.

// groupName is what the store has said about the name of a group.
type groupName struct {
	accepted *slots.Group // nil: none yet
	note     string       // for operators: why the name may be wrong
}

// CheckGroupName keeps the agent from creating a group whose name is a mistake: the machine would have a slot of its own.
// It must pass before the agent writes its status or joins the queue.
func (p *Presence) CheckGroupName(ctx context.Context) error {
	if !p.ChecksGroupName || p.groupName.accepted == p.Group {
		return nil
	}
	return p.InStore(ctx, func(ctx context.Context) error {
		warning, err := p.Group.CheckName(ctx)
		switch {
		case errors.Is(err, slots.ErrName):
			p.groupName = groupName{note: err.Error()}
		case err == nil:
			p.groupName = groupName{p.Group, warning}
		}
		if err == nil && warning != "" {
			p.Log.Warn(warning)
		}
		return err
	})
}

// GroupNote tells operators why the name of the group may be wrong, or is "".
func (p *Presence) GroupNote() string { return p.groupName.note }
