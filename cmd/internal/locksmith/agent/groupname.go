package agent

import (
	"context"
	"errors"

	"github.com/coordd/coordd/locksmith/slots"
)

// groupName is what the store has said about the name of a group.
type groupName struct {
	accepted *slots.Group // nil: none yet
	note     string       // for operators: why the name may be wrong
}

// checkGroupName keeps the agent from creating a group whose name is a mistake: the machine would have a slot of its own.
// It must pass before the agent writes its status or joins the queue.
func (a *Agent) checkGroupName(ctx context.Context) error {
	if !a.ChecksGroupName || a.groupName.accepted == a.Group {
		return nil
	}
	return a.inStore(ctx, func(ctx context.Context) error {
		warning, err := a.Group.CheckName(ctx)
		switch {
		case errors.Is(err, slots.ErrName):
			a.groupName = groupName{note: err.Error()}
		case err == nil:
			a.groupName = groupName{a.Group, warning}
		}
		if err == nil && warning != "" {
			a.Log.Warn(warning)
		}
		return err
	})
}
