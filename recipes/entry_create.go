package recipes

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// create commits t, which puts e's keys, and returns the last reply. It can repeat t until it is answered, because it
// also compares that the key does not exist. Afterwards e.revision is 0 if the conditions did not hold.
func (e *entry) create(ctx context.Context, t txn.Txn, commit committer) (last reply, err error) {
	reads := len(t.Else)
	t.If = e.ifNew(t.If)
	t.Else = append(t.Else, e.readsToRecognize()...)

	err = e.session.store.repeat(ctx, func(try context.Context) (err error) {
		last, err = e.createOnce(ctx, try, t, commit)
		if err != nil || last.Succeeded {
			return err
		}
		return e.recognize(last.Responses[reads:])
	})
	return last, err
}

// createOnce is one try of a creation.
func (e *entry) createOnce(callCtx, try context.Context, t txn.Txn, commit committer) (reply, error) {
	e.unanswered++
	created, err := e.send(callCtx, try, t, commit)
	e.answered(err)
	if err != nil {
		return created, err
	}

	e.lastHeader.Store(created.Header)
	if created.Succeeded {
		e.revision = created.Header.Revision
		stateOf[createdEntries](e.session).Add(1)
	}
	return created, nil
}

// ownConditions is how many conditions and reads a creation adds at most, unless its attempt is named.
const ownConditions = 3

// ifNew appends the conditions of every creation.
func (e *entry) ifNew(conditions []clientv3.Cmp) []clientv3.Cmp {
	conditions = append(slices.Grow(conditions, ownConditions), txn.Absent(e.key))
	conditions = e.layout().ifNew(e, conditions)

	if e.named { // the attempt may already have another key, as a reader instead of a writer
		for _, key := range e.relatedKeys {
			conditions = append(conditions, txn.Absent(key))
		}
	}
	return conditions
}

// readsToRecognize returns the reads whose answers recognize takes.
func (e *entry) readsToRecognize() []clientv3.Op {
	reads := append(make([]clientv3.Op, 0, ownConditions), clientv3.OpGet(e.key)) // an Op is large, so the slice should not grow
	return e.layout().appendReads(e, reads)
}

// recognize finds out why a creation changed nothing: the key exists from an earlier try or belongs to another session,
// the epoch has changed, the attempt was given up, or the conditions did not hold.
func (e *entry) recognize(answers []*pb.ResponseOp) error {
	found := txn.First(answers)
	if err := e.layout().recognize(e, found, answers[1:]); err != nil {
		return err
	}

	if found != nil {
		e.revision = found.CreateRevision
		e.takeValue(string(found.Value))
	}
	return nil
}

// find reads whether another process has created the key of a named attempt. Then e has its revision. The errors are
// those of recognize.
func (e *entry) find(ctx context.Context) error {
	resp, err := e.session.store.read(ctx, e.readsToRecognize()...)
	if err != nil {
		return err
	}
	e.lastHeader.Store(resp.Header)
	return e.recognize(resp.Responses)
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

// createdEntries counts the entries that the store has created with the lease of a session.
type createdEntries struct{ atomic.Int64 }

// createTxn is a transaction that creates an entry. It continues after its caller gives up: a cancelled request may
// still be applied later, and then only a tombstone, which lives as long as the session, could keep the entry away.
type createTxn struct {
	end      context.CancelFunc
	answered chan struct{} // closed once reply and err are set
	reply    reply
	err      error
}

// send commits a transaction that creates e. It waits for the reply until this try or its caller gives up.
func (e *entry) send(callCtx, try context.Context, t txn.Txn, commit committer) (reply, error) {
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
		if callCtx.Err() != nil {
			e.creating = c
			return reply{}, context.Cause(callCtx)
		}
		end()
		<-c.answered
	}
	return c.reply, c.err
}

// reply is the store's answer to a transaction about an entry.
type reply struct {
	*clientv3.TxnResponse
	turn *pb.ResponseHeader // of a revision at which the entry was first in its queue; nil if the store reports none
}

// committer sends a transaction once: waiter.untilTurn, or a result of entry.committer.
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
