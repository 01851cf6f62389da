package recipes

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// A lock in both layouts has an entry below /coordd/ and a mirror below <name>/, where users also keep and delete their
// data. keys.EntryValue says what the deletion of the mirror means.
//
// Earlier releases take a mirrored entry for a lock in one layout, and wait for it.
// When they break such a lock, they leave its mirror over. The owner deletes a leftover mirror when it learns of its
// loss, and so does any lock in both layouts that finds the mirror in its way.

// endsWithEtcdKey reports whether kv is an entry that counts only while its key in etcd's layout exists.
func endsWithEtcdKey(kv *mvccpb.KeyValue) bool {
	_, _, _, isEntry := keys.Split(string(kv.Key)) // not a key below an entry
	return isEntry && keys.ParseEntryValue(string(kv.Value)).BothLayouts
}

// removeMirrorAfterBreak arranges that e deletes its mirror if another client deletes only its key.
func (e *entry) removeMirrorAfterBreak() {
	if !e.outlivesMirror {
		return
	}

	s := e.session
	context.AfterFunc(e.ctx, func() {
		if !errors.Is(context.Cause(e.ctx), ErrKeyDeleted) {
			return
		}
		s.tasks.Go(func() {
			_ = removeMirror(s.ctx, s.store.persistent(), e.path, e.attempt(), s.lease) // Unlock tries again
		})
	})
}

// removeAndThenMirror is remove for an entry that does not know whether its user may write the mirror.
func (e *entry) removeAndThenMirror(ctx context.Context) (held bool, err error) {
	if held, err = e.remove(ctx); err != nil {
		return false, err
	}
	return held, removeMirror(ctx, txn.Hedged(e.session.client), e.path, e.attempt(), e.session.lease)
}

// removeMirror deletes the mirror or the leader key of an attempt, if it has one, on the condition that the attempt has no entry.
func removeMirror(ctx context.Context, send txn.Sender, path, attempt string, lease clientv3.LeaseID) error {
	var t txn.Txn
	mirrorPath := keys.EtcdPath(keys.Name(path))
	switch {
	case strings.HasPrefix(path, DefaultLockPrefix+"/"):
		t.If = []clientv3.Cmp{txn.Absent(path + keys.WritersDir + attempt), txn.Absent(path + keys.ReadersDir + attempt)}
		t.Then = []clientv3.Op{
			clientv3.OpDelete(keys.EtcdKey(mirrorPath, lease, attempt, fence.Exclusive)),
			clientv3.OpDelete(keys.EtcdKey(mirrorPath, lease, attempt, fence.Shared)),
		}
	case strings.HasPrefix(path, DefaultElectionPrefix+"/"):
		t.If = []clientv3.Cmp{txn.Absent(path + keys.HoldersDir + attempt)}
		t.Then = []clientv3.Op{clientv3.OpDelete(keys.Leader(path, attempt))}
	default:
		return nil
	}

	_, _, err := send(ctx, t)
	if err != nil && !storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		return fmt.Errorf("recipes: remove a key below %s: %w", mirrorPath, err)
	}
	return nil
}

// contenderKind says whose a contender in etcd's queue is.
type contenderKind int

const (
	foreignContender contenderKind = iota // of a client that has a key only there, or of unknown origin
	liveMirror                            // of one of our locks
	leftoverMirror                        // of one of our locks that has ended
)

// sweepMirrors deletes the leftover mirrors among some contenders, and returns those that the queue waits for.
func (l etcdQueue) sweepMirrors(ctx context.Context, s *Session, contenders []*mvccpb.KeyValue) ([]*mvccpb.KeyValue, error) {
	var live []*mvccpb.KeyValue
	for _, kv := range contenders {
		kind, err := kindOfContender(ctx, s, kv)
		if err != nil && !storeerr.Is(err, rpctypes.ErrPermissionDenied) { // a candidate may not read the lock's keys
			return nil, err
		}

		switch {
		case kind == leftoverMirror:
			key := string(kv.Key)
			if _, err := s.store.commit(ctx, txn.When(txn.CreatedAt(key, kv.CreateRevision), clientv3.OpDelete(key))); err != nil {
				return nil, err
			}
		case kind == foreignContender, !l.skipsLocks:
			live = append(live, kv)
		}
	}
	return live, nil
}

// kindOfContender finds out whether a contender is a mirror. A Mutex or an Election in etcd's layout alone has the same kind
// of key, and no entry. So a leftover takes proof that there was an entry: its tombstone, or else its history.
func kindOfContender(ctx context.Context, s *Session, kv *mvccpb.KeyValue) (contenderKind, error) {
	key, ok := keys.EntryOfMirror(kv)
	if !ok {
		return foreignContender, nil
	}

	path, _, attempt, _ := keys.Split(key)
	now, err := s.store.read(ctx, clientv3.OpGet(key), clientv3.OpGet(keys.Tombstone(path, attempt)))
	if err != nil {
		return foreignContender, err
	}
	if txn.Key(now, 0).GetCreateRevision() == kv.CreateRevision {
		return liveMirror, nil
	}
	if txn.Key(now, 1).GetLease() == kv.Lease {
		return leftoverMirror, nil
	}

	then, err := s.store.read(ctx, clientv3.OpGet(key, clientv3.WithRev(kv.CreateRevision)))
	if storeerr.Is(err, rpctypes.ErrCompacted) {
		return foreignContender, nil
	}
	if err != nil {
		return foreignContender, err
	}

	was := txn.Key(then, 0)
	if was.GetCreateRevision() == kv.CreateRevision && keys.ParseEntryValue(string(was.GetValue())).Mirrored {
		return leftoverMirror, nil
	}
	return foreignContender, nil
}
