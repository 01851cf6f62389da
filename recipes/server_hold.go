package recipes

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/places"
	"github.com/coordd/coordd/recipes/internal/slotset"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// Standing is for coordd's own programs. It is the status of a token: whether the store still honors it.
type Standing int

// The values of Standing.
const (
	Stale        Standing = iota // its hold has ended, or it was never granted
	Current                      // it belongs to a present holder
	OtherCluster                 // the store is another cluster than the token's
	OtherEpoch                   // the store's revisions went back since, for example by a restore of a backup
)

// RemoteHold is for coordd's own programs; a resource calls [Confirm]. It checks a hold that is known only by its token, or acts
// for its holder. It is safe for concurrent use.
type RemoteHold struct {
	client *clientv3.Client
	token  fence.Fields
	path   string
	key    string
	queue  string // prefix of the keys whose oldest decides who owns a lock; "" where the key is the grant
}

// NewRemoteHold is for coordd's own programs.
// It accepts a token of a lock, a semaphore or an election below a default prefix. The name is needed only if the
// token contains its digest, as for long names, and may be "" otherwise. The error is ErrWrongToken.
func NewRemoteHold(client *clientv3.Client, token fence.Token, name string) (*RemoteHold, error) {
	r := &RemoteHold{client: client, token: token.Fields()}
	var ok bool
	if r.path, ok = pathOfToken(r.token, name); !ok {
		return nil, fmt.Errorf("%w: resource %s, name %q", ErrWrongToken, r.token.Resource, name)
	}
	r.key = r.path + "/" + r.token.Key
	path, dir, _, ok := keys.Split(r.key)
	if !ok || path != r.path || dir == keys.QueueDir {
		return nil, fmt.Errorf("%w: key %s", ErrWrongToken, r.token.Key)
	}
	r.queue = string(keys.LockQueueOf(r.key))
	return r, nil
}

// pathOfToken finds the path whose canonical form the token contains.
func pathOfToken(t fence.Fields, name string) (path string, ok bool) {
	for _, prefix := range []string{DefaultLockPrefix, DefaultSemaphorePrefix, DefaultElectionPrefix} {
		if name == "" && strings.HasPrefix(t.Resource, prefix+"/") && !strings.Contains(t.Resource[len(prefix)+1:], "/") {
			return t.Resource, true
		}
		if path, err := keys.Path(prefix, name); err == nil && resourceOf(path) == t.Resource {
			return path, true
		}
	}
	return "", false
}

// Standing asks the store, linearizably, for the token's standing. If that is Current, lease is the holder's. A user who
// may not read the keys in etcd's layout cannot tell a lock's holder from the first waiter behind such a key.
func (r *RemoteHold) Standing(ctx context.Context) (s Standing, lease clientv3.LeaseID, err error) {
	s, held, err := r.check(ctx)
	if s != Current {
		return s, 0, err
	}
	return s, held.Lease, nil
}

// check returns the token's standing and, if that is Current, the holder's place. Its key may be older than the token:
// after an upgrade and a downgrade, the holder has the key with which it first acquired the lock for reading.
func (r *RemoteHold) check(ctx context.Context) (s Standing, held places.Place, err error) {
	err = txn.RestartIfCompacted(func() (err error) {
		s, held, err = r.checkOnce(ctx)
		return err
	})
	return s, held, err
}

func (r *RemoteHold) checkOnce(ctx context.Context) (s Standing, held places.Place, err error) {
	ops := []clientv3.Op{clientv3.OpGet(r.key), clientv3.OpGet(EpochKey)}
	if r.queue != "" {
		ops = append(ops, clientv3.OpGet(r.queue, append(clientv3.WithFirstCreate(), clientv3.WithKeysOnly())...))
	} else if r.isElection() {
		ops = append(ops, clientv3.OpGet(r.key+keys.AboutSuffix))
	}
	read := txn.NewReads(r.client).Read
	resp, err := read(ctx, ops...)
	if err != nil {
		return Stale, held, fmt.Errorf("recipes: standing of a token of %s: %w", r.path, err)
	}
	key := txn.Key(resp, 0)
	switch {
	case resp.Header.ClusterId != r.token.Cluster:
		return OtherCluster, held, nil
	case !r.isEpoch(txn.Key(resp, 1)):
		return OtherEpoch, held, nil
	case key == nil || !r.hasMode() || !r.hasRevision(key) || !r.hasSlot(key), r.queue != "" && !r.isTurn(txn.Key(resp, 2)):
		return Stale, held, nil
	case key.CreateRevision < txn.Key(resp, 1).GetModRevision(): // keys survive a restore, but were granted in the epoch before it
		return Stale, held, nil
	}
	held = places.Place{Key: r.key, Revision: key.CreateRevision, Lease: clientv3.LeaseID(key.Lease)}
	if r.isElection() {
		about := txn.Key(resp, 2)
		if keys.IsPending(about) {
			return Stale, places.Place{}, nil
		}
		held.ReadHolder(about.GetValue())
		return Current, held, nil
	}

	held.ReadHolder(key.Value)
	switch held.State, err = places.StateInEtcdQueue(ctx, read, held, resp.Header.Revision); {
	case err != nil:
		return Stale, places.Place{}, fmt.Errorf("recipes: standing of a token of %s: %w", r.path, err)
	case held.State == places.Waiting:
		return Stale, places.Place{}, nil
	case held.State == places.Delayed: // its key in etcd's layout is gone
		return Stale, held, nil
	}
	return Current, held, nil
}

func (r *RemoteHold) isEpoch(kv *mvccpb.KeyValue) bool {
	if kv == nil {
		return r.token.Epoch == 0
	}
	return strconv.FormatUint(r.token.Epoch, 10) == string(kv.Value)
}

// isTurn reports whether an attempt in a lock's queue owns the lock, given the oldest key of its queue. A writer owns
// the lock if that key is its own. It may be the key that it had as a reader, because a reader is upgraded only when it
// is alone. A reader owns the lock if the oldest writer came later and is not the attempt itself: after an upgrade, it
// does not read.
func (r *RemoteHold) isTurn(oldest *mvccpb.KeyValue) bool {
	own := strings.Contains(string(oldest.GetKey()), r.key[strings.LastIndexByte(r.key, '/'):])
	if r.queue == r.path+keys.QueueDir {
		return own
	}
	return oldest == nil || !own && oldest.CreateRevision > r.token.Revision
}

func (r *RemoteHold) isElection() bool { return strings.HasPrefix(r.path, DefaultElectionPrefix+"/") }

func (r *RemoteHold) isReader() bool { return strings.HasPrefix(r.key, r.path+keys.ReadersDir) }

// hasMode reports whether the token has the mode of its key.
func (r *RemoteHold) hasMode() bool { return r.isReader() == (r.token.Mode == fence.Shared) }

// hasRevision reports whether the holder of a key was granted the token's revision. That is the key's create revision.
// But an upgrade writes a reader's key again, and a downgrade keeps the upgrade's revision. Of several such writes the
// store may have compacted all but the last, so any revision between them passes.
func (r *RemoteHold) hasRevision(kv *mvccpb.KeyValue) bool {
	revision := r.token.Revision
	switch {
	case revision == kv.CreateRevision:
		return true
	case !r.isReader():
		return false
	case kv.Version <= 2:
		return revision == kv.ModRevision
	}
	return kv.CreateRevision < revision && revision <= kv.ModRevision
}

// hasSlot reports whether the holder has the token's slot. Only those of a semaphore have slots.
func (r *RemoteHold) hasSlot(kv *mvccpb.KeyValue) bool {
	if !strings.HasPrefix(r.path, DefaultSemaphorePrefix+"/") {
		return r.token.Slot == ""
	}
	held, err := slotset.OfHolder(string(kv.Value))
	slot, numberErr := strconv.ParseInt(r.token.Slot, 10, 64)
	if err != nil || numberErr != nil || strconv.FormatInt(slot, 10) != r.token.Slot {
		return false
	}
	return held.Contains(slot)
}

// Release releases the token's hold on behalf of its holder, and reports whether it lasted until now. The attempt
// cannot be acquired again, and its holder sees by Hold.GivenUp that the hold was released.
func (r *RemoteHold) Release(ctx context.Context) (held bool, err error) {
	standing, place, err := r.check(ctx)
	if err != nil || standing != Current && place.State != places.Delayed {
		return false, err
	}
	held, err = places.NewEditor(r.client).Remove(ctx, place, "")
	if err != nil {
		return false, fmt.Errorf("recipes: release by a token of %s: %w", r.path, err)
	}
	return held && standing == Current, nil
}

// AskToRelease asks the holder to release, as Session.AskToRelease does; by says who asks and why. The error is
// ErrKeyDeleted if the hold has ended.
func (r *RemoteHold) AskToRelease(ctx context.Context, by Holder) error {
	standing, place, err := r.check(ctx)
	if err != nil {
		return err
	}
	err = ErrKeyDeleted
	if standing == Current {
		err = places.NewEditor(r.client).Ask(ctx, place, keys.Holder(by))
	}
	if err != nil {
		return fmt.Errorf("recipes: ask %s to release: %w", r.key, err)
	}
	return nil
}

// Asker returns who last asked the token's holder to release, and why; nil if nobody has, or the hold has ended.
func (r *RemoteHold) Asker(ctx context.Context) (*Holder, error) {
	resp, err := r.client.Txn(ctx).Then(append(places.ReadAsks(r.key), clientv3.OpGet(r.key, clientv3.WithKeysOnly()))...).Commit()
	if err != nil {
		return nil, fmt.Errorf("recipes: who asks %s to release: %w", r.key, err)
	}
	holder := txn.Key(resp, 2)
	request := places.LastAsk(resp, holder.GetCreateRevision())
	if holder == nil || request == nil {
		return nil, nil
	}
	return (*Holder)(keys.ParseHolder(request.Value)), nil
}

// Proclaim replaces the value of the token's leader. The error is a *LostError if its leadership has ended.
func (r *RemoteHold) Proclaim(ctx context.Context, value string) error {
	l, err := r.leadership(ctx)
	if err != nil {
		return err
	}
	return l.Proclaim(ctx, value)
}

// Transfer hands the leadership from the token's leader to the candidate with the given attempt, as Leadership.Transfer
// does. If there is no such candidate, it returns ErrNoCandidate and changes nothing, unless the candidate leaves
// during the call.
func (r *RemoteHold) Transfer(ctx context.Context, attempt string) error {
	l, err := r.leadership(ctx)
	if err != nil {
		return err
	}
	candidate := r.path + keys.QueueDir + attempt
	resp, err := r.client.Get(ctx, candidate, clientv3.WithCountOnly())
	switch {
	case err != nil:
		return fmt.Errorf("recipes: look for candidate %s: %w", candidate, err)
	case resp.Count == 0:
		return fmt.Errorf("recipes: transfer in %s to %q: %w", r.path, attempt, ErrNoCandidate)
	}
	return l.Transfer(ctx, candidate)
}

func (r *RemoteHold) leadership(ctx context.Context) (*Leadership, error) {
	if !r.isElection() {
		return nil, fmt.Errorf("%w: %s is no election", ErrWrongToken, r.path)
	}
	standing, held, err := r.check(ctx)
	if err != nil {
		return nil, err
	}
	if standing != Current {
		return nil, &LostError{What: "election " + r.path, Err: ErrKeyDeleted}
	}
	e := Election{acquirable: acquirable{object: object{session: AttachSession(ctx, r.client, held.Lease), what: electionKind, path: r.path}}}
	l := e.Resume(r.key, r.token.Revision)
	if held.OutlivesMirror {
		l.entry.ownLeaderKey()
	}
	return l, nil
}

// GivenUp is for coordd's own programs. It reports whether a hold that has ended was
// given up on the holder's behalf, by RemoteHold.Release or a transfer.
func (h *Hold) GivenUp(ctx context.Context) (bool, error) {
	e := h.entry
	resp, err := e.session.client.Get(ctx, keys.Tombstone(e.path, e.attempt()))
	if err != nil {
		return false, fmt.Errorf("recipes: how the hold of %s ended: %w", e.path, err)
	}
	return len(resp.Kvs) > 0 && string(resp.Kvs[0].Value) != keys.Evicted, nil
}

// RemoveMirror deletes what is left in etcd's layout of a hold that has ended. lease is that of the holder. It
// changes nothing while the hold lasts, or if the user may not write those keys.
func (r *RemoteHold) RemoveMirror(ctx context.Context, lease clientv3.LeaseID) error {
	_, _, attempt, _ := keys.Split(r.key)
	return removeMirror(ctx, txn.Hedged(r.client), r.path, attempt, lease)
}
