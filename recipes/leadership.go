package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
)

// Leadership is one term of a leader. It is safe for concurrent use.
type Leadership struct {
	*ownership
	hold   *Hold
	mirror *Leadership // in etcd's layout, with ElectionOptions.BothLayouts
	header atomic.Pointer[pb.ResponseHeader]

	proclaiming sync.Mutex // held during a proclamation; guards modified
	modified    int64      // mod revision of the key after the last proclamation, 0 before the first
}

func newLeadership(h *Hold, header *pb.ResponseHeader) *Leadership {
	l := &Leadership{ownership: &h.ownership, hold: h}
	l.header.Store(header)
	return l
}

// Hold returns the hold of the leadership.
func (l *Leadership) Hold() *Hold { return l.hold }

// Revision is the create revision of Key.
func (l *Leadership) Revision() int64 { return l.entry.revision }

// Header is the header of the store's latest reply to the creation of Key, to Proclaim or to Resign. Do not modify it.
func (l *Leadership) Header() *pb.ResponseHeader { return l.header.Load() }

// Proclaim replaces the leader's value. The error is a *LostError if the leadership has ended, and another error if the
// store did not confirm before ctx ended.
func (l *Leadership) Proclaim(ctx context.Context, value string) error {
	e := l.entry
	if err := errors.Join(l.Valid(), e.session.checkValue(value)); err != nil {
		return err
	}
	ctx, stop := join(ctx, e.ctx)
	defer stop()
	if err := l.proclaim(ctx, value); err != nil {
		return fmt.Errorf("recipes: proclaim in %s: %w", e.path, err)
	}
	if l.mirror != nil {
		return l.mirror.Proclaim(ctx, value)
	}
	return nil
}

// Transfer hands the leadership to the candidate with the given key, one of Election.Places, ahead of candidates that
// entered earlier. If the key cannot be a candidate's, Transfer returns ErrNoCandidate and changes nothing. Otherwise
// this leadership ends with the call, whatever Transfer returns. After an error, including ErrNoCandidate for a
// candidate that is gone, the next candidate in the queue leads.
func (l *Leadership) Transfer(ctx context.Context, candidate string) error {
	e := l.entry
	if e.inEtcdLayout() {
		return errors.New("recipes: there is no transfer in etcd's layout")
	}
	queue := e.path + queueDir
	id, queued := strings.CutPrefix(candidate, queue)
	if !queued || !isAttemptID(id) || e.key == e.path+holdersDir+id {
		return fmt.Errorf("recipes: transfer in %s to %q: %w", e.path, candidate, ErrNoCandidate)
	}
	if err := l.hold.end(); err != nil {
		return err
	}
	ctx, stop := join(coordv1.WithReserve(ctx), e.session.ctx)
	defer stop()
	err := e.session.retry(ctx, func(ctx context.Context) error { return e.appoint(ctx, id) })
	if err != nil {
		e.abandon()
		return fmt.Errorf("recipes: transfer in %s: %w", e.path, err)
	}
	return nil
}

// appoint makes a candidate the leader instead of e, with the candidate's own lease and value.
func (e *entry) appoint(ctx context.Context, id string) error {
	from, to := e.path+queueDir+id, e.path+holdersDir+id
	kv := e.session.client
	found, err := e.session.hedged(ctx, transaction{then: []clientv3.Op{clientv3.OpGet(from), clientv3.OpGet(from + aboutSuffix), clientv3.OpGet(to)}})
	if err != nil {
		return err
	}
	candidate, about, leader := keyOf(found, 0), keyOf(found, 1), keyOf(found, 2)
	switch {
	case leader != nil:
		return nil // an earlier try did it; its reply was lost
	case candidate == nil || about == nil:
		return ErrNoCandidate
	}
	lease := clientv3.WithLease(clientv3.LeaseID(candidate.Lease))
	resp, err := kv.Txn(ctx).
		If(e.guard(), modifiedAt(from, candidate.ModRevision)).
		Then(append(e.deletes(), e.session.put(e.tombstone(), ""), clientv3.OpDelete(from, clientv3.WithPrefix()),
			clientv3.OpPut(to, string(candidate.Value), lease), clientv3.OpPut(to+aboutSuffix, string(about.Value), lease))...).
		Else(clientv3.OpGet(to), clientv3.OpGet(e.key)).Commit()
	switch {
	case storeerr.Is(err, rpctypes.ErrLeaseNotFound):
		return ErrNoCandidate // the candidate's lease has just ended
	case err != nil || resp.Succeeded || keyOf(resp, 0) != nil: // the last: an earlier try did it meanwhile
		return err
	case keyOf(resp, 1).GetCreateRevision() != e.revision:
		return e.lost()
	}
	return ErrNoCandidate
}

// Resign gives up the leadership. nil means that the next candidate leads, a *LostError that the leadership had ended
// before. See Hold.Unlock.
func (l *Leadership) Resign(ctx context.Context) error {
	err := l.hold.Unlock(ctx)
	l.header.Store(l.entry.lastHeader.Load())
	return err
}

// proclaim replaces the value of the key. Each call compares the mod revision that the previous one left, so that a
// late duplicate cannot overwrite a newer value. An attached session does not know that revision and tries only once.
func (l *Leadership) proclaim(ctx context.Context, value string) error {
	l.proclaiming.Lock()
	defer l.proclaiming.Unlock()
	e := l.entry
	keep := clientv3.WithLease(e.session.lease)
	if e.session.lease == clientv3.NoLease {
		keep = clientv3.WithIgnoreLease()
	}
	err := e.session.retry(ctx, func(ctx context.Context) error {
		for {
			conditions := []clientv3.Cmp{e.guard()}
			if !e.session.attached {
				conditions = append(conditions, modifiedAt(e.key, cmp.Or(l.modified, e.revision)))
			}
			resp, err := e.session.client.Txn(ctx).If(conditions...).Then(clientv3.OpPut(e.key, value, keep)).
				Else(clientv3.OpGet(e.key, clientv3.WithKeysOnly())).Commit()
			if err != nil {
				return err
			}
			if resp.Succeeded {
				l.header.Store(resp.Header)
				l.modified = resp.Header.Revision
				return nil
			}
			found := keyOf(resp, 0)
			if found == nil || found.CreateRevision != e.revision {
				return e.lost()
			}
			l.modified = found.ModRevision // from an earlier try whose reply was lost
		}
	})
	if errors.Is(err, ErrLost) {
		e.cancel(err)
	}
	return err
}
