package coordapi

import (
	"bytes"
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordv1"
)

// Limits of one read of a keyScanner. A single key may be larger.
const (
	scanKeys  = 256
	scanBytes = 1 << 20
)

// nextPair returns the keys of a restore in order. ok is false at the end, and with an error.
type nextPair func() (_ keyPair, ok bool, err error)

// pairs joins the wanted state of a request with the state at a revision. It reads with the caller's permissions.
func (s *service) pairs(ctx context.Context, r *coordv1.RestoreRequest, baseRevision int64) nextPair {
	scan := func(revision int64) *keyScanner {
		return &keyScanner{server: s, rest: &pb.RangeRequest{Key: r.GetKey(), RangeEnd: r.GetRangeEnd(), Revision: revision, Limit: scanKeys}}
	}
	wanted := scannerOf(r.GetValues())
	if r.GetRevision() > 0 {
		wanted = scan(r.GetRevision())
	}
	if len(r.GetKey()) > 0 {
		base := scan(baseRevision)
		return func() (keyPair, bool, error) { return nextOfBoth(ctx, wanted, base) }
	}
	return func() (p keyPair, ok bool, err error) {
		if len(wanted.page) == 0 {
			return p, false, nil
		}
		p.wanted = wanted.take()
		p.base, err = s.keyAt(ctx, p.key(), baseRevision)
		return p, err == nil, err
	}
}

// nextOfBoth takes the first key that either scanner has.
func nextOfBoth(ctx context.Context, wanted, base *keyScanner) (p keyPair, ok bool, err error) {
	if err := wanted.load(ctx); err != nil {
		return p, false, err
	}
	if err := base.load(ctx); err != nil {
		return p, false, err
	}
	hasWanted, hasBase := len(wanted.page) > 0, len(base.page) > 0
	if hasWanted && hasBase {
		order := bytes.Compare(wanted.page[0].Key, base.page[0].Key)
		hasWanted, hasBase = order <= 0, order >= 0
	}
	if hasWanted {
		p.wanted = wanted.take()
	}
	if hasBase {
		p.base = base.take()
	}
	return p, hasWanted || hasBase, nil
}

// keyAt returns a key as it was at a revision that this member has, or nil.
func (s *service) keyAt(ctx context.Context, key []byte, revision int64) (*mvccpb.KeyValue, error) {
	one := keyScanner{server: s, rest: &pb.RangeRequest{Key: key, Revision: revision, Limit: 1}}
	if err := one.load(ctx); err != nil || len(one.page) == 0 {
		return nil, err
	}
	return one.take(), nil
}

// keyScanner reads a range page by page, at a revision that this member has.
type keyScanner struct {
	server *service
	page   []*mvccpb.KeyValue
	rest   *pb.RangeRequest // the keys after page; nil if there are none
}

func scannerOf(values []*coordv1.RestoreValue) *keyScanner {
	k := new(keyScanner)
	for _, v := range values {
		kv := &mvccpb.KeyValue{Key: v.GetKey(), Value: v.GetValue()}
		if v.GetLeased() {
			kv.Lease = 1 // which one does not matter
		}
		k.page = append(k.page, kv)
	}
	return k
}

// load reads the next page, if this one is empty. It stays empty at the end of the range.
func (k *keyScanner) load(ctx context.Context) error {
	for len(k.page) == 0 && k.rest != nil {
		options := kvcore.ReadOptions{Uncounted: true}
		if k.rest.Limit > 1 {
			options.Budget = rpc.BudgetOf(scanBytes, rpc.ErrLargeChunk)
		}
		var response *pb.RangeResponse
		err := k.server.Read(ctx, k.rest, true, func() (err error) {
			response, err = k.server.ReadRange(ctx, k.rest, options)
			return err
		})
		switch {
		case errors.Is(err, rpc.ErrLargeChunk):
			k.rest.Limit = (k.rest.Limit + 3) / 4
		case err != nil:
			return err
		case response.More:
			k.page = response.Kvs
			k.rest.Key, k.rest.Limit = append(slices.Clone(k.page[len(k.page)-1].Key), 0), min(2*k.rest.Limit, scanKeys)
		default:
			k.page, k.rest = response.Kvs, nil
		}
	}
	return nil
}

// take removes the first key of the page.
func (k *keyScanner) take() *mvccpb.KeyValue {
	kv := k.page[0]
	k.page = k.page[1:]
	return kv
}
