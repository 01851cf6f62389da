package recipes

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// entry is one attempt's key in the store, with its related keys. The key is a waiter's or a holder's. Its create
// revision proves ownership.
//
// If the reply to a creation is lost, the request may wait in a proxy or in a member and be applied at any later time.
// Removing the entry must also stop that creation. So one transaction deletes the key and writes a tombstone, and every
// creation compares that there is no tombstone. If the store applies the creation first, the removal deletes its key.
// If it applies the removal first, the creation finds the tombstone. The tombstone lives as long as the lease, and
// without the lease the creation's put fails. No tombstone is needed if every try of the creation was answered, because
// one request is one entry in the store's log, or if the only try is found applied. An attempt that moves to another
// key, as from the queue to the holders or from writing to reading, stays ambiguous or leaves the tombstone.
//
// etcd's layout cannot have a tombstone, because every key below the name is a contender, and a full store has no space
// for one. There keepRemoving removes an ambiguous entry whenever it reappears, until it can put the tombstone or the
// session ends.
type entry struct {
	*object
	key         string
	value       string        // of key in the store, once create has returned
	mirror      string        // key in the other layout, or "": see etcdqueue.go
	relatedKeys []string      // removed with key: mirror key, and other keys that the attempt has or may get
	named       bool          // whether another process may have begun the attempt and left an ambiguous creation
	started     time.Duration // on the session's clock

	// ctx ends with the session, when another client deletes the key, and at Unlock.
	ctx    context.Context
	cancel context.CancelCauseFunc

	// outlivesMirror says that value has the field mirrored: see mirror.go. It is unchanged once revision is known.
	outlivesMirror bool

	// Owned by the acquisition, unchanged after it.
	revision     int64       // create revision of key, 0 until known
	unanswered   int         // creations sent whose outcome is unknown
	maybeApplied bool        // a creation was refused for lack of space, which etcd also says after it has applied one
	creating     *createTxn  // the last of them, if the caller did not wait for its answer
	watch        *time.Timer // begins the watch of the entry's own keys: see watchOwn

	lastHeader    atomic.Pointer[pb.ResponseHeader] // of the store's latest reply about the entry
	canceledEarly atomic.Int32                      // creations that commit has given up early
	removing      atomic.Bool                       // whether an earlier removal may have been applied
	noTombstone   atomic.Bool                       // whether it was removed without its tombstone
	asker         atomic.Pointer[Holder]            // who asks for the release
	asking        sync.Mutex                        // guards askedAt, and the writes of asker
	askedAt       int64                             // revision of that request
	asked         chan struct{}                     // closed once asker is set
}

func (o *object) newEntry(key, value string) *entry {
	e := &entry{object: o, key: key, value: value, started: o.session.now(), asked: make(chan struct{})}
	e.ctx, e.cancel = context.WithCancelCause(o.session.ctx)
	return e
}

// attempt returns the attempt's name, the last part of its key.
func (e *entry) attempt() string { return e.key[strings.LastIndexByte(e.key, '/')+1:] }

// tombstone returns the key of the tombstone, "" in etcd's layout.
func (e *entry) tombstone() string {
	if e.inEtcdLayout() {
		return ""
	}
	return keys.Tombstone(e.path, e.attempt())
}

// guard compares that e's key still has the create revision with which e entered.
func (e *entry) guard() clientv3.Cmp { return txn.CreatedAt(e.key, e.revision) }

// ambiguous reports whether a creation may still be applied.
func (e *entry) ambiguous() bool { return e.unanswered > 0 || e.named }

// read returns the results of ops, from a snapshot in which e still has the keys that it needs. Otherwise the error is a
// *LostError.
func (e *entry) read(ctx context.Context, ops ...clientv3.Op) (*clientv3.TxnResponse, error) {
	whole := []clientv3.Cmp{e.guard()}
	if e.needsMirror() {
		whole = append(whole, txn.CreatedAt(e.mirror, e.revision))
	}
	resp, err := e.session.store.commit(ctx, txn.Txn{If: whole, Then: ops, Else: e.readTombstone()})
	if err == nil && !resp.Succeeded {
		e.findBreaker(ctx, txn.Key(resp, 0))
		err = e.lost()
	}
	if errors.Is(err, ErrLost) {
		e.cancel(err)
	}
	if err != nil {
		return nil, err
	}
	e.lastHeader.Store(resp.Header)
	return resp, nil
}

// lost returns the error for an entry whose key is gone. For a request in its queue that is no reason to ask for the
// lease: another client deletes the key when it grants the request.
func (e *entry) lost() error {
	if e.key == e.path+keys.QueueDir+e.attempt() {
		if err := e.session.Valid(); err != nil {
			return err
		}
		return e.keyDeleted()
	}
	return e.object.lost()
}

// reply is the store's answer to a transaction about an entry.
type reply struct {
	*clientv3.TxnResponse
	turn *pb.ResponseHeader // of a revision at which the entry was first in its queue; nil if the store reports none
}

// committer sends a transaction once: entry.commit, waiter.untilTurn or waiter.commitAsFallback.
type committer func(context.Context, txn.Txn) (reply, error)

// commit gives up early if the member does not respond and the budget allows it, so that the next try goes to another
// member. The time doubles after two such tries. A creation is not hedged: the entry must know how many are unanswered.
func (e *entry) commit(ctx context.Context, t txn.Txn) (reply, error) {
	return e.commitThrough(ctx, e.session.client, t)
}

// commitThrough is commit with another KV than that of the session's client.
func (e *entry) commitThrough(ctx context.Context, kv clientv3.KV, t txn.Txn) (reply, error) {
	s := e.session
	if s.store.canHedge() {
		var giveUp context.CancelFunc
		ctx, giveUp = context.WithCancel(ctx)
		defer giveUp()
		defer time.AfterFunc(s.store.hedgeDelay()<<(e.canceledEarly.Load()/2), func() {
			if s.store.budget.spend() {
				e.canceledEarly.Add(1)
				giveUp()
			}
		}).Stop()
	}
	resp, err := t.Commit(ctx, kv)
	return reply{TxnResponse: resp}, err
}

// create commits t, which puts e's keys, and returns the last reply. It can repeat t until it is answered, because it
// also compares that the key does not exist. Afterwards e.revision is 0 if the conditions did not hold.
func (e *entry) create(ctx context.Context, t txn.Txn, commit committer) (last reply, err error) {
	reads := len(t.Else)
	t = e.onlyIfNew(t)
	err = e.session.store.repeat(ctx, func(try context.Context) (err error) {
		e.unanswered++
		last, err = e.send(ctx, try, t, commit)
		e.answered(err)
		if err != nil {
			return err
		}
		e.lastHeader.Store(last.Header)
		if last.Succeeded {
			e.revision = last.Header.Revision
			stateOf[createdEntries](e.session).Add(1)
			return nil
		}
		return e.recognize(last.Responses[reads:])
	})
	return last, err
}

// answered counts the end of a creation, unless err leaves open whether the store will still apply it.
func (e *entry) answered(err error) {
	if err == nil || !storeerr.MayHaveApplied(err) || coordv1.LacksSpace(err) {
		e.unanswered--
	}
	e.maybeApplied = e.maybeApplied || coordv1.LacksSpace(err)
}

// mayExist reports whether the store has e's key, or may get it.
func (e *entry) mayExist() bool { return e.revision != 0 || e.unanswered > 0 || e.maybeApplied }

// onlyIfNew adds to t the conditions of every creation, and the reads that recognize needs.
func (e *entry) onlyIfNew(t txn.Txn) txn.Txn {
	const added = 3 // an Op is large, so the slices should grow only once
	t.If, t.Else = slices.Grow(t.If, added), slices.Grow(t.Else, added)

	t.If, t.Else = append(t.If, txn.Absent(e.key)), append(t.Else, clientv3.OpGet(e.key))
	if other := cmp.Or(e.tombstone(), e.mirror); other != "" {
		t.If, t.Else = append(t.If, txn.Absent(other)), append(t.Else, clientv3.OpGet(other, clientv3.WithKeysOnly()))
	}
	if !e.inEtcdLayout() {
		t.If, t.Else = append(t.If, e.session.epoch.Unchanged()), append(t.Else, clientv3.OpGet(EpochKey))
	}
	if e.named { // the attempt may already have another key, as a reader instead of a writer
		for _, key := range e.relatedKeys {
			t.If = append(t.If, txn.Absent(key))
		}
	}
	return t
}

// find reads whether another process has created the key of a named attempt. Then e has its revision. The errors are
// those of recognize.
func (e *entry) find(ctx context.Context) error {
	resp, err := e.session.store.read(ctx, e.onlyIfNew(txn.Txn{}).Else...)
	if err != nil {
		return err
	}
	e.lastHeader.Store(resp.Header)
	return e.recognize(resp.Responses)
}

// recognize finds out why a creation changed nothing: the key exists from an earlier try or belongs to another session,
// the epoch has changed, the attempt was given up, or the conditions did not hold.
func (e *entry) recognize(read []*pb.ResponseOp) error {
	found, other := txn.First(read), txn.First(read[1:])
	if !e.inEtcdLayout() {
		switch err := e.session.sameEpoch(txn.First(read[2:])); {
		case err != nil:
			return err
		case found == nil && other != nil: // the tombstone
			return e.lost()
		case found != nil && found.Lease != int64(e.session.lease):
			e.unanswered = 0 // do not remove the other session's key
			return ErrAttemptTaken
		}
	} else if found != nil && other == nil {
		e.mirror, e.relatedKeys = "", nil // put by a program that knows only etcd's layout
	}
	if found != nil {
		e.revision, e.value = found.CreateRevision, string(found.Value)
		e.outlivesMirror = e.mirror != "" && keys.ParseEntryValue(e.value).Mirrored
	}
	return nil
}

// createTxn is a transaction that creates an entry. It continues after its caller gives up: a cancelled request may
// still be applied later, and then only a tombstone, which lives as long as the session, could keep the entry away.
type createTxn struct {
	end      context.CancelFunc
	answered chan struct{} // closed once reply and err are set
	reply    reply
	err      error
}

// send commits a transaction that creates e. It waits for the reply until this try or its caller gives up.
func (e *entry) send(caller, try context.Context, t txn.Txn, commit committer) (reply, error) {
	if e.session.kind.servesOneCall() {
		return commit(try, t)
	}
	ctx, end := contexts.Merge(context.WithoutCancel(try), e.session.ctx)
	c := &createTxn{answered: make(chan struct{}), end: end}
	e.session.tasks.Reuse(func() {
		defer close(c.answered)
		defer end()
		c.reply, c.err = commit(ctx, t)
	})
	select {
	case <-c.answered:
	case <-try.Done():
		if caller.Err() != nil {
			e.creating = c
			return reply{}, context.Cause(caller)
		}
		end()
		<-c.answered
	}
	return c.reply, c.err
}

// createdEntries counts the entries that the store has created with the lease of a session.
type createdEntries struct{ atomic.Int64 }
