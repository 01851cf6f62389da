package coordapi

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordv1"
)

// Enter commits a transaction and waits for the caller's turn. If the wait fails, Enter still succeeds: the client
// must get the result of its transaction. The wait also ends when this member stalls.
func (s *server) Enter(ctx context.Context, r *coordv1.EnterRequest) (*coordv1.EnterResponse, error) {
	if r.GetTxn() == nil || len(r.GetQueue()) == 0 || len(r.GetKey()) == 0 {
		return nil, invalid("the turn has no queue, key or transaction")
	}
	answer, err := s.ServeTxn(ctx, r.GetTxn())
	if err != nil {
		return nil, err
	}
	response := &coordv1.EnterResponse{Txn: answer}
	if answer.Succeeded {
		response.Turn = s.awaitTurn(ctx, r)
	}
	return response, nil
}

// awaitTurn returns the header of a revision at which it was the caller's turn, or nil. The key ahead of the caller
// cannot return to the queue. So awaitTurn looks again only when that key or the caller's own key was deleted.
func (s *server) awaitTurn(ctx context.Context, r *coordv1.EnterRequest) *pb.ResponseHeader {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(r.GetWaitMs())*time.Millisecond)
	defer cancel()
	defer context.AfterFunc(s.Stopping, cancel)()
	own, err := s.ServeRange(ctx, &pb.RangeRequest{Key: r.GetKey(), KeysOnly: true, Serializable: true})
	if err != nil || len(own.GetKvs()) == 0 {
		return nil
	}
	created := own.Kvs[0].CreateRevision
	check := &pb.TxnRequest{
		Compare: []*pb.Compare{{
			Key: r.GetKey(), Target: pb.Compare_CREATE, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_CreateRevision{CreateRevision: created},
		}},
		Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{
			Key: r.GetQueue(), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(string(r.GetQueue()))), MaxCreateRevision: created - 1,
			SortOrder: pb.RangeRequest_DESCEND, SortTarget: pb.RangeRequest_CREATE, Limit: 1, KeysOnly: true, Serializable: true,
		}}}},
	}
	for waits := false; ; waits = true {
		seen, err := s.ServeTxn(ctx, check)
		if err != nil || !seen.Succeeded {
			return nil
		}
		ahead := seen.Responses[0].GetResponseRange().GetKvs()
		if len(ahead) == 0 {
			return seen.Header
		}
		if !waits {
			rpc.ReleasePermit(ctx)
			leave, ok := s.CountAcquisition(ctx)
			if !ok {
				return nil
			}
			defer leave()
			ctx, cancel = s.UntilStalled(ctx)
			defer cancel()
		}
		deletion := func(key []byte) kvcore.WatchOptions {
			return kvcore.WatchOptions{Key: key, StartRevision: seen.Header.Revision + 1, NoPut: true}
		}
		if !s.awaitEvent(ctx, deletion(r.GetKey()), deletion(ahead[0].Key)) {
			return nil
		}
	}
}

// peekBytes bounds the events that awaitEvent reads.
const peekBytes = 256 << 10

// awaitEvent returns true when one of the watches may have an event, and false when ctx ends first or the store fails.
func (s *service) awaitEvent(ctx context.Context, watches ...kvcore.WatchOptions) bool {
	happened, ready := context.WithCancel(ctx)
	defer ready()
	for _, o := range watches {
		cursor := s.Store.Watch(o, ready)
		defer cursor.Close()
		events, more, err := cursor.Next(peekBytes)
		if len(events) > 0 || more || err != nil { // the caller finds errors and further events
			return true
		}
	}
	<-happened.Done()
	return ctx.Err() == nil
}
