package main

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/action"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/slots"
)

// followsNamedMachine reports whether the command is a lock or an unlock that names a machine, and no group. It then acts on the
// group of that machine, because a slot in any other group would keep none of its neighbours up.
func (s *session) followsNamedMachine() bool {
	return s.groupUse() == quietGroup && s.groupFlag == "" && len(s.namedHosts()) > 0
}

// enterGroupOfNamedMachine moves the session to the group of the named machine. It stays in its own group if that has the
// machine too, or if no group has it: scripts may lock under any name.
func (s *session) enterGroupOfNamedMachine(ctx context.Context) error {
	name := s.namedHosts()[0]
	if isHere, err := s.isIDInGroup(ctx, name); isHere || err != nil {
		return err
	}

	snapshot, err := s.group.Snapshot(ctx)
	if err != nil {
		return err
	}
	at := plan.Locate(snapshot, name, time.Now())
	if len(at.Homes) == 0 || slices.Contains(at.Homes, s.groupName()) {
		return nil
	}
	if len(at.Homes) == 1 {
		s.usualGroup = at.Homes[0]
		return s.openGroup()
	}

	if s.cmd.Name() == "unlock" { // it may find a default lock, and otherwise gives the same advice
		return nil
	}
	return &action.Error{Text: "several groups have a machine of that name", Hint: s.adviseOnGroup([]plan.Location{at})}
}

// isIDInGroup reports whether an agent of the session's group has this machine ID or, for unlock, a slot of the group.
// That saves reading the fleet.
func (s *session) isIDInGroup(ctx context.Context, id string) (bool, error) {
	if s.cmd.Name() == "lock" {
		_, isAlive, err := s.group.StatusOf(ctx, id)
		return isAlive, err
	}

	_, err := s.group.Find(ctx, id)
	if _, isDamaged := errors.AsType[*slots.DamagedError](err); isDamaged {
		return true, nil
	}
	return err == nil, slots.UnlessEnded(err)
}
