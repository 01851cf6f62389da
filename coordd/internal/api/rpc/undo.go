package rpc

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/kvcore"
)

var errNoRoomForUndo = status.Error(codes.FailedPrecondition, "coordd: the store is too full to restore these keys. "+
	"First keep the history with 'coordctl retention 7d'. Then raise --quota-backend-bytes, try again, and set the retention back")

// Undo commits a transaction that restores earlier values of keys. Unlike other writes, it never causes the compaction of
// those values: the leader does not count it as growth, and it is refused before it fills the store.
func (s *Server) Undo(ctx context.Context, txn *pb.TxnRequest) (*pb.TxnResponse, error) {
	if err := s.CheckRoomForUndo(ctx, int64(kvcore.Cost(txn))); err != nil {
		return nil, err
	}

	o := writeOf(ctx, txn)
	o.undo = true
	response, err := s.commit(&o)
	if err != nil {
		return nil, err
	}
	return response.(*pb.TxnResponse), nil
}

// CheckRoomForUndo refuses an undo that would nearly fill the store with this many bytes of records.
func (s *Server) CheckRoomForUndo(ctx context.Context, recordBytes int64) error {
	fits := func() bool { return s.Quota.AllowsUndo(s.Store.FileBytes(recordBytes)) }
	if fits() {
		return nil
	}

	// Only a flush shows what the latest writes really take.
	if err := s.Node.AwaitFlush(ctx); err != nil {
		return err
	}
	if !fits() {
		return errNoRoomForUndo
	}
	return nil
}
