package keysv2

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/proto/reserved"
)

// RebootLock connects the semaphores of CoreOS's locksmith with the member's reboot slots, which other
// clients use too. With the zero value, the semaphores are normal nodes.
type RebootLock struct {
	// Read returns the value of a group's semaphore and the index of its last change. The group of
	// machines without a named group is "".
	Read func(ctx context.Context, group string) (value string, index int64, err error)
	// Swap changes the semaphore if its last change has this index, or always if the index is 0. It
	// returns the new index, or the reason for a rejection.
	Swap func(ctx context.Context, group string, index int64, value string) (now int64, refused string, err error)
	// Groups returns the groups whose semaphores differ from a new one.
	Groups func(ctx context.Context) ([]string, error)
	// Keys is the prefix of the keys whose changes can change a semaphore.
	Keys string
}

// A semaphore is a normal node that mirrors the slots of a group. The slots can also change in other ways.
// So a request that may see the node first updates the node, and a request that changes the node changes
// the slots first.

const (
	rebootLockBase = reserved.V2RebootLock
	// newSemaphore is the value of a semaphore after its removal.
	newSemaphore = `{"semaphore":1,"max":1,"holders":[]}`
	// removedLock exists if the semaphore of machines without a named group was ever removed.
	removedLock = reserved.V2Removed + rebootLockBase + "/semaphore"
)

// semaphorePath returns the path of a group's semaphore.
func semaphorePath(group string) string {
	if group == "" {
		return rebootLockBase + "/semaphore"
	}
	return rebootLockBase + "/groups/" + url.QueryEscape(group) + "/semaphore"
}

// rebootGroup returns the group of the semaphore at path p.
func rebootGroup(p string) (group string, ok bool) {
	if p == semaphorePath("") {
		return "", true
	}
	rest, ok := strings.CutPrefix(p, rebootLockBase+"/groups/")
	escaped, last := strings.CutSuffix(rest, "/semaphore")
	group, err := url.QueryUnescape(escaped)
	return group, ok && last && err == nil && group != "" && !strings.Contains(escaped, "/")
}

// concernsSemaphores reports whether the request may see or change a semaphore.
func (c *call) concernsSemaphores() bool {
	q := c.q
	switch _, is := rebootGroup(q.path); {
	case c.cfg.RebootLock.Read == nil || !q.concerns(rebootLockBase):
		return false
	case q.action() == actionGet:
		return is || !q.wait || q.recursive
	default:
		return is || q.method == http.MethodDelete && q.path != "/"
	}
}

// putSemaphore changes the slots to match a new value, and then the node.
func (c *call) putSemaphore() (done *result, err error) {
	if err := c.turn.Acquire(c.caller, 1); err != nil {
		return nil, err
	}
	defer c.turn.Release(1)
	err = c.asMember(func(member context.Context) (err error) {
		for done == nil && err == nil {
			done, err = c.swapSemaphore(member)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if readable, _ := c.mayRead(c.q.path); !readable {
		done.PrevNode = nil
	}
	return done, nil
}

// swapSemaphore tries the change once. It returns nil without an error if the semaphore has changed
// meanwhile.
func (c *call) swapSemaphore(member context.Context) (*result, error) {
	q, slots := *c.q, c.cfg.RebootLock
	group, _ := rebootGroup(q.path)
	if _, _, err := c.mirror(member, group, false); err != nil {
		return nil, err
	}
	l, decided, err := c.decideNow(member)
	switch {
	case err != nil:
		return nil, err
	case q.dir || q.refresh || q.ttl != nil:
		return nil, fail(codeNotFile, q.path, l.Revision)
	}
	value, index, err := slots.Read(member, group)
	if err != nil || decided.prev != nil && string(decided.prev.value) != value {
		return nil, err
	}
	changed, refused, err := slots.Swap(member, group, index, q.value)
	if err != nil {
		return nil, err
	}
	if refused != "" {
		if _, now, err := slots.Read(member, group); err != nil || now != index {
			return nil, err
		}
		return nil, fail(codeCompareFailed, refused, l.Revision)
	}
	q.value = strings.Replace(q.value, `"holders":null`, `"holders":[]`, 1) // CoreOS's locksmith writes null at first
	if done, err := c.putUnlessChanged(member, &q); done != nil || err != nil {
		return done, err
	}
	// Another request has already mirrored these slots, or newer ones, in the node. If they are newer, the
	// answer has the index of the slots, so that no later swap succeeds with it.
	node, index, err := c.mirror(member, group, true)
	if err != nil {
		return nil, err
	}
	if index == changed {
		changed = node.modified
	}
	return decided.result(changed, &pb.ResponseHeader{Revision: node.modified, RaftTerm: l.RaftTerm}, c.cfg.Now()), nil
}

// decideNow returns the change that the request would make to the newest state.
func (c *call) decideNow(member context.Context) (l *lookup, decided *change, err error) {
	if l, err = c.lookUp(member, c.q, true); err == nil {
		decided, err = decide(c.q, l)
	}
	return l, decided, err
}

// deleteSemaphores deletes nodes and then releases the slots that they mirrored.
func (c *call) deleteSemaphores() (*result, error) {
	groups, err := c.mirrorSemaphores()
	if err == nil && slices.Contains(groups, "") {
		err = c.asMember(c.recordRemoval)
	}
	if err != nil {
		return nil, err
	}
	done, err := c.write()
	if err != nil {
		return nil, err
	}
	return done, c.asMember(func(member context.Context) (err error) {
		for _, group := range groups {
			_, _, failed := c.cfg.RebootLock.Swap(member, group, 0, newSemaphore)
			err = errors.Join(err, failed)
		}
		return err
	})
}

// recordRemoval records the removal of the semaphore, unless the request will be rejected.
func (c *call) recordRemoval(member context.Context) error {
	if _, _, err := c.decideNow(member); err != nil {
		return err
	}
	expected, err := c.isExpected(member)
	if err == nil && expected {
		_, err = c.kv.Put(member, &pb.PutRequest{Key: []byte(removedLock)})
	}
	return err
}
