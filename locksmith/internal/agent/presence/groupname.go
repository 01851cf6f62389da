package presence

import (
	"context"
	"errors"

	"github.com/coordd/coordd/locksmith/slots"
)

// A group exists as soon as a machine names it. So a typo in the name would give the machine a group of its own, in which
// it may reboot at the same time as the machines that it was meant to take turns with.

// CheckGroupName keeps the agent from creating a group whose name is a mistake: the machine would have a slot of its own.
// It must pass before the agent writes its status or joins the queue.
func (p *Presence) CheckGroupName(ctx context.Context) error {
	if !p.ChecksGroupName || p.acceptedGroup == p.Group {
		return nil
	}
	return p.InStore(ctx, func(ctx context.Context) error {
		warning, err := p.Group.CheckName(ctx)
		if errors.Is(err, slots.ErrName) {
			p.acceptedGroup, p.GroupNote = nil, err.Error()
		}
		if err != nil {
			return err
		}

		p.acceptedGroup, p.GroupNote = p.Group, warning
		if warning != "" {
			p.Log.Warn(warning)
		}
		return nil
	})
}
