package recipes

import (
	"context"
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
	"github.com/coordd/coordd/recipes/internal/watch"
)

// Round is for a party of a [DoubleBarrier] to leave the round that it has entered. It is safe for concurrent use.
type Round struct {
	barrier    *DoubleBarrier
	session    *Session
	generation int64  // create revision of the round's key
	dir        string // what the keys of this round's parties and outcome begin with
	member     string // key of this party

	// Owned by DoubleBarrier.Enter, unchanged after it.
	sent     bool  // an enter was applied, or may still be
	revision int64 // create revision of member, 0 while not in
	stale    bool  // another party was gone before this one entered: Enter tries the next round without an error
	outcome  string
}

func (b *DoubleBarrier) newRound(generation int64, attempt string) *Round {
	dir := keys.RoundDir(b.path, generation)
	return &Round{barrier: b, session: b.session, generation: generation, dir: dir, member: dir + keys.PartiesDir + attempt}
}

// Generation is the same for all parties of the round, and greater for later rounds of the barrier.
func (r *Round) Generation() int64 { return r.generation }

func (r *Round) isIn() bool { return r.revision != 0 }

// gathering is the condition that the round has not ended.
func (r *Round) gathering() clientv3.Cmp {
	return txn.CreatedAt(r.barrier.roundKey(), r.generation)
}

// notFull compares that fewer than all parties have entered. The key's version is one higher than their number, because
// its creation counts too.
func (r *Round) notFull() clientv3.Cmp {
	return clientv3.Compare(clientv3.Version(r.barrier.roundKey()), "<", r.barrier.parties+1)
}

// enter puts the party's key, unless the round is full or over. Once the store has answered, no earlier try can be
// applied: a round that is full or over stays so.
func (r *Round) enter(ctx context.Context) error {
	r.sent = true
	b, round := r.barrier, clientv3.OpGet(r.barrier.roundKey())
	resp, err := b.session.store.commit(ctx, txn.Txn{
		If: []clientv3.Cmp{r.gathering(), r.notFull(), txn.Absent(r.member)},
		Then: []clientv3.Op{
			round, clientv3.OpGet(r.dir+keys.PartiesDir, clientv3.WithPrefix(), clientv3.WithCountOnly()),
			clientv3.OpPut(r.barrier.roundKey(), fmt.Sprint(b.parties)),
			b.session.put(r.member, keys.JSON(keys.PartyValue{Holder: holderOf(b.session, b.reason), Confirms: true})),
		},
		Else: []clientv3.Op{clientv3.OpGet(r.member)},
	})
	if err != nil {
		return err
	}
	if resp.Succeeded {
		r.revision = resp.Header.Revision
		r.stale = keys.Entered(txn.Key(resp, 0)) != resp.Responses[1].GetResponseRange().Count
	} else if found := txn.Key(resp, 0); found != nil {
		r.revision = found.CreateRevision
	}
	r.sent = r.isIn()
	return nil
}

// roundState is the state of a round in one snapshot of the store.
type roundState struct {
	revision int64
	round    *mvccpb.KeyValue // nil when the round is over
	outcome  string
	members  []*mvccpb.KeyValue
}

// read returns the round's state. If this party has entered, the snapshot still has its key.
func (r *Round) read(ctx context.Context) (now roundState, err error) {
	var still []clientv3.Cmp
	if r.isIn() {
		still = append(still, txn.CreatedAt(r.member, r.revision))
	}
	resp, err := r.session.store.commit(ctx, txn.Txn{
		If: still,
		Then: []clientv3.Op{
			clientv3.OpGet(r.barrier.roundKey()), clientv3.OpGet(r.dir + keys.Outcome),
			clientv3.OpGet(r.dir+keys.PartiesDir, clientv3.WithPrefix()),
		},
	})
	if err != nil {
		return now, err
	}
	if !resp.Succeeded {
		return now, r.barrier.lost()
	}
	now.revision, now.round = resp.Header.Revision, txn.Key(resp, 0)
	if now.round.GetCreateRevision() != r.generation {
		now.round = nil
	}
	now.outcome = string(txn.Key(resp, 1).GetValue())
	now.members = resp.Responses[2].GetResponseRange().Kvs
	return now, nil
}

// await waits for the outcome of a round that this party entered or found full. It returns nil, nil if the caller must
// try the next round.
func (r *Round) await(ctx context.Context) (_ *Round, err error) {
	w := &roundWatch{Round: r}
	err = r.session.watches.Follow(ctx, r.dir, w.poll, w.apply, clientv3.WithPrefix())
	if err == nil && r.isIn() && r.outcome != keys.RoundReady {
		_, err = r.exit(ctx)
	}
	if err == nil {
		err = r.session.Valid()
	}
	switch {
	case err != nil:
		r.abandon()
		return nil, err
	case r.isIn() && r.outcome == keys.RoundReady:
		return r, nil
	case r.isIn() && !r.stale:
		return nil, ErrBarrierBroken
	}
	return nil, nil
}

// ending returns the operations that end the gathering with an outcome.
func (r *Round) ending(outcome string) []clientv3.Op {
	return []clientv3.Op{clientv3.OpDelete(r.barrier.roundKey()), clientv3.OpPut(r.dir+keys.Outcome, outcome)}
}

// breakUp breaks the round, and reports whether this call did so. If the conditions do not hold, another party ends it,
// and the watch shows that.
func (r *Round) breakUp(ctx context.Context, conditions ...clientv3.Cmp) (done bool, err error) {
	resp, err := r.session.store.commit(coordv1.WithReserve(ctx), txn.Txn{If: append(conditions, r.gathering()), Then: r.ending(keys.RoundBroken)})
	if err != nil || !resp.Succeeded {
		return false, err
	}
	r.outcome = keys.RoundBroken
	return true, nil
}

// refuse returns ErrPartiesDiffer to a caller that expects another number of parties than this round. If the round has
// no parties, because none entered or all died, refuse breaks it up instead.
func (r *Round) refuse(ctx context.Context) error {
	now, err := r.read(ctx)
	if err != nil || now.round == nil {
		return err
	}
	if len(now.members) == 0 {
		_, err := r.breakUp(ctx, txn.Unchanged(now.round))
		return err
	}
	return fmt.Errorf("%w: %s, not %d", ErrPartiesDiffer, now.round.Value, r.barrier.parties)
}

// exit deletes the party's key and reports whether it was the last. The last one deletes all that remains of the round.
func (r *Round) exit(ctx context.Context) (last bool, err error) {
	members := r.dir + keys.PartiesDir
	resp, err := r.session.store.commit(ctx, txn.Txn{
		If: []clientv3.Cmp{
			txn.Absent(members).WithRange(r.member),
			txn.Absent(r.member + "\x00").WithRange(clientv3.GetPrefixRangeEnd(members)),
		},
		Then: []clientv3.Op{clientv3.OpDelete(r.dir, clientv3.WithPrefix())},
		Else: []clientv3.Op{clientv3.OpDelete(r.member)},
	})
	return err == nil && resp.Succeeded, err
}

// withdraw removes the party, whether it has entered or its enter is still in flight. It breaks a round that is not
// full, so that a late enter finds the round over. A full round accepts no late enter; if the party is in, the others
// see it leave.
func (r *Round) withdraw(ctx context.Context) error {
	if _, err := r.breakUp(ctx, r.notFull()); err != nil && !coordv1.LacksSpace(err) { // a full store refuses a late enter too
		return err
	}
	_, err := r.exit(ctx)
	return err
}

// abandon withdraws a party that stops waiting: at once or, while the store does not answer, in the background. The end
// of the session also removes the party, unless another process owns the lease.
func (r *Round) abandon() {
	s := r.session
	ctx := s.ctx
	if s.kind.servesOneCall() {
		ctx = context.WithoutCancel(ctx)
	}
	if !r.sent || ctx.Err() != nil {
		return
	}
	if s.store.try(ctx, r.withdraw) != nil {
		s.tasks.Go(func() { _ = r.withdraw(s.ctx) }) // ends when the store answers or with the session
	}
}

// Leave reports that this party has finished the round, and waits until all others have left or died. It takes one
// commit. After an error that is not a *LostError it can be repeated; if ctx ended, this party may have left. When the
// session ends, its parties leave all rounds.
func (r *Round) Leave(ctx context.Context) error { return r.barrier.do(ctx, "leave", r.leave) }

// leave also deletes what remains of the round if the last party died instead of leaving.
func (r *Round) leave(ctx context.Context) error {
	if last, err := r.exit(ctx); last || err != nil {
		return err
	}
	var behind int64 // parties that have not left
	cleared := false // by the last party
	poll := func(ctx context.Context) (revision int64, done bool, err error) {
		resp, err := r.session.store.read(ctx, clientv3.OpGet(r.dir+keys.Outcome), clientv3.OpGet(r.dir+keys.PartiesDir, clientv3.WithPrefix(), clientv3.WithCountOnly()))
		if err != nil {
			return 0, false, err
		}
		cleared, behind = txn.Key(resp, 0) == nil, resp.Responses[1].GetResponseRange().Count
		return resp.Header.Revision, cleared || behind == 0, nil
	}
	apply := func(_ context.Context, deleted []*clientv3.Event) (done bool, err error) {
		cleared, behind = watch.Mentions(deleted, r.dir+keys.Outcome), behind-int64(len(deleted))
		return cleared || behind <= 0, nil
	}
	err := r.session.watches.Follow(ctx, r.dir, poll, apply, clientv3.WithPrefix(), clientv3.WithFilterPut())
	if err == nil && !cleared {
		_, err = r.exit(ctx)
	}
	return err
}
