package slots

import (
	"context"
	"errors"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Objections returns what the group's window, the pause between machines and the canaries would say to want in the queue. It is for
// commands that may pass these rules, and writes nothing. With a zero want.Since, there is no soak after the request.
func (g *Group) Objections(ctx context.Context, want Record, now time.Time) ([]*RefusedError, error) {
	if err := want.Check(); err != nil {
		return nil, err
	}
	want.Group = g.group
	t, d := g.begin(ctx, "check the rules for "+want.ID), &decision{group: g, want: want, now: now, inTurn: true}
	v, err := d.view(t, clientv3.OpGet(g.queuePrefix(), clientv3.WithRange(g.rankPrefix(want)), clientv3.WithLimit(firstAhead)))
	if err != nil {
		return nil, err
	}
	if err := d.addList(t, v); err != nil {
		return nil, err
	}
	turns := v.Turns(g.group, now)
	for _, ahead := range v.group(g.group).Queue {
		turns.Await(&ahead)
	}
	timing := turns.timing.applyingTo(turns.holders, &want)
	var all []*RefusedError
	for _, err := range []error{timing.refusesWindows(&want), timing.refusesTooSoon(&want), turns.refusesStage(&want)} {
		if refused, ok := errors.AsType[*RefusedError](err); ok {
			all = append(all, refused)
		}
	}
	return all, nil
}
