package recipes

import (
	"context"
	"slices"
	"sync"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// Most acquisitions find that nobody uses their name. The fast path of locks, semaphores and elections bets on that. It is one
// transaction that compares that some ranges are empty, and puts the keys of an owner. It reads nothing, which saves each
// member most of its work, and the client the requests that would come before and after.
//
// It is safe because the comparisons imply all that those reads could have shown: nobody holds, nobody is ahead, and no other
// kind has the name. Apart from that it is an ordinary creation. If a comparison fails, the ordinary path follows.

// createIfUnused is create on the further condition that no key has one of the prefixes. If e has no revision afterwards,
// nothing is known about the reason.
func (e *entry) createIfUnused(ctx context.Context, t txn.Txn, prefixes []string, commit committer) (last reply, err error) {
	t.If = slices.Grow(slices.Clip(t.If), len(prefixes)+ownConditions)
	for _, prefix := range prefixes {
		t.If = append(t.If, txn.NoneBelow(prefix))
	}
	t.If = e.ifNew(t.If)

	err = e.session.store.repeat(ctx, func(try context.Context) (err error) {
		// Only an earlier request can have put the key. Then the comparisons fail because of it, and the reads must tell.
		mayBeThere := e.ambiguous() || e.mayExist()
		if mayBeThere {
			t.Else = e.readsToRecognize()
		}

		last, err = e.createOnce(ctx, try, t, commit)
		if err != nil || last.Succeeded || !mayBeThere {
			return err
		}
		return e.recognize(last.Responses)
	})

	stateOf[usedNames](e.session).note(e.path, e.revision)
	return last, err
}

const (
	// maxUsedNames bounds usedNames. A name that is forgotten costs one more request.
	maxUsedNames = 1024
	// maxSkips bounds how many acquisitions of a name leave out the fast path in a row.
	maxSkips = 255
)

// usedNames has the paths for which the fast path has failed in a session, because each failure costs a commit. After each
// failure in a row, more acquisitions of that name leave it out: 0, 3, 15, 63, and then 255.
type usedNames struct {
	mu     sync.Mutex
	byPath map[string]*skips
}

type skips struct{ left, total int }

// isLikelyUnused reports whether an acquisition should take the fast path. Call it once for each.
func (o *object) isLikelyUnused() bool {
	u := stateOf[usedNames](o.session)
	u.mu.Lock()
	defer u.mu.Unlock()

	s := u.byPath[o.path]
	if s == nil || s.left == 0 {
		return true
	}
	s.left--
	return false
}

// note records the result of the fast path: the revision of its entry, or 0 if it has failed.
func (u *usedNames) note(path string, revision int64) {
	u.mu.Lock()
	defer u.mu.Unlock()

	if revision != 0 {
		delete(u.byPath, path)
		return
	}
	if s := u.byPath[path]; s != nil {
		s.total = min(4*s.total+3, maxSkips)
		s.left = s.total
		return
	}

	if u.byPath == nil || len(u.byPath) == maxUsedNames {
		u.byPath = map[string]*skips{}
	}
	u.byPath[path] = new(skips)
}

// enterIfUnused is the fast path of a lock. It reports whether w is first. Otherwise w may still have entered the queue.
func (w *waiter) enterIfUnused(ctx context.Context, commit committer) (isFirst bool, err error) {
	t := txn.Txn{If: w.when, Then: w.puts}
	if w.call != nil && w.call.reads != nil {
		t.Then = slices.Concat(w.call.reads, w.puts)
	}

	created, err := w.createIfUnused(ctx, t, append(w.queue.prefixes(), w.otherKinds.holders()...), commit)
	if err != nil || !created.Succeeded {
		return false, err
	}

	w.otherKinds.takeNoneInUse()
	if w.call != nil {
		w.call.answers = created.Responses[:len(w.call.reads)]
	}
	return true, nil
}

// grantIfUnused is the fast path of a semaphore or an election. g is what its granter would decide if nobody held or waited.
// Unless deniedKey is "", the grant is written only if the user may not write that key: see layout_guess.go.
//
// If p is not granted afterwards and there is no error, it is ready for obtain.
func (p *grantRequest) grantIfUnused(ctx context.Context, g *grant, deniedKey string) error {
	if p.attempt != "" || !p.isLikelyUnused() { // another process may have got anywhere with a named attempt
		return nil
	}

	prefixes := []string{p.path + keys.HoldersDir, p.path + keys.QueueDir}
	if p.session.options.Warn != nil {
		prefixes = append(prefixes, p.otherKinds().holders()...)
	}

	h := p.holding
	_, err := h.createIfUnused(ctx, p.transactionOf(g), prefixes, h.committer(deniedKey))
	if err != nil && !isWrongGuess(err) {
		return err
	}
	if p.granted() {
		return nil
	}

	// The ordinary path must not take a late copy for its own grant, because the store has refused or overtaken this one.
	started := h.started
	p.waiting.abandon()
	h.abandon()
	p.begin()
	p.waiting.started, p.holding.started = started, started
	return nil
}
