package places

import (
	"context"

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

// Ask puts the request below the holder's key, where the holder watches. The error is ErrGone if that
// key is gone.
func (e Editor) Ask(ctx context.Context, p Place, by keys.Holder) error {
	resp, _, err := e.Send(coordv1.WithReserve(ctx), txn.Txn{
		If:   []clientv3.Cmp{txn.CreatedAt(p.Key, p.Revision)},
		Then: []clientv3.Op{clientv3.OpPut(p.Key+keys.AskSuffix, by.String(), clientv3.WithLease(p.Lease))},
	})
	if txn.IsDenied(err) && keys.IsEntry(p.Key) {
		return e.askWithoutLease(ctx, p, by)
	}

	switch {
	case storeerr.Is(err, rpctypes.ErrLeaseNotFound):
		return ErrGone
	case err != nil:
		return err
	case !resp.Succeeded:
		return ErrGone
	}
	return nil
}

// askWithoutLease is Ask for a user who may not use the holder's lease. A key below the holder's would outlive a
// holder that crashes, and keep others out. So it stays only long enough to reach watches. Readers find the note.
func (e Editor) askWithoutLease(ctx context.Context, p Place, by keys.Holder) error {
	signal, err := e.Grant(ctx, signalSeconds)
	if err != nil {
		return err
	}

	resp, repeated, err := e.Send(coordv1.WithReserve(ctx), txn.Txn{
		If: []clientv3.Cmp{txn.CreatedAt(p.Key, p.Revision)},
		Then: []clientv3.Op{
			clientv3.OpPut(p.Key+keys.AskSuffix, by.String(), clientv3.WithLease(signal)),
			clientv3.OpPut(keys.Note(p.Key), by.String()),
		},
	})
	e.revoke(ctx, signal)
	if err != nil {
		return err
	}

	if resp.Succeeded || repeated {
		e.ExpireLater(ctx, keys.Note(p.Key))
	}
	if !resp.Succeeded {
		return ErrGone
	}
	return nil
}

// ReadAsks returns the reads of the requests to the holder with this key.
func ReadAsks(key string, opts ...clientv3.OpOption) []clientv3.Op {
	return []clientv3.Op{clientv3.OpGet(key+keys.AskSuffix, opts...), clientv3.OpGet(keys.Note(key), opts...)}
}

// LastAsk returns the latest request in the answers to ReadAsks, or nil. created is the create revision of the holder's
// key: an older note was for an earlier attempt with the same name.
func LastAsk(resp *clientv3.TxnResponse, created int64) *mvccpb.KeyValue {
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
		p := places[keys.AttemptOf(key)]
		if p == nil || p.AskedBy != nil || kv.ModRevision <= p.Revision {
			continue
		}
		if key == keys.Note(p.Key) {
			p.AskedBy = keys.ParseHolder(kv.Value)
		}
	}
}
