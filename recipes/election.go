package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/fence"
)

// DefaultElectionPrefix is the default of ElectionOptions.Prefix.
const DefaultElectionPrefix = "/coordd/elections"

// ElectionOptions are an election's options; a zero field means its default.
type ElectionOptions struct {
	// Prefix is where the election's keys live, by default DefaultElectionPrefix; see MutexOptions.Prefix.
	Prefix string
	// Reason is shown with the candidate, at most MaxReasonBytes.
	Reason string
	// Attempt names the candidacy; see MutexOptions.Attempt.
	Attempt string
	// EtcdLayout lets the candidates compete with those of etcd's election library, its election service and etcdctl
	// elect. The keys are <name>/<lease>, and the oldest key leads. The name is then a path without a prefix, and the
	// candidates of "a/b" are also candidates of "a". Leadership cannot be transferred.
	EtcdLayout bool
}

// Defaults fills the zero fields.
func (o *ElectionOptions) Defaults() {
	if o.Prefix == "" && !o.EtcdLayout {
		o.Prefix = DefaultElectionPrefix
	}
}

// Validate names the first field that is out of range.
func (o *ElectionOptions) Validate() error {
	if o.EtcdLayout && *o != (ElectionOptions{EtcdLayout: true}) {
		return errors.New("recipes: an election in etcd's layout has no prefix, no reason and no attempts")
	}
	return validPlacement(o.Prefix, o.Reason, o.Attempt)
}

// Election is a named election with one leader at a time. Candidates lead in the order in which they entered, unless a
// leader transfers its leadership. An Election holds no state and is safe for concurrent use.
type Election struct {
	placement
	leaders string // prefix of the candidates' keys; the oldest key leads
}

// NewElection returns the election with this name; nil options mean defaults. See NewMutex for names and errors.
func NewElection(s *Session, name string, o *ElectionOptions) *Election {
	options := withDefaults(o)
	e := &Election{placement: placement{newObject(s, "election", options.Prefix, name, options.Reason, options.Validate()), options.Attempt}}
	e.leaders = e.path + holdersDir
	if options.EtcdLayout {
		e.path, e.leaders, e.err = etcdPath(name), etcdPath(name), options.Validate()
	}
	return e
}

// LeaderState is the leader as of one revision of the store.
type LeaderState struct {
	// KV is the leader's key, with the value that the leader proclaims; nil while there is no leader.
	KV *mvccpb.KeyValue
	// Header is the header of the reply or event that reported this state.
	Header *pb.ResponseHeader
}

// same reports whether both states have the same proclamation, or both have no leader.
func (s LeaderState) same(o LeaderState) bool {
	return string(s.KV.GetKey()) == string(o.KV.GetKey()) && s.KV.GetModRevision() == o.KV.GetModRevision()
}

// Campaign enters the election with a value of at most MaxValueBytes and returns when elected. Each call is a separate
// candidate. It takes one commit if there is no leader and no candidate, and two otherwise. It repeats requests that
// fail temporarily, as Mutex.Lock does. After an error the candidacy is withdrawn, at once or as soon as the store
// answers. The error is a *LostError if the session ended or another client deleted the key.
func (e *Election) Campaign(ctx context.Context, value string) (*Leadership, error) {
	if err := errors.Join(e.err, e.session.checkValue(value)); err != nil {
		return nil, err
	}
	if e.inEtcdLayout() {
		return e.campaignInEtcdLayout(ctx, value)
	}
	p := &petition{placement: &e.placement, arbiter: vacancy{e, value}, value: value, about: e.session.holder(e.reason).String()}
	if err := p.acquire(ctx, false); err != nil {
		return nil, err
	}
	l := newLeadership(newHold(p.holding, fence.Exclusive, p.holding.revision, nil), p.holding.answer.Load())
	if p.holding.value != value { // another process began this attempt with another value
		if err := l.Proclaim(ctx, value); err != nil {
			p.holding.abandon()
			return nil, err
		}
	}
	return l, nil
}

// vacancy is the arbiter that grants the leadership while there is no leader.
type vacancy struct {
	*Election
	value string
}

func (o vacancy) reads() []clientv3.Op {
	return []clientv3.Op{clientv3.OpGet(o.leaders, clientv3.WithPrefix(), clientv3.WithLimit(1), clientv3.WithKeysOnly())}
}

func (o vacancy) decide(read []*pb.ResponseOp, _ turn) (*grant, error) {
	if firstOf(read) != nil {
		return nil, ErrLocked
	}
	return &grant{only: []clientv3.Cmp{absent(o.leaders).WithPrefix()}, value: o.value}, nil
}

func (o vacancy) freed() (from, to string) { return o.leaders, clientv3.GetPrefixRangeEnd(o.leaders) }

func (e *Election) campaignInEtcdLayout(ctx context.Context, value string) (*Leadership, error) {
	if err := errors.Join(e.session.Valid(), ctx.Err()); err != nil {
		return nil, e.failed(err)
	}
	w, _ := e.waiterInEtcdLayout(value)
	ctx, stop := join(ctx, w.ctx)
	defer stop()
	ahead, err := w.enqueue(ctx, false, w.commit)
	entered := w.answer.Load()
	if err == nil && w.joined && w.value != value {
		err = e.Resume(w.key, w.revision).proclaim(ctx, value)
	}
	if err := w.settle(ctx, ahead, err); err != nil {
		return nil, err
	}
	return newLeadership(newHold(w.entry, fence.Exclusive, w.revision, nil), entered), nil
}

// Run calls RunForever.
//
// Deprecated: use RunForever. Its name says that it calls lead again after lead has returned nil, unlike the package's
// Run.
func (e *Election) Run(ctx context.Context, value string, lead func(context.Context, *Leadership) error) error {
	return e.RunForever(ctx, value, lead)
}

// RunForever campaigns, calls lead when elected, resigns after lead has returned, and campaigns again. The context of
// lead ends with ctx and with the leadership. RunForever returns an error of lead, unless the leadership was lost, or
// the reason why the session or ctx ended.
func (e *Election) RunForever(ctx context.Context, value string, lead func(context.Context, *Leadership) error) error {
	for candidacy := *e; ; candidacy.attempt = "" { // only the first candidacy has the given attempt
		l, err := candidacy.Campaign(ctx, value)
		if err != nil && e.session.Valid() == nil && ctx.Err() == nil && errors.Is(err, ErrKeyDeleted) {
			continue
		}
		if err != nil {
			return err
		}
		if err := l.run(ctx, lead); err != nil {
			return err
		}
	}
}

// run calls lead and then resigns. If l was lost, it ignores lead's error, because lead had to stop.
func (l *Leadership) run(ctx context.Context, lead func(context.Context, *Leadership) error) error {
	leading, stop := join(ctx, l.Context())
	defer stop()
	err := lead(leading, l)
	lost := l.Valid()
	release, cancel := context.WithTimeout(context.WithoutCancel(ctx), l.entry.session.requestTime())
	defer cancel()
	resigned := l.Resign(release)
	switch {
	case lost != nil:
		return l.entry.session.Valid()
	case err != nil:
		return err
	case errors.Is(resigned, ErrLost):
		return nil
	}
	return resigned
}

// Resume returns the leadership with this key and create revision, which another process won on behalf of the session's
// lease. It does not ask the store: Verify does. A resumed leadership has no Token, and its context does not end when
// the key is deleted.
func (e *Election) Resume(key string, revision int64) *Leadership {
	c := e.newEntry(key, "")
	c.revision = revision
	return newLeadership(&Hold{ownership: ownership{entry: c}, remove: c.remove}, nil)
}

// Leader returns the leader, linearizably, or ErrNoLeader.
func (e *Election) Leader(ctx context.Context) (LeaderState, error) {
	if e.err != nil {
		return LeaderState{}, e.err
	}
	now, err := e.look(ctx)
	switch {
	case err != nil:
		return LeaderState{}, fmt.Errorf("recipes: leader of %s: %w", e.path, err)
	case now.KV == nil:
		return LeaderState{}, ErrNoLeader
	}
	return now, nil
}

// look reads the leader's key: the oldest key in etcd's layout, otherwise the only one.
func (e *Election) look(ctx context.Context) (now LeaderState, err error) {
	opts := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithLimit(1)}
	if e.inEtcdLayout() {
		opts = clientv3.WithFirstCreate()
	}
	resp, err := e.session.read(ctx, clientv3.OpGet(e.leaders, opts...))
	if err != nil {
		return now, err
	}
	return LeaderState{KV: only(resp, 0), Header: resp.Header}, nil
}

// Observe yields the current leader and then each change: another leader, another proclaimed value, or no leader. The
// states come in the order of the store's history. Observe may omit leaders that lasted only briefly, but it always
// yields the latest state. It continues until the loop ends or a request fails permanently, at the latest when ctx ends:
// then it yields the error and ends.
func (e *Election) Observe(ctx context.Context) iter.Seq2[LeaderState, error] {
	return func(yield func(LeaderState, error) bool) {
		if e.err != nil {
			yield(LeaderState{}, e.err)
			return
		}
		var last LeaderState
		tell := func(now LeaderState) (more bool) {
			known := last.Header != nil && now.same(last)
			last = now
			return known || yield(now, nil)
		}
		now, err := e.look(ctx)
		for ; err == nil; now, err = e.look(ctx) {
			if !tell(now) || !e.follow(ctx, now, tell) {
				return
			}
		}
		yield(LeaderState{}, fmt.Errorf("recipes: observe %s: %w", e.path, err))
	}
}

// follow tells what the leader of now proclaims until the caller must look again: the leader's key was deleted, a key
// appeared while there was no leader, or the watch broke. It returns false as soon as tell does.
func (e *Election) follow(ctx context.Context, now LeaderState, tell func(LeaderState) bool) (more bool) {
	key, to := string(now.KV.GetKey()), ""
	if now.KV == nil {
		key, to = e.leaders, clientv3.GetPrefixRangeEnd(e.leaders)
	}
	for resp := range e.session.watchFor(ctx, key, clientv3.WithRange(to), clientv3.WithRev(now.Header.Revision+1)) {
		for _, event := range resp.Events {
			if now.KV == nil || event.Type == mvccpb.Event_DELETE {
				return true
			}
			if !tell(LeaderState{KV: event.Kv, Header: resp.Header}) {
				return false
			}
		}
	}
	sleep(ctx, rewatchPause)
	return true
}

// Leadership is one term of a leader. It is safe for concurrent use.
type Leadership struct {
	*ownership
	hold   *Hold
	header atomic.Pointer[pb.ResponseHeader]

	proclaiming sync.Mutex // held during a proclamation; guards modified
	modified    int64      // mod revision of the key after the last proclamation, 0 before the first
}

func newLeadership(h *Hold, header *pb.ResponseHeader) *Leadership {
	l := &Leadership{ownership: &h.ownership, hold: h}
	l.header.Store(header)
	return l
}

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
	ctx, stop := join(ctx, e.session.ctx)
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
	found, err := kv.Txn(ctx).Then(clientv3.OpGet(from), clientv3.OpGet(from+aboutSuffix), clientv3.OpGet(to)).Commit()
	if err != nil {
		return err
	}
	candidate, about, leader := only(found, 0), only(found, 1), only(found, 2)
	switch {
	case leader != nil:
		return nil // an earlier try did it; its reply was lost
	case candidate == nil || about == nil:
		return ErrNoCandidate
	}
	lease := clientv3.WithLease(clientv3.LeaseID(candidate.Lease))
	resp, err := kv.Txn(ctx).
		If(e.guard(), modifiedAt(from, candidate.ModRevision)).
		Then(append(e.deletes(), e.session.put(e.mark(), ""), clientv3.OpDelete(from, clientv3.WithPrefix()),
			clientv3.OpPut(to, string(candidate.Value), lease), clientv3.OpPut(to+aboutSuffix, string(about.Value), lease))...).
		Else(clientv3.OpGet(to), clientv3.OpGet(e.key)).Commit()
	switch {
	case errors.Is(err, rpctypes.ErrLeaseNotFound):
		return ErrNoCandidate // the candidate's lease has just ended
	case err != nil || resp.Succeeded || only(resp, 0) != nil: // the last: an earlier try did it meanwhile
		return err
	case only(resp, 1).GetCreateRevision() != e.revision:
		return e.lost()
	}
	return ErrNoCandidate
}

// Resign gives up the leadership. nil means that the next candidate leads, a *LostError that the leadership had ended
// before. See Hold.Unlock.
func (l *Leadership) Resign(ctx context.Context) error {
	err := l.hold.Unlock(ctx)
	l.header.Store(l.entry.answer.Load())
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
			found := only(resp, 0)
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
