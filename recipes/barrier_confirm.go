package recipes

import (
	"context"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// A party's key does not prove that the party is alive, because its lease outlasts a crash by the TTL. So a full round
// does not open at once. Each party that has seen it full confirms, by putting its own key again, and the last
// confirmation opens the round in the same transaction. A dead party never confirms, and the expiry of its key breaks
// the round.
//
// Parties of earlier releases do not confirm, and count as confirmed. They take each deletion below the round's
// directory for a party that has left, which is why a confirmation has no key of its own.

// roundWatch follows a round until it has an outcome, for a party that has entered it or found it full.
type roundWatch struct {
	*Round
	members []*mvccpb.KeyValue // the keys of all parties that have entered
}

// poll reads the round, and confirms or breaks it if that is due.
func (w *roundWatch) poll(ctx context.Context) (revision int64, done bool, err error) {
	now, err := w.read(ctx)
	if err != nil {
		return 0, false, err
	}

	w.members = now.members
	switch {
	case now.outcome != "":
		w.outcome, done = now.outcome, true
	case now.round == nil: // the last party left and cleared the outcome, or somebody deleted the keys
		w.outcome, done = keys.RoundBroken, true
	case keys.Entered(now.round) != int64(len(now.members)): // a party that entered is gone
		done, err = w.breakUp(ctx)
	default:
		done, err = w.confirmIfFull(ctx)
	}
	return now.revision, done, err
}

// apply is poll for the changes since the last read.
func (w *roundWatch) apply(ctx context.Context, changes []*clientv3.Event) (done bool, err error) {
	died, joined := false, false
	for _, ev := range changes {
		key, deleted := string(ev.Kv.Key), ev.Type == clientv3.EventTypeDelete
		switch {
		case key == w.dir+keys.Outcome && !deleted:
			w.outcome = string(ev.Kv.Value)
			return true, nil
		case key == w.member && deleted:
			return false, w.barrier.lost()
		case deleted:
			died = true
		case ev.IsCreate() && strings.HasPrefix(key, w.dir+keys.PartiesDir):
			w.members, joined = append(w.members, ev.Kv), true
		}
	}

	switch {
	case died:
		return w.breakUp(ctx)
	case joined:
		return w.confirmIfFull(ctx)
	}
	return false, nil
}

// confirmIfFull confirms that this party is alive, if it is in a full round. It reports whether that has opened the round.
// Otherwise the watch shows the outcome.
func (w *roundWatch) confirmIfFull(ctx context.Context) (opened bool, err error) {
	isUnconfirmed := func(kv *mvccpb.KeyValue) bool { return string(kv.Key) == w.member && kv.Version == 1 }
	if len(w.members) != w.barrier.parties || !slices.ContainsFunc(w.members, isUnconfirmed) {
		return false, nil
	}

	// A process that has been paused can get here before it notices that its session has ended.
	if err := w.session.Valid(); err != nil {
		return false, err
	}

	// One comparison for each other party shows that it has confirmed and is still in: a deleted key has the version 0, and
	// nobody can create a key in a full round.
	var othersConfirmed []clientv3.Cmp
	for _, kv := range w.members {
		if key := string(kv.Key); key != w.member {
			version := keys.ParsePartyValue(kv).ConfirmedVersion()
			othersConfirmed = append(othersConfirmed, clientv3.Compare(clientv3.Version(key), ">", version-1))
		}
	}
	confirm := clientv3.OpPut(w.member, "", clientv3.WithIgnoreValue(), clientv3.WithIgnoreLease())
	open := clientv3.OpTxn(othersConfirmed, w.ending(keys.RoundReady), nil)

	stillIn := []clientv3.Cmp{w.gathering(), txn.CreatedAt(w.member, w.revision)}
	resp, err := w.session.store.commit(coordv1.WithReserve(ctx), txn.Txn{If: stillIn, Then: []clientv3.Op{confirm, open}})
	if err != nil {
		return false, err
	}
	if !resp.Succeeded || !resp.Responses[1].GetResponseTxn().GetSucceeded() {
		return false, nil
	}
	w.outcome = keys.RoundReady
	return true, nil
}
