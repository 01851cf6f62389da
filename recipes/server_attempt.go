package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// Attempt is for coordd's own programs. It ends an acquisition that is known only by its ID, as in MutexOptions.Attempt. Other
// processes may continue that at the same time: see [BorrowSession]. Once it has ended, it cannot begin again while its lease lives.
type Attempt struct{ of acquirable }

// NewAttempt is for coordd's own programs.
// It returns the attempt with this id for a lock, a semaphore or an election. Its calls return the error
// of an invalid argument.
func NewAttempt(s *Session, kind Kind, name, id string) *Attempt {
	invalid := validateOptions(kind.Prefix, "", id)
	if id == "" || !slices.Contains([]string{lockKind, semaphoreKind, electionKind}, kind.Name) {
		invalid = fmt.Errorf("recipes: a %s has no attempt %q", kind.Name, id)
	}
	return &Attempt{acquirable{newObject(s, kind.Name, kind.Prefix, name, "", invalid), id}}
}

// Withdraw ends the attempt unless it holds. It never removes a grant, not even one that is made during the call. If
// the store has no space to record the end, the attempt leaves the queue but can begin again, and the error says "no space".
func (a *Attempt) Withdraw(ctx context.Context) (holds bool, err error) {
	was, err := a.end(ctx, unlessHeld)
	return was == Holding, err
}

// Release ends the attempt, and reports whether it held or waited until now.
func (a *Attempt) Release(ctx context.Context) (existed bool, err error) {
	was, err := a.end(ctx, evenIfHeld)
	return was != Released && err == nil, err
}

// endCondition says whether Attempt.end removes a grant.
type endCondition int

const (
	unlessHeld endCondition = iota
	evenIfHeld
)

// foundAttempt is an attempt as a read has found it.
type foundAttempt struct {
	*entry
	state State          // Holding, Waiting, or Released if it has no place
	still []clientv3.Cmp // true only while that is its state
}

// end removes the attempt, on the condition that its state is the one that was read. It returns that state.
func (a *Attempt) end(ctx context.Context, when endCondition) (was State, err error) {
	look := a.lookAtGrant
	if a.of.what == lockKind {
		look = a.lookAtLock
	}
	err = a.of.do(ctx, "end an attempt for", func(ctx context.Context) error {
		for removed := false; !removed; {
			seen, err := look(ctx)
			if errors.Is(err, ErrKeyDeleted) { // it has its tombstone
				was = Released
				s := a.of.session
				return removeMirror(ctx, s.store.persistent(), a.of.path, a.of.attempt, s.lease)
			}
			if err != nil {
				return err
			}
			if was = seen.state; was == Holding && when == unlessHeld {
				return nil
			}
			if removed, err = seen.removeIfUnchanged(ctx); err != nil {
				return err
			}
			if removed && when == unlessHeld && seen.noTombstone.Load() {
				return rpctypes.ErrNoSpace
			}
		}
		return nil
	})
	if err != nil {
		return "", err
	}
	return was, nil
}

func (s foundAttempt) removeIfUnchanged(ctx context.Context) (removed bool, err error) {
	err = s.session.store.repeat(ctx, func(ctx context.Context) error {
		resp, _, err := s.commitRemoval(ctx, txn.Txn{If: s.still, Then: s.deletes()})
		if storeerr.Is(err, rpctypes.ErrPermissionDenied) && s.state == Released && s.hasSecondKey() {
			// A user without permissions for etcd's layout has left no key there.
			resp, _, err = s.commitRemoval(ctx, txn.Txn{If: s.still})
		}
		removed = err == nil && resp.Succeeded
		return err
	})
	return removed, err
}

// lookAtGrant finds the attempt for a semaphore or an election. A grant writes the holder's key.
func (a *Attempt) lookAtGrant(ctx context.Context) (foundAttempt, error) {
	p := &grantRequest{acquirable: &a.of}
	p.begin()
	if err := p.holding.find(ctx); err != nil {
		return foundAttempt{}, err
	}
	if p.granted() {
		return lookAtHolder(ctx, p.holding)
	}
	err := p.waiting.find(ctx)
	seen := foundAttempt{p.waiting.entry, Waiting, []clientv3.Cmp{p.waiting.guard(), txn.Absent(p.holding.key)}}
	if p.waiting.revision == 0 {
		seen.state = Released
	}
	return seen, err
}

// lookAtHolder describes an attempt that has the holder's key. A pending candidate still waits.
func lookAtHolder(ctx context.Context, h *entry) (foundAttempt, error) {
	seen := foundAttempt{h, Holding, []clientv3.Cmp{h.guard()}}
	if h.what != electionKind {
		return seen, nil
	}

	about, err := h.readAbout(ctx)
	if keys.IsPending(about) {
		seen.state, seen.still = Waiting, append(seen.still, txn.Unchanged(about))
	}
	return seen, err
}

// lookAtLock finds the attempt for a lock. Its grant writes nothing. But an older key that exists has existed ever since
// the attempt entered the queue, so nobody can have seen the attempt as the first.
func (a *Attempt) lookAtLock(ctx context.Context) (foundAttempt, error) {
	l := lockOfAttempt(a.of)
	w, err := l.findWaiter(ctx, fence.Exclusive)
	if err != nil {
		return foundAttempt{}, err
	}
	// Both modes: the writer's key in etcd's layout is a prefix of the reader's.
	nowhere := foundAttempt{w.entry, Released, []clientv3.Cmp{txn.Absent(w.key), txn.Absent(l.path + keys.ReadersDir + l.attempt)}}
	if w.revision == 0 {
		if w, err = l.findWaiter(ctx, fence.Shared); err != nil || w.revision == 0 {
			return nowhere, err
		}
	}
	seen := foundAttempt{w.entry, Holding, []clientv3.Cmp{w.guard()}}
	switch ahead, err := w.ahead(ctx); {
	case errors.Is(err, ErrKeyDeleted): // its key in the other layout may be the only one that is gone
		seen.state = Released
	case err != nil:
		return foundAttempt{}, err
	case ahead != nil:
		seen.state, seen.still = Waiting, append(seen.still, txn.CreatedAt(ahead.key, ahead.revision))
	}
	return seen, nil
}
