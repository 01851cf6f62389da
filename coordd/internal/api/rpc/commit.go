package rpc

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
)

// Write commits a write whose response has no header. A refused write has changed nothing.
func (s *Server) Write(ctx context.Context, r proto.Message) (proto.Message, error) {
	return s.commit(new(writeOf(ctx, r)))
}

// commit takes a write through the checks and replicates it.
func (s *Server) commit(o *operation) (proto.Message, error) {
	response, err := s.replicate(o)
	if o.mayUseReserve(err) {
		return s.commitFromReserve(o, err)
	}
	return response, err
}

// replicate is commit without a second try from the reserve.
func (s *Server) replicate(o *operation) (response proto.Message, err error) {
	for {
		if err := s.pass(o); err != nil {
			return nil, err
		}
		command, err := s.command(o)
		if err != nil {
			return nil, err
		}
		response, err = s.Node.ProposeTimed(o.ctx, command, TimesOf(o.ctx))
		if err == nil {
			if err := s.confirmDenial(o); err != nil {
				return nil, err
			}
		}
		if pending, ok := response.(*kvcore.Pending); ok {
			return load(o.ctx, o.request, pending)
		}
		if !s.isOutdated(o, err) {
			return response, err
		}
	}
}

// HeaderResponse is a response of etcd's API.
type HeaderResponse interface {
	proto.Message
	GetHeader() *pb.ResponseHeader
}

// Propose commits a write and completes the header of the response. A refused write has changed nothing.
func Propose[R HeaderResponse](ctx context.Context, s *Server, r proto.Message) (response R, err error) {
	m, err := s.Write(ctx, r)
	if err != nil {
		return response, err
	}
	response = m.(R)
	s.fill(response.GetHeader())
	return response, nil
}

// Undo commits a transaction that restores earlier values of keys. The log marks it with the revision source, so that the
// leader does not make room for it by compacting that.
func (s *Server) Undo(ctx context.Context, source int64, txn *pb.TxnRequest) (*pb.TxnResponse, error) {
	o := writeOf(ctx, txn)
	o.undoSource = source
	response, err := s.commit(&o)
	if err != nil {
		return nil, err
	}
	return response.(*pb.TxnResponse), nil
}

// isOutdated reports whether a write was refused because users changed after the checks. The caller may still have the
// permission, so the checks must start again.
func (s *Server) isOutdated(o *operation, err error) bool {
	return IsRefusal(err) && s.Store.Auth() != o.users
}

// command returns what to propose for a write that has passed the checks. The permission is checked again when the
// command is applied.
func (s *Server) command(o *operation) (proto.Message, error) {
	if o.refusal != nil {
		r, err := coordpb.OnBehalf(o.by.User, o.by.Revision, o.request)
		return &coordpb.ReserveRequest{Request: r, HistoryBytes: s.Quota.ReserveBytes(), HistoryFull: o.historyFull, Consumer: isConsumer(o.ctx)}, err
	}
	// Members make some requests themselves, without a user. A client's request must not look like one of those:
	// users may be enabled in the cluster, and this member may not know it yet.
	switch r := o.request.(type) {
	case *coordpb.LimitRequest:
		r.User, r.AuthRevision = o.by.User, o.by.Revision
		return r, nil
	case *pb.CompactionRequest, *pb.AlarmRequest:
	default:
		if !o.users.Enabled() && o.undoSource == 0 {
			return o.request, nil
		}
	}

	r, err := coordpb.OnBehalf(o.by.User, o.by.Revision, o.request)
	if err != nil {
		return nil, err
	}
	r.UndoSource = o.undoSource
	return &coordpb.Decoded{UserRequest: r, Request: o.request}, nil
}
