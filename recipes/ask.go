package recipes

import (
	"context"
	"fmt"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// signalSeconds is how long a request stays below the holder's key if its sender fails before it has taken it away.
const signalSeconds = 10

// AskToRelease asks the holder at a place to release what it holds. The holder sees the request by Hold.ReleaseAsked,
// and who asks and why by Hold.Asker; it may refuse. reason has at most MaxReasonBytes. The error is ErrKeyDeleted if
// the hold has ended meanwhile.
func (s *Session) AskToRelease(ctx context.Context, p Place, reason string) error {
	switch {
	case p.State != Holding && p.State != Unknown || p.Revision < 1:
		return fmt.Errorf("recipes: %q holds nothing", p.Key)
	case isEtcdLock(p):
		return fmt.Errorf("%w: %q", ErrCannotAsk, p.Key)
	case len(reason) > MaxReasonBytes:
		return fmt.Errorf("recipes: reason has %d bytes, at most %d", len(reason), MaxReasonBytes)
	}
	by := Holder(s.holder(reason))
	return s.perform(ctx, "ask "+p.Key+" to release", func(ctx context.Context) error {
		return s.retry(ctx, func(ctx context.Context) error { return newThirdParty(s.client).askToRelease(ctx, p, by) })
	})
}

// askToRelease puts the request below the holder's key, where the holder watches. The error is ErrKeyDeleted if that
// key is gone.
func (t thirdParty) askToRelease(ctx context.Context, p Place, by Holder) error {
	resp, _, err := t.send(coordv1.WithReserve(ctx), txn.Txn{
		If:   []clientv3.Cmp{txn.CreatedAt(p.Key, p.Revision)},
		Then: []clientv3.Op{clientv3.OpPut(p.Key+keys.AskSuffix, by.String(), clientv3.WithLease(p.Lease))},
	})
	if _, _, _, hasNotes := keys.Split(p.Key); hasNotes && txn.IsDenied(err) {
		return t.askWithoutLease(ctx, p, by)
	}
	if storeerr.Is(err, rpctypes.ErrLeaseNotFound) || (err == nil && !resp.Succeeded) {
		return ErrKeyDeleted
	}
	return err
}

// askWithoutLease is askToRelease for a user who may not use the holder's lease. A key below the holder's would outlive a
// holder that crashes, and keep others out. So it stays only long enough to reach watches. Readers find the note.
func (t thirdParty) askWithoutLease(ctx context.Context, p Place, by Holder) error {
	signal, err := t.grant(ctx, signalSeconds)
	if err != nil {
		return err
	}

	resp, repeated, err := t.send(coordv1.WithReserve(ctx), txn.Txn{
		If: []clientv3.Cmp{txn.CreatedAt(p.Key, p.Revision)},
		Then: []clientv3.Op{
			clientv3.OpPut(p.Key+keys.AskSuffix, by.String(), clientv3.WithLease(signal)),
			clientv3.OpPut(keys.Note(p.Key), by.String()),
		},
	})
	t.revoke(ctx, signal)
	if err != nil {
		return err
	}

	if resp.Succeeded || repeated {
		t.expireLater(ctx, keys.Note(p.Key))
	}
	if !resp.Succeeded {
		return ErrKeyDeleted
	}
	return nil
}

// readAsks returns the reads of the requests to the holder with this key.
func readAsks(key string, opts ...clientv3.OpOption) []clientv3.Op {
	return []clientv3.Op{clientv3.OpGet(key+keys.AskSuffix, opts...), clientv3.OpGet(keys.Note(key), opts...)}
}

// lastAsk returns the latest request in the answers to readAsks, or nil. created is the create revision of the holder's
// key: an older note was for an earlier attempt with the same name.
func lastAsk(resp *clientv3.TxnResponse, created int64) *mvccpb.KeyValue {
	request, note := txn.Key(resp, 0), txn.Key(resp, 1)
	if note.GetModRevision() > max(created, request.GetModRevision()) {
		return note
	}
	return request
}

// addNotes sets AskedBy from the notes among kvs, for the places that show no request yet. places are by attempt.
func addNotes(places map[string]*Place, kvs []*mvccpb.KeyValue) {
	for _, kv := range kvs {
		key := string(kv.Key)
		p := places[key[strings.LastIndexByte(key, '/')+1:]]
		if p == nil || p.AskedBy != nil || kv.ModRevision <= p.Revision {
			continue
		}
		if key == keys.Note(p.Key) {
			p.AskedBy = (*Holder)(keys.ParseHolder(kv.Value))
		}
	}
}
