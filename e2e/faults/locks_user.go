package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/holders"
	"github.com/coordd/coordd/e2e/lincheck"
	"github.com/coordd/coordd/e2e/trial"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

// lockPatience limits what a holder asks of the store.
const lockPatience = 5 * time.Second

// lockUser acquires one lock.
type lockUser struct {
	*worker
	client  *clientv3.Client
	session *recipes.Session
	lock    string
}

func (u lockUser) lockMutex(ctx context.Context) {
	m := recipes.NewMutex(u.session, u.lock, nil)
	if rand.N(6) == 0 {
		u.lockAll(ctx)
	} else if hold := u.acquire(ctx, pick(m.Lock, m.TryLock), lincheck.Op{}); hold != nil {
		u.visit(hold, false)
		u.release(hold, hold.Unlock)
	}
}

// pick returns wait in three of four cases, otherwise try.
func pick[F any](wait, try F) F {
	if rand.N(4) == 0 {
		return try
	}
	return wait
}

func (u lockUser) note(n Note) {
	n.Lock = u.lock
	if err := u.parent.Call("Notes.Add", n, new(bool)); err != nil {
		panic("report a note: " + err.Error()) // a missing note would look like a violation
	}
}

// did reports an operation that ends now.
func (u lockUser) did(op lincheck.Op) {
	op.Return = holders.Now()
	u.note(Note{Op: &op})
}

func (u lockUser) complain(format string, args ...any) {
	u.note(Note{Complaint: fmt.Sprintf(format, args...)})
}

// acquire acquires a lock and reports that. op contains additional fields of the operation.
func (u lockUser) acquire(ctx context.Context, acquire func(context.Context) (*recipes.Hold, error), op lincheck.Op) *recipes.Hold {
	op.Call = holders.Now()
	hold, err := acquire(ctx)
	if err != nil {
		return nil
	}
	u.acquired(hold, op)
	return hold
}

func (u lockUser) acquired(h holder, op lincheck.Op) {
	op.Do, op.Who, op.Token = lincheck.Acquire, who(h), h.Token().Revision()
	u.did(op)
}

func (u lockUser) release(h holder, release func(context.Context) error) {
	op := lincheck.Op{Call: holders.Now(), Do: lincheck.Release, Who: who(h)}
	if release(lasting(lockPatience)) == nil { // otherwise the lock was lost, or will be; see complete
		u.did(op)
	}
}

// lockInBothLayouts competes with holders that lock only in etcd's layout.
func (u lockUser) lockInBothLayouts(ctx context.Context) {
	options := &recipes.MutexOptions{BothLayouts: rand.N(3) > 0}
	options.EtcdLayout = !options.BothLayouts || rand.N(2) == 0
	m := recipes.NewMutex(u.session, u.lock, options)
	hold := u.acquire(ctx, pick(m.Lock, m.TryLock), lincheck.Op{})
	if hold == nil {
		return
	}
	own, etcds := hold.Key(), hold.Key()
	switch {
	case !options.BothLayouts:
		own = ""
	case options.EtcdLayout:
		own = recipes.EtcdLockKeys(etcds)[1]
	default:
		etcds = fmt.Sprintf("%s/%x-%s", u.lock, int64(u.session.Lease()), path.Base(own))
	}
	for _, action := range []string{"enter", "leave"} {
		puts := []clientv3.Op{clientv3.OpPut(etcdVisits+u.lock, action+" "+etcds)}
		if own != "" {
			puts = append(puts, clientv3.OpPut(visits+u.lock, action+" "+own))
		}
		if !u.put(hold, puts...) {
			break
		}
		trial.Pause(hold.Context(), rand.N(15*time.Millisecond))
	}
	u.release(hold, hold.Unlock)
}

// lockAll locks the two mutexes together.
func (u lockUser) lockAll(ctx context.Context) {
	op := lincheck.Op{Call: holders.Now()}
	holds, err := recipes.LockAll(ctx, recipes.NewMutex(u.session, mutex1, nil), recipes.NewMutex(u.session, mutex0, nil))
	if err != nil {
		return
	}
	names := []string{mutex0, mutex1} // the holds are in the order of their names
	for i, hold := range holds {
		u.lock = names[i]
		u.acquired(hold, op)
	}
	for i, hold := range holds {
		u.lock = names[i]
		u.visit(hold, false)
		u.release(hold, hold.Unlock)
	}
}

// visit records the start and the end of a visit in the store, if the lock is still held, and uses
// the resource in between.
func (u lockUser) visit(h *recipes.Hold, shared bool) (recorded bool) {
	if !u.put(h, clientv3.OpPut(visits+u.lock, "enter "+h.Key())) {
		return false
	}
	u.use(h, h.Token(), shared)
	return u.put(h, clientv3.OpPut(visits+u.lock, "leave "+h.Key()))
}

// put writes to the store if the lock is still held.
func (u lockUser) put(h *recipes.Hold, puts ...clientv3.Op) (done bool) {
	u.believe(h)
	resp, err := u.client.Txn(within(h.Context(), lockPatience)).If(h.Guard()).Then(puts...).Commit()
	return err == nil && resp.Succeeded
}

// holder is a recipes.Hold or a recipes.Leadership.
type holder interface {
	Key() string
	Token() fence.Token
	Valid() error
	Verify(context.Context) error
}

// who identifies a holder in notes. A session uses its keys again, so a key alone is not enough.
func who(h holder) string { return holderOf(h.Key(), h.Token().Revision()) }

func holderOf(key string, created int64) string { return fmt.Sprintf("%s@%d", key, created) }

func (u lockUser) believe(h holder) {
	at := holders.Now()
	if h.Valid() == nil {
		u.note(Note{Who: who(h), Believed: at})
	}
}

// use increases the resource's number by one. With shared, it reads the number twice instead and
// compares.
func (u lockUser) use(h holder, token fence.Token, shared bool) {
	u.believe(h)
	if _, ok := u.access(h, token, lincheck.Advance, 0); !ok {
		return
	}
	number, ok := u.access(h, token, lincheck.Read, 0)
	if !ok {
		return
	}
	time.Sleep(rand.N(15 * time.Millisecond))
	if !shared {
		u.access(h, token, lincheck.Write, number+1)
	} else if again, ok := u.access(h, token, lincheck.Read, 0); ok && again != number {
		u.complain("%s read %d and then %d, although it held a shared lock", h.Key(), number, again)
	}
}

// access uses the resource. A refusal is correct only if the holder has been overtaken.
func (u lockUser) access(h holder, token fence.Token, do lincheck.Action, value int64) (got int64, ok bool) {
	var answer holders.Answer
	request := holders.Access{Do: do, Name: u.lock, Token: token.String(), Value: value}
	if err := u.parent.Call("Resource.Use", request, &answer); err != nil {
		u.complain("%v", err)
		return 0, false
	}
	if answer.Refused && h.Verify(lasting(lockPatience)) == nil {
		u.complain("%s holds the lock, but the resource refused to %s with %s", h.Key(), do, token)
	}
	return answer.Value, !answer.Refused
}

// readOrWrite also downgrades write locks and, if possible, upgrades read locks.
func (u lockUser) readOrWrite(ctx context.Context) {
	m := recipes.NewRWMutex(u.session, u.lock, nil)
	shared, acquire, change := rand.N(3) > 0, pick(m.Lock, m.TryLock), u.downgrade
	if shared {
		acquire, change = pick(m.RLock, m.TryRLock), u.upgrade
	}
	hold := u.acquire(ctx, acquire, lincheck.Op{Shared: shared})
	if hold == nil {
		return
	}
	if !u.visit(hold, shared) || rand.N(2) == 0 {
		u.release(hold, hold.Unlock)
		return
	}
	if changed := change(lasting(lockPatience), m, hold); changed != nil {
		u.visit(changed, !shared)
		u.release(changed, changed.Unlock)
	}
}

func (u lockUser) downgrade(ctx context.Context, m *recipes.RWMutex, writing *recipes.Hold) *recipes.Hold {
	op := lincheck.Op{Call: holders.Now(), Do: lincheck.Transfer, Who: who(writing)}
	reading, err := m.Downgrade(ctx, writing)
	if err != nil {
		return nil
	}
	op.To = who(reading)
	u.did(op)
	return reading
}

// upgrade reports a release and an acquisition at the same time, because no other user can get the lock in between.
func (u lockUser) upgrade(ctx context.Context, m *recipes.RWMutex, reading *recipes.Hold) *recipes.Hold {
	op := lincheck.Op{Call: holders.Now(), Do: lincheck.Release, Who: who(reading)}
	writing, err := m.TryUpgrade(ctx, reading)
	if errors.Is(err, recipes.ErrLocked) {
		u.release(reading, reading.Unlock)
	}
	if err != nil {
		return nil
	}
	u.did(op)
	u.acquired(writing, op)
	return writing
}

// takeSlots uses every slot that it acquires.
func (u lockUser) takeSlots(ctx context.Context) {
	m := recipes.NewSemaphore(u.session, u.lock, &recipes.SemaphoreOptions{Limit: slotLimit})
	weight := 1 + rand.Int64N(2)
	acquire := pick(m.Acquire, m.TryAcquire)
	hold := u.acquire(ctx, func(ctx context.Context) (*recipes.Hold, error) { return acquire(ctx, weight) }, lincheck.Op{Weight: weight})
	if hold == nil {
		return
	}
	for token := range hold.Tokens() {
		u.use(hold, token, false)
	}
	u.release(hold, hold.Unlock)
}

// lead wins an election, uses the resource as the leader, and resigns or transfers leadership to
// any candidate. It also reads the leader, before the campaign and while it leads.
func (u lockUser) lead(ctx context.Context) {
	e := recipes.NewElection(u.session, u.lock, nil)
	u.askWhoLeads(e)
	op := lincheck.Op{Call: holders.Now()}
	leadership, err := e.Campaign(ctx, "")
	if err != nil {
		return
	}
	u.acquired(leadership, op)
	u.use(leadership, leadership.Token(), false)
	u.askWhoLeads(e)
	if candidate := anyCandidate(e); candidate != "" && rand.N(2) > 0 {
		op := lincheck.Op{Call: holders.Now(), Do: lincheck.Transfer, Who: who(leadership), Token: leadership.Token().Revision(), To: strings.Replace(candidate, "/q/", "/h/", 1)}
		if leadership.Transfer(lasting(lockPatience), candidate) == nil { // otherwise, the term has ended
			u.did(op)
		}
		return
	}
	u.release(leadership, leadership.Resign)
}

func (u lockUser) askWhoLeads(e *recipes.Election) {
	op := lincheck.Op{Call: holders.Now(), Do: lincheck.Leader}
	state, err := e.Leader(lasting(time.Second))
	if err != nil && !errors.Is(err, recipes.ErrNoLeader) {
		return
	}
	if err == nil {
		op.To, op.Token = holderOf(string(state.KV.Key), state.KV.CreateRevision), state.KV.CreateRevision
	}
	u.did(op)
}

// anyCandidate returns the key of a random candidate, or "" if there is none.
func anyCandidate(e *recipes.Election) string {
	places, err := e.Places(lasting(time.Second))
	candidates := slices.DeleteFunc(places, func(p recipes.Place) bool { return p.State != recipes.Waiting })
	if err != nil || len(candidates) == 0 {
		return ""
	}
	return candidates[rand.N(len(candidates))].Key
}
