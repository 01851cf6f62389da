package recipes

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/places"
	"github.com/coordd/coordd/recipes/internal/txn"
	"github.com/coordd/coordd/recipes/internal/watch"
	"github.com/coordd/coordd/recipes/retry"
)

// LeaderState is for finding the leader: [Election.Leader] and [Election.Observe] report it as of one revision of the store.
type LeaderState struct {
	// KV is the leader's key, with the value that the leader proclaims; nil while there is no leader.
	KV *mvccpb.KeyValue
	// Header is the header of the reply or event that reported this state.
	Header *pb.ResponseHeader
}

// Leader returns the leader, linearizably, or ErrNoLeader. That is a leader of etcd's library if one leads and the user may
// read the keys below <name>/.
func (e *Election) Leader(ctx context.Context) (LeaderState, error) {
	now, err := e.readLeader(ctx, "leader of")
	if err == nil && now.KV == nil {
		return LeaderState{}, ErrNoLeader
	}
	return now.LeaderState, err
}

// leaderView is the result of reading who leads.
type leaderView struct {
	LeaderState
	hasReadBoth bool // layouts, so a change in either can bring another leader
}

// readLeader reads the leader's key. It looks below <name>/ only if the election's own keys leave the answer open.
func (e *Election) readLeader(ctx context.Context, what string) (leaderView, error) {
	if e.mirror != nil {
		return e.readEitherLeader(ctx, what)
	}
	if e.inEtcdLayout() {
		resp, err := e.query(ctx, what, clientv3.OpGet(e.leaders, clientv3.WithFirstCreate()...))
		if err != nil {
			return leaderView{}, err
		}
		return leaderView{LeaderState: LeaderState{KV: txn.Key(resp, 0), Header: resp.Header}}, nil
	}

	resp, err := e.query(ctx, what, clientv3.OpGet(e.leaders, clientv3.WithPrefix()))
	if err != nil {
		return leaderView{}, err
	}

	winner := winnerIn(resp)
	own := leaderView{LeaderState: LeaderState{Header: resp.Header}}
	if !winner.about.Pending {
		own.KV = winner.kv
	}
	if winner.leads() || !e.takesLeaderKey {
		return own, nil
	}

	either, err := e.readEitherLeader(ctx, what)
	if txn.IsDenied(err) {
		return own, nil
	}
	return either, err
}

// winner is the candidate that has the grant of an election. kv is nil if there is none.
type winner struct {
	kv    *mvccpb.KeyValue
	about keys.EntryValue
}

// winnerIn finds the winner in a reply that begins with the holders' keys.
func winnerIn(resp *clientv3.TxnResponse) (w winner) {
	for _, kv := range resp.Responses[0].GetResponseRange().GetKvs() {
		switch _, _, _, suffix, _ := keys.Parse(string(kv.Key)); suffix {
		case "":
			w.kv = kv
		case keys.AboutSuffix:
			w.about = keys.ParseEntryValue(string(kv.Value))
		}
	}
	return w
}

// leads reports whether the winner certainly leads. For one with ElectionOptions.BothLayouts, only etcd's queue tells.
func (w winner) leads() bool { return w.kv != nil && !w.about.Pending && !w.about.BothLayouts }

// readEitherLeader reads the leader of an election in both layouts.
func (e *Election) readEitherLeader(ctx context.Context, what string) (now leaderView, err error) {
	err = txn.RestartIfCompacted(func() (err error) {
		now, err = e.readEitherLeaderOnce(ctx, what)
		return err
	})
	return now, err
}

func (e *Election) readEitherLeaderOnce(ctx context.Context, what string) (leaderView, error) {
	path := keys.EtcdPath(e.name())
	resp, err := e.query(ctx, what, clientv3.OpGet(e.leaders, clientv3.WithPrefix()), clientv3.OpGet(path, clientv3.WithFirstCreate()...))
	if err != nil {
		return leaderView{}, err
	}

	now := leaderView{LeaderState: LeaderState{Header: resp.Header}, hasReadBoth: true}
	winner := winnerIn(resp)
	if winner.leads() {
		now.KV = winner.kv
		return now, nil
	}

	// etcd's candidates wait for every older key. A winner with BothLayouts waits only for contenders.
	first := txn.Key(resp, 1)
	isBehindData := first != nil && !keys.IsContender(path, first)
	if isBehindData && winner.about.BothLayouts {
		if first, err = readOldestContender(ctx, e.session.store.read, path, resp.Header.Revision); err != nil {
			return leaderView{}, fmt.Errorf("recipes: %s %s: %w", what, path, err)
		}
	}
	if first == nil || !keys.IsContender(path, first) {
		return now, nil
	}

	_, _, attempt, _ := keys.SplitEtcd(string(first.Key))
	isOfWinner := string(winner.kv.GetKey()) == e.leaders+attempt
	switch {
	case isBehindData && !isOfWinner: // it waits for the data, or is left of a leader that is resigning
	case e.mirror != nil: // it shows what etcdctl shows
		now.KV = first
	case isOfWinner:
		now.KV = winner.kv
	case len(first.Value) > 0: // the key of a lock has no value
		now.KV = first
	}
	return now, nil
}

// readOldestContender returns the oldest contender below path as of a revision, or nil.
func readOldestContender(ctx context.Context, read txn.Reader, path string, at int64) (oldest *mvccpb.KeyValue, err error) {
	contenders, err := places.ReadAllContenders(ctx, read, path, at)
	for _, kv := range contenders {
		if oldest == nil || kv.CreateRevision < oldest.CreateRevision {
			oldest = kv
		}
	}
	return oldest, err
}

// Observe yields the current leader and then each change: another leader, another proclaimed value, or no leader. Like
// Leader, it also reports a leader of etcd's library.
//
// The states come in the order of the store's history. Observe may omit leaders that lasted only briefly, but it always
// yields the latest state. After a restore from a backup, that is the state of the restored store, whose revision may be
// lower. Observe continues until the loop ends or a request fails permanently, at the latest when ctx ends: then it yields
// the error and ends.
func (e *Election) Observe(ctx context.Context) iter.Seq2[LeaderState, error] {
	return func(yield func(LeaderState, error) bool) {
		var last LeaderState
		tell := func(now LeaderState) (more bool) {
			same := string(now.KV.GetKey()) == string(last.KV.GetKey()) && now.KV.GetModRevision() == last.KV.GetModRevision()
			same = same && bytes.Equal(now.KV.GetValue(), last.KV.GetValue()) // a restored store uses revisions again
			known := same && last.Header != nil
			last = now
			return known || yield(now, nil)
		}
		now, err := e.readLeader(ctx, "observe")
		for ; err == nil; now, err = e.readLeader(ctx, "observe") {
			if !tell(now.LeaderState) || !e.follow(ctx, now, tell) {
				return
			}
		}
		yield(LeaderState{}, err)
	}
}

// follow tells what the leader of now proclaims until the caller must look again: the leader's key was deleted, a key
// appeared while there was no leader, or the watch broke. It returns false as soon as tell does.
func (e *Election) follow(ctx context.Context, now leaderView, tell func(LeaderState) bool) (more bool) {
	ctx, stop := e.untilOtherLayoutChanges(ctx, now)
	defer stop()
	key, to := string(now.KV.GetKey()), ""
	if now.KV == nil {
		key, to = e.leaders, clientv3.GetPrefixRangeEnd(e.leaders)
	}
	for resp := range e.session.watches.Await(ctx, key, clientv3.WithRange(to), clientv3.WithRev(now.Header.Revision+1)) {
		for _, event := range resp.Events {
			if now.KV == nil || event.Type == mvccpb.Event_DELETE {
				return true
			}
			if !tell(LeaderState{KV: event.Kv, Header: resp.Header}) {
				return false
			}
		}
	}
	retry.Sleep(ctx, watch.RetryDelay)
	return true
}

// untilOtherLayoutChanges returns a context for follow. It ends when a leader may have appeared in the layout that follow
// does not watch.
func (e *Election) untilOtherLayoutChanges(ctx context.Context, now leaderView) (_ context.Context, stop func()) {
	if !now.hasReadBoth {
		return ctx, func() {}
	}

	other := e.leaders
	if now.KV == nil {
		other = keys.EtcdPath(e.name())
	}
	mayBringLeader := func(event *clientv3.Event) bool {
		isNewCandidate := event.IsCreate() && event.Kv.Lease != 0
		return isNewCandidate || event.Type == mvccpb.Event_DELETE || keys.IsContender(other, event.Kv)
	}

	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		defer cancel()
		for resp := range e.session.watches.Await(ctx, other, clientv3.WithPrefix(), clientv3.WithRev(now.Header.Revision+1)) {
			if slices.ContainsFunc(resp.Events, mayBringLeader) {
				return
			}
		}
		retry.Sleep(ctx, watch.RetryDelay)
	})
	return ctx, func() {
		cancel()
		watching.Wait()
	}
}
