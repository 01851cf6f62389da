package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// Leadership is for a leader to guard its writes, to change its value and to step down. [Election.Campaign] returns one
// for each term. It is safe for concurrent use.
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

// Header is for coordd's own programs.
// It is the header of the store's latest reply to the creation of Key, to Proclaim or to Resign. Do not modify it.
func (l *Leadership) Header() *pb.ResponseHeader { return l.header.Load() }

// Proclaim replaces the leader's value. The error is a *LostError if the leadership has ended, and another error if the
// store did not confirm before ctx ended.
func (l *Leadership) Proclaim(ctx context.Context, value string) error {
	e := l.entry
	if err := errors.Join(l.Valid(), checkValue(e.session, value)); err != nil {
		return err
	}
	ctx, stop := contexts.Merge(ctx, e.ctx)
	defer stop()
	if err := l.proclaim(ctx, value); err != nil {
		return fmt.Errorf("recipes: proclaim in %s: %w", e.path, err)
	}
	if l.mirror != nil {
		return l.mirror.Proclaim(ctx, value)
	}
	return nil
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
	if e.session.lease == clientv3.NoLease || !e.inEtcdLayout() { // the user of a RemoteHold may lack the rights to the lease
		keep = clientv3.WithIgnoreLease()
	}
	err := e.session.store.repeat(ctx, func(ctx context.Context) error {
		for {
			conditions := []clientv3.Cmp{e.guard()}
			if !e.session.kind.servesOneCall() {
				conditions = append(conditions, txn.ModifiedAt(e.key, cmp.Or(l.modified, e.revision)))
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
			found := txn.Key(resp, 0)
			if found == nil || found.CreateRevision != e.revision {
				return e.lost()
			}
			l.modified = found.ModRevision // from an earlier try whose reply was lost
		}
	})
	if errors.Is(err, ErrLost) {
		e.cancel(err)
	}
	if err != nil || !e.outlivesMirror {
		return err
	}

	// etcd's observers read the leader key. One request might be too small for two copies of the value.
	exists := txn.Exists(e.mirror)
	_, err = e.session.store.commit(ctx, txn.Urgent([]clientv3.Cmp{txn.ModifiedAt(e.key, l.modified), exists}, clientv3.OpPut(e.mirror, value, keep)))
	if txn.IsDenied(err) { // a resumed leadership of this user has no such key
		return nil
	}
	return err
}
