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

// ReleaseIfHeld is Release if the attempt holds, and otherwise leaves it alone. true rests on a commit that has compared the
// hold's keys and the epoch, so it is right even if the session's reads are outdated.
func (a *Attempt) ReleaseIfHeld(ctx context.Context) (released bool, err error) {
	was, err := a.end(ctx, onlyIfHeld)
	return was == Holding, err
}

// HeldRevision returns the revision of the hold that Release or ReleaseIfHeld has ended, in any process. It is 0 if the attempt
// has ended in another way. recorded is false if the attempt has no tombstone.
func (a *Attempt) HeldRevision(ctx context.Context) (revision int64, recorded bool, err error) {
	resp, err := a.of.query(ctx, "read the end of an attempt for", clientv3.OpGet(keys.Tombstone(a.of.path, a.of.attempt)))
	if err != nil {
		return 0, false, err
	}

	tombstone := txn.Key(resp, 0)
	return keys.HeldRevision(string(tombstone.GetValue())), tombstone != nil, nil
}

// endCondition says in which states Attempt.end removes the attempt.
type endCondition int

const (
	unlessHeld endCondition = iota
	evenIfHeld
	onlyIfHeld
)

func (c endCondition) allows(state State) bool {
	switch c {
	case unlessHeld:
		return state != Holding
	case onlyIfHeld:
		return state == Holding
	default:
		return true
	}
}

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
			if was = seen.state; !when.allows(was) {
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
	if s.state == Holding {
		s.tombstoneValue = keys.HeldValue(s.revision)
	}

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

// isIntact compares that e still has the keys that it needs, in the epoch of its session.
func isIntact(e *entry) []clientv3.Cmp {
	conditions := []clientv3.Cmp{e.session.epoch.Unchanged()}
	for _, key := range e.vitalKeys() {
		conditions = append(conditions, txn.CreatedAt(key, e.revision))
	}
	return conditions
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
	seen := foundAttempt{h, Holding, isIntact(h)}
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
	seen := foundAttempt{w.entry, Holding, isIntact(w.entry)}
	switch ahead, err := w.ahead(ctx); {
	case errors.Is(err, ErrKeyDeleted): // its key in the other layout may be the only one that is gone
		seen.state, seen.still = Released, []clientv3.Cmp{w.guard()}
	case err != nil:
		return foundAttempt{}, err
	case ahead != nil:
		seen.state, seen.still = Waiting, append(seen.still, txn.CreatedAt(ahead.key, ahead.revision))
	}
	return seen, nil
}
