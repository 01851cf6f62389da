package kv

import (
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/recipes/admin"
)

// Limits of one request of a deleteGuard.
const (
	guardPageKeys = 10_000
	guardTxnOps   = 100 // servers accept 128 by default
)

// span is the keys from key up to, but not including, end. The end may be cli.OpenEnd.
type span struct{ key, end string }

// overlap returns the keys of s that have a prefix. ok is false if there can be none.
func (s span) overlap(prefix string) (both span, ok bool) {
	both = span{max(s.key, prefix), clientv3.GetPrefixRangeEnd(prefix)}
	if s.end != cli.OpenEnd {
		both.end = min(both.end, s.end)
	}
	return both, both.key < both.end
}

// without returns the parts of s between some of its keys, which ascend.
func (s span) without(keys []string) (parts []span) {
	for _, key := range keys {
		if s.key < key {
			parts = append(parts, span{s.key, key})
		}
		s.key = key + "\x00"
	}
	return append(parts, s)
}

// deleteGuard keeps a request from deleting coordination state by accident: see [reserved.IsCoordination]. It is in the client,
// because the server keeps etcd's behaviour, and may be etcd.
type deleteGuard struct {
	spans []span // that the request deletes without --force

	// contenders are the keys that locks and elections have in etcd's layout. They are among ordinary data, which people delete
	// under the lock of the same name. So the search only collects them, and a command may leave them out.
	contenders []string
}

// afterSearch returns the Run of a command that calls ask unless a span has coordination state.
func (g *deleteGuard) afterSearch(ask func(cli.Request) (output.Result, error)) func(cli.Request) error {
	return func(r cli.Request) error {
		return r.Connect(func(r cli.Request) error {
			for _, s := range g.spans {
				// A user may be allowed to write keys but not to read them. Then only the conditions of commit apply.
				if err := g.search(r, s); err != nil && !errors.Is(err, rpctypes.ErrPermissionDenied) {
					return err
				}
			}
			return r.PrintUnless(cli.TimedCall(r, ask))
		})
	}
}

// search fails if s has coordination state now. The command timeout applies to each of its reads.
func (g *deleteGuard) search(r cli.Request, s span) error {
	for {
		page, err := cli.TimedCall(r, func(r cli.Request) (*clientv3.GetResponse, error) {
			return r.Get(r.Ctx, s.key, clientv3.WithRange(s.end), clientv3.WithKeysOnly(), clientv3.WithLimit(guardPageKeys))
		})
		if err != nil {
			return err
		}

		for reads := range slices.Chunk(readsOfSuspects(page.Kvs), guardTxnOps) {
			if err := r.Timed(func(r cli.Request) error { return g.inspect(r, reads) }); err != nil {
				return err
			}
		}

		if !page.More {
			return nil
		}
		s.key = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"
	}
}

// readsOfSuspects returns a read for each key whose name does not show that it is ordinary data.
func readsOfSuspects(kvs []*mvccpb.KeyValue) (reads []clientv3.Op) {
	for _, kv := range kvs {
		switch key := string(kv.Key); {
		case reserved.MayBeCoordination(kv.Key):
			reads = append(reads, clientv3.OpGet(key))
		case admin.LeaseInKey(key) != clientv3.NoLease: // etcd 3.7 returns a lease without its value only in this order
			reads = append(reads, clientv3.OpGet(key, clientv3.WithKeysOnly(), clientv3.WithSort(clientv3.SortByValue, clientv3.SortAscend)))
		}
	}
	return reads
}

// inspect reads some suspects. It fails for coordination state, and collects the contenders.
func (g *deleteGuard) inspect(r cli.Request, reads []clientv3.Op) error {
	resp, err := r.Txn(r.Ctx).Then(reads...).Commit()
	if err != nil {
		return err
	}

	for i, read := range resp.Responses {
		// A key that is already gone counts as empty: if it was a holder, the next one will follow.
		kv := &mvccpb.KeyValue{Key: reads[i].KeyBytes()}
		if found := read.GetResponseRange().GetKvs(); len(found) > 0 {
			kv = found[0]
		}

		switch key := string(kv.Key); {
		case reserved.IsCoordination(kv.Key, kv.Value):
			return refuseToDelete(key)
		case kv.Lease != 0 && admin.LeaseInKey(key) == clientv3.LeaseID(kv.Lease):
			g.contenders = append(g.contenders, key)
		}
	}
	return nil
}

// commit runs a deletion or a transaction. Where the spans reach into the prefixes of coordination state, it does so only if
// those parts are empty, because somebody may have taken a lock since the search.
func (g *deleteGuard) commit(r cli.Request, op clientv3.Op) (clientv3.OpResponse, error) {
	var areEmpty []clientv3.Cmp
	var firstKeys []clientv3.Op
	for _, s := range g.spans {
		for _, prefix := range reserved.CoordinationPrefixes() {
			if part, ok := s.overlap(prefix); ok {
				areEmpty = append(areEmpty, clientv3.Compare(clientv3.CreateRevision(part.key), "=", 0).WithRange(part.end))
				firstKeys = append(firstKeys, clientv3.OpGet(part.key, clientv3.WithRange(part.end), clientv3.WithKeysOnly(), clientv3.WithLimit(1)))
			}
		}
	}
	if len(areEmpty) == 0 {
		return r.Do(r.Ctx, op)
	}

	resp, err := r.Txn(r.Ctx).If(areEmpty...).Then(op).Else(firstKeys...).Commit()
	if err != nil {
		return clientv3.OpResponse{}, err
	}
	for _, read := range resp.Responses {
		if found := read.GetResponseRange().GetKvs(); len(found) > 0 {
			return clientv3.OpResponse{}, refuseToDelete(string(found[0].Key))
		}
	}
	return unwrap(resp.Header, resp.Responses[0]), nil
}

// unwrap returns the response of a deletion or a transaction as if it had been sent alone.
func unwrap(header *pb.ResponseHeader, inner *pb.ResponseOp) clientv3.OpResponse {
	if txn := inner.GetResponseTxn(); txn != nil {
		txn.Header = header
		return (*clientv3.TxnResponse)(txn).OpResponse()
	}
	deletion := inner.GetResponseDeleteRange()
	deletion.Header = header
	return (*clientv3.DeleteResponse)(deletion).OpResponse()
}

func refuseToDelete(key string) error {
	return exit.WithAdvice(
		fmt.Errorf("nothing was deleted: the range has keys of locks, jobs or reboots, such as %.200q", key),
		"without them, a lock can get a second holder, a job can run again, and too many machines can reboot. "+
			"Choose a narrower range. To delete them too, stop the programs that use them, and add --force to del",
	)
}
