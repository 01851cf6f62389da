package keysv2

import (
	"context"
	"net/http"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/coordd/coordd/kvcore"
)

// mirrorSemaphores updates the nodes of all semaphores that the request may see, and returns their
// groups. Without a leader it does nothing.
func (c *call) mirrorSemaphores() (groups []string, err error) {
	if c.cfg.Node.Status().Leader == 0 {
		return nil, nil
	}
	err = c.asMember(func(member context.Context) (err error) {
		group, is := rebootGroup(c.q.path)
		if !is {
			groups, err = c.mirrorBelow(member, c.q.path)
			return err
		}
		groups = []string{group}
		makes := false
		if group == "" {
			makes, err = c.isExpected(member)
		}
		if err == nil {
			_, _, err = c.mirror(member, group, makes)
		}
		return err
	})
	return groups, err
}

// mirrorBelow updates the semaphores below a directory, and returns their groups: those with a node, and those that need one.
func (h *Handler) mirrorBelow(ctx context.Context, dir string) (groups []string, err error) {
	if h.cfg.RebootLock.Groups != nil {
		if groups, err = h.cfg.RebootLock.Groups(ctx); err != nil {
			return nil, err
		}
	}
	all := below(rebootLockBase)
	nodes, err := h.kv.Range(ctx, &pb.RangeRequest{Key: []byte(all.from), RangeEnd: []byte(all.to), KeysOnly: true})
	for _, kv := range nodes.GetKvs() {
		p, _ := nodePath(string(kv.Key))
		if group, is := rebootGroup(p); is && !slices.Contains(groups, group) {
			groups = append(groups, group)
		}
	}
	groups = slices.DeleteFunc(groups, func(group string) bool { return !isUnder(semaphorePath(group), dir) })
	for _, group := range groups {
		if err == nil {
			_, _, err = h.mirror(ctx, group, false)
		}
	}
	return groups, err
}

// isExpected reports whether the semaphore of machines without a named group must exist before
// any client creates it. After its removal it is like any other node.
func (h *Handler) isExpected(ctx context.Context) (bool, error) {
	removed, err := h.kv.Range(ctx, &pb.RangeRequest{Key: []byte(removedLock), CountOnly: true})
	return removed.GetCount() == 0, err
}

// mirror updates the node of a group's semaphore. It returns the node and the index of its
// slots. If the node does not exist, mirror creates it if makes is true or if the semaphore
// differs from a new one.
func (h *Handler) mirror(ctx context.Context, group string, makes bool) (node *stored, index int64, err error) {
	for {
		put := &request{method: http.MethodPut, path: semaphorePath(group)}
		l, err := h.lookUp(ctx, put, true)
		if err == nil { // read the value after the node, so that the value is not older than the node that it replaces
			put.value, index, err = h.cfg.RebootLock.Read(ctx, group)
		}
		if err != nil {
			return nil, 0, err
		}
		switch node, err := l.node(); {
		case isCode(err, codeKeyNotFound) && !makes && put.value == newSemaphore:
			return nil, index, nil
		case isCode(err, codeKeyNotFound):
			put.prevExist = new(false)
		case err != nil || node.dir || string(node.value) == put.value:
			return node, index, err
		default:
			put.prevIndex = uint64(node.modified)
		}
		if _, err := h.putUnlessChanged(ctx, put); err != nil {
			return nil, 0, err
		}
	}
}

// putUnlessChanged writes a node as the member. It returns nil without an error if another request changed the node first.
func (h *Handler) putUnlessChanged(member context.Context, put *request) (*result, error) {
	done, err := (&call{Handler: h, q: put, caller: member}).run(member)
	if isCode(err, codeCompareFailed, codeExists, codeKeyNotFound) {
		return nil, nil
	}
	return done, err
}

// mirrorChanges updates the semaphores if a cursor has new changes of slots, unless another watcher has already done it.
// So watchers get events.
func (c *call) mirrorChanges(slots *kvcore.Cursor) {
	var revision int64
	for more := true; more; {
		var events []*mvccpb.Event
		events, more, _ = slots.Next(stepBytes)
		for _, e := range events {
			revision = e.Kv.ModRevision
		}
	}
	// Wait for a request that has changed the slots: it is about to write the node, and
	// watchers get that event.
	if revision == 0 || c.turn.Acquire(c.caller, 1) != nil {
		return
	}
	defer c.turn.Release(1)
	if revision <= c.mirrored {
		return
	}
	now := c.cfg.Store.Revision()
	err := c.asMember(func(member context.Context) error {
		_, err := c.mirrorBelow(member, "/")
		return err
	})
	if err == nil { // after an error, the next change repeats the update
		c.mirrored = now
	}
}
