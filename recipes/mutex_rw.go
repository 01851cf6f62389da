package recipes

import (
	"context"
	"errors"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// RWMutex is for data that many programs may read at a time, while only one may write. It is first come, first served: a reader
// waits for a writer that came before it, so writers do not starve. It holds no state, and excludes a Mutex of the same name.
//
// A read lock costs a commit. For short reads of keys, use a transaction instead.
type RWMutex struct{ lock }

// NewRWMutex names the lock, as NewMutex does. It does not support etcd's layout, and has a key below <name>/ only with
// MutexOptions.BothLayouts.
func NewRWMutex(s *Session, name string, o *MutexOptions) *RWMutex {
	m := &RWMutex{newLock(s, name, o, mirrorNever)}
	m.hasReaders = true
	if m.inEtcdLayout() {
		m.err = errors.New("recipes: there is no read-write lock in etcd's layout")
	}
	return m
}

// RLock acquires the lock for reading. It waits only for writers that came before. Within RDo of the same lock, such a
// writer would wait for the caller: then the error is ErrAlreadyHeld. Pass the token to the inner function instead.
func (m *RWMutex) RLock(ctx context.Context) (*Hold, error) {
	return m.acquire(ctx, fence.Shared, mayWait)
}

// TryRLock takes the lock for reading if no writer holds it or waits for it, and returns ErrLocked otherwise.
func (m *RWMutex) TryRLock(ctx context.Context) (*Hold, error) {
	return m.acquire(ctx, fence.Shared, tryOnly)
}

// RDo runs f while it holds the lock for reading, as Mutex.Do does.
func (m *RWMutex) RDo(ctx context.Context, f func(context.Context, fence.Token) error) error {
	return do(ctx, m.RLock, passToken(f))
}

// errNotOfLock is the error for a hold of something else, of another session, or in the other mode.
var errNotOfLock = errors.New("recipes: the hold is not one of this lock and session in the mode it takes")

// errBothLayouts is the error for a change of the mode in both layouts: the key in etcd's layout contains the mode.
var errBothLayouts = errors.New("recipes: a hold in both layouts cannot change its mode")

// checkHold returns an error unless h belongs to this lock and session, and has its key in the directory of a mode.
func (m *RWMutex) checkHold(h *Hold, mode string) error {
	switch e := h.entry; {
	case e.session != m.session || !strings.HasPrefix(e.key, m.path+mode) || len(e.relatedKeys) == 0:
		return errNotOfLock
	case e.hasSecondKey():
		return errBothLayouts
	}
	return nil
}

// Downgrade turns a hold of this lock for writing into one for reading, in one commit, so that nobody writes in
// between. Readers that waited only for this writer get the lock. The token keeps its revision. The former hold ends
// with the call, even if Downgrade fails. After an error the lock is released, at once or as soon as the store answers.
// Downgrade and TryUpgrade refuse a hold with MutexOptions.BothLayouts.
func (m *RWMutex) Downgrade(ctx context.Context, h *Hold) (*Hold, error) {
	if err := m.checkHold(h, keys.WritersDir); err != nil {
		return nil, err
	}
	if err := h.end(); err != nil {
		return nil, err
	}
	w := h.entry
	leave := []clientv3.Op{clientv3.OpGet(w.relatedKeys[0]), clientv3.OpDelete(w.key, clientv3.WithPrefix())}
	if w.ambiguous() { // a late creation must not restore the writer's key while the hold reads
		leave = append(leave, w.session.put(w.tombstone(), ""))
		ctx = coordv1.WithReserve(ctx)
	}
	r := w.otherMode()
	ctx, stop := contexts.Merge(ctx, r.ctx)
	defer stop()
	resp, err := r.session.store.commit(ctx, txn.Txn{If: []clientv3.Cmp{w.guard()}, Then: leave, Else: []clientv3.Op{clientv3.OpGet(r.key)}})
	if err == nil {
		// The writer's key is gone. If the reader's key exists, an earlier try whose answer was lost has downgraded the
		// hold.
		if found := txn.Key(resp, 0); found != nil {
			r.revision = found.CreateRevision
			r.lastHeader.Store(resp.Header)
		} else {
			err = r.lost()
		}
	}
	return finishModeChange(w, r, err, fence.Shared, h.granted)
}

// otherMode returns an entry for the attempt's other key, the reader's for a writer and the writer's for a reader.
func (e *entry) otherMode() *entry {
	other := e.newEntry(e.relatedKeys[0], e.value)
	other.relatedKeys, other.named = []string{e.key}, e.named
	return other
}

// TryUpgrade turns a hold of this lock for reading into one for writing, in one commit, if nobody else holds the lock or
// waits for it. Otherwise it returns ErrLocked, and the former hold continues. It never waits, because two readers would
// wait for each other for ever. After success, and after any other error, the former hold is over. After such an error
// the lock is released, at once or as soon as the store answers.
func (m *RWMutex) TryUpgrade(ctx context.Context, h *Hold) (*Hold, error) {
	if err := m.checkHold(h, keys.ReadersDir); err != nil {
		return nil, err
	}
	h.release.Lock()
	defer h.release.Unlock()
	if err := h.Valid(); err != nil {
		return nil, err
	}
	r := h.entry
	w := r.otherMode()
	w.unanswered = r.unanswered
	ctx, stop := contexts.Merge(ctx, r.ctx)
	defer stop()
	u := upgrade{reader: r, writer: w, modified: r.revision}
	err := r.session.store.repeat(ctx, u.try)
	switch {
	case errors.Is(err, ErrLocked):
		w.cancel(err)
		return nil, err
	case errors.Is(context.Cause(r.ctx), ErrUnlocked): // Unlock waits for this call, then removes both keys
		w.cancel(ErrUnlocked)
		return nil, ErrUnlocked
	case errors.Is(err, ErrLost):
		r.cancel(err)
	}
	r.cancel(ErrUnlocked)
	h.released = true
	return finishModeChange(r, w, err, fence.Exclusive, w.revision)
}

// upgrade is one call of TryUpgrade. A try without an answer can be applied at any later time, and would then block other
// readers. So each try compares the mod revision of the reader's key, and the call changes it before it returns.
type upgrade struct {
	reader, writer *entry
	modified       int64 // of the reader's key
	ambiguous      bool  // a try got no answer
}

// try puts the writer's key beside the reader's if that is alone in the queue.
func (u *upgrade) try(ctx context.Context) error {
	r, w := u.reader, u.writer
	if r.asker.Load() != nil { // its request to release is in the queue too, and is known already
		if _, err := r.session.client.Delete(ctx, r.key+keys.AskSuffix); err != nil {
			return err
		}
	}
	for {
		compared := u.modified
		resp, err := u.commit(ctx, append(r.session.putDelayed(w.key, w.value), u.touch()),
			txn.ModifiedAt(r.key, compared), txn.CreatedAt(r.path+keys.QueueDir, r.revision).WithPrefix())
		switch {
		case err != nil:
			u.ambiguous = u.ambiguous || storeerr.MayHaveApplied(err)
			return err
		case resp.Succeeded:
			w.revision = resp.Header.Revision
			return nil
		case w.revision != 0:
			return nil
		case u.modified == compared:
			return u.giveUp(ctx)
		}
	}
}

// touch changes the mod revision of the reader's key.
func (u *upgrade) touch() clientv3.Op { return u.reader.session.put(u.reader.key, u.reader.value) }

// giveUp stops the tries that are ambiguous and returns ErrLocked, or nil if one of them has been applied meanwhile.
func (u *upgrade) giveUp(ctx context.Context) error {
	if !u.ambiguous {
		return ErrLocked
	}
	w := u.writer
	_, err := u.commit(coordv1.WithReserve(ctx), []clientv3.Op{u.touch()}, txn.Absent(w.key))
	switch {
	case err != nil && !coordv1.LacksSpace(err): // a full store refuses the late try too
		return err
	case w.revision != 0:
		return nil
	}
	return ErrLocked
}

// commit applies ops if the reader holds and the conditions are true. Otherwise it notes the revisions of both keys.
func (u *upgrade) commit(ctx context.Context, ops []clientv3.Op, when ...clientv3.Cmp) (*clientv3.TxnResponse, error) {
	r, w := u.reader, u.writer
	resp, err := r.session.client.Txn(ctx).
		If(append(when, r.guard(), r.session.epoch.Unchanged())...).
		Then(ops...).
		Else(clientv3.OpGet(r.key), clientv3.OpGet(EpochKey), clientv3.OpGet(w.key)).Commit()
	if err != nil {
		return nil, err
	}
	w.lastHeader.Store(resp.Header)
	if resp.Succeeded {
		return resp, nil
	}
	if err := r.session.sameEpoch(txn.Key(resp, 1)); err != nil {
		return nil, err
	}
	own := txn.Key(resp, 0)
	if own.GetCreateRevision() != r.revision {
		return nil, r.lost()
	}
	// A writer's key was put by an earlier try whose answer was lost, when the reader was alone.
	u.modified, w.revision = own.ModRevision, txn.Key(resp, 2).GetCreateRevision()
	return resp, nil
}

// finishModeChange completes a change of mode: to now holds what from held. After an error it removes both keys.
func finishModeChange(from, to *entry, err error, mode fence.Mode, granted int64) (*Hold, error) {
	if err == nil {
		err = from.session.Valid()
	}
	if err != nil {
		to.cancel(ErrUnlocked)
		from.abandon()
		return nil, from.failed(err)
	}
	to.watchOwn(to.revision, ownWatchDelay)
	return newHold(to, mode, granted, nil), nil
}
