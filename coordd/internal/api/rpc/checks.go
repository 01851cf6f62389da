package rpc

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/maintenance"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// operation is a read or a write on its way through the checks.
type operation struct {
	ctx          context.Context // says who wants it
	request      proto.Message
	reads        bool // it is no write
	serializable bool // a read that may use an old state of this member

	fallback   *coordv1.FallbackRequest // whose transaction is the request, or nil: see fallback.go
	undoSource int64                    // see Server.Undo; 0 for other requests

	current bool          // this member has applied everything that was acknowledged before the operation
	raised  bool          // epochs were raised, unless alarms forbid it
	by      auth.Identity // of the caller, whom users permit the operation
	users   *auth.Table

	refusal     error // for lack of space. If it is set, the write tries the reserve: see reserve.go
	historyFull bool  // it needs the reserve for its history
}

// writeOf returns the operation for a client's write.
func writeOf(ctx context.Context, r proto.Message) operation {
	fallback, _ := r.(*coordv1.FallbackRequest)
	return operation{ctx: ctx, request: payloadOf(r), fallback: fallback}
}

// A check returns nil to let an operation pass, or refuses it with an error. It never waits, so the goroutine that reads
// a connection can run it. If the operation must wait first, the check returns errNotCurrent or a function that waits.
// After that, all checks start again.
type check func(*Server, *operation) (wait func() error, err error)

// allChecks are the checks of every operation, in this order, whether it comes over gRPC or from this process. Whatever
// all writes must pass belongs here.
func allChecks() []check {
	return []check{
		(*Server).isServed, (*Server).isValidFallback, (*Server).isValid, (*Server).isCurrent, (*Server).isPermitted, (*Server).isDeniedItsKey,
		(*Server).hasDiskRoom, (*Server).hasSpace, (*Server).hasEpoch,
	}
}

// errNotCurrent says that an operation must wait until this member has applied everything that was acknowledged before.
var errNotCurrent = errors.New("rpc: this member may not know the newest state")

// examine runs the checks until one does not let the operation pass.
func (s *Server) examine(o *operation) (wait func() error, err error) {
	for _, check := range s.checks {
		if wait, err = check(s, o); wait != nil || err != nil {
			return wait, err
		}
	}
	return nil, nil
}

// pass takes an operation through the checks, and waits where it must.
func (s *Server) pass(o *operation) error {
	for {
		wait, err := s.examine(o)
		switch {
		case errors.Is(err, errNotCurrent):
			err = s.ReadIndex(o.ctx)
			o.current = true
		case wait != nil:
			err = wait()
		default:
			return err
		}
		if err != nil {
			return err
		}
	}
}

// CheckWrite takes a write through the checks, and does not commit it.
func (s *Server) CheckWrite(ctx context.Context, r proto.Message) error {
	return s.pass(&operation{ctx: ctx, request: r})
}

// Prepare takes a request that changes no data through the checks. Unless it is serializable, this member has then applied
// every write that was acknowledged before. Prepare returns the users and roles that decided about the permission.
func (s *Server) Prepare(ctx context.Context, r proto.Message, serializable bool) (*auth.Table, error) {
	o := operation{ctx: ctx, request: r, reads: true, serializable: serializable, users: s.Store.Auth()}
	err := s.pass(&o)
	return o.users, err
}

// Read calls read if the caller may make the request. If users or roles change meanwhile, it checks the permission
// again: data must not be newer than the permission to read them.
func (s *Server) Read(ctx context.Context, r proto.Message, serializable bool, read func() error) error {
	table, err := s.Prepare(ctx, r, serializable)
	if err != nil {
		return err
	}
	if err = read(); err == nil && s.Store.Auth() != table {
		_, _, err = s.Authorize(ctx, r)
	}
	return err
}

func (s *Server) isServed(o *operation) (wait func() error, err error) {
	if !s.isReady() {
		return func() error { return s.awaitReady(o.ctx) }, nil
	}
	_, ofKey := o.request.(*pb.RangeRequest)
	return nil, s.serves(o.ctx, o.serializable, ofKey || kvcore.IsChange(o.request)) // see accept for other reads
}

func (s *Server) isValid(o *operation) (wait func() error, err error) {
	err = kvcore.Validate(o.request, s.MaxTxnOps)
	if err == nil && !o.reads && proto.Size(o.request) > s.MaxRequestBytes {
		err = raftnode.ErrTooLarge
	}
	return nil, err
}

func (s *Server) isCurrent(o *operation) (wait func() error, err error) {
	if o.reads && !o.serializable && !o.current {
		return nil, errNotCurrent
	}
	return nil, nil
}

// isPermitted refuses a write only if this member knows the newest users: they may have given the caller the permission.
func (s *Server) isPermitted(o *operation) (wait func() error, err error) {
	o.by, o.users, err = s.Authorize(o.ctx, o.request)
	if !o.current && (mayBeLag(err) || !o.reads && IsRefusal(err)) {
		return nil, errNotCurrent
	}
	s.logInvalidCertificate(o.ctx, err)
	return nil, err
}

// hasDiskRoom refuses new data during the alarm of full disks. Applying would refuse them too, but only after they have taken
// space in every log. The reserve has its own bound.
func (s *Server) hasDiskRoom(o *operation) (wait func() error, err error) {
	if o.reads || o.refusal != nil || s.Quota.Disks == nil {
		return nil, nil
	}
	switch cost, alarmed := kvcore.Cost(o.request), s.Quota.HasDiskAlarm(); {
	case cost == 0:
	case alarmed && !o.current: // the alarm may have ended
		return nil, errNotCurrent
	case alarmed:
		return nil, kvcore.ErrNoSpace
	case !s.Quota.Disks.Admit(cost):
		return func() error { return s.Quota.Disks.Renew(o.ctx) }, nil
	}
	return nil, nil
}

// hasSpace refuses a write that the store has no space for. The refusal raises an alarm that stops all writes. So this
// member must first know the newest users, and they must permit the write.
func (s *Server) hasSpace(o *operation) (wait func() error, err error) {
	switch {
	case o.reads:
		return nil, nil
	case s.Quota.Allows(o.request):
		switch err = s.Quota.CheckHistory(o.request); {
		case errors.Is(err, maintenance.ErrWritesUnderWay):
			return func() error { return s.Quota.AwaitWrites(o.ctx) }, nil
		case err != nil && o.refusal != nil:
			o.historyFull = true
			return nil, nil
		}
		return nil, err
	case o.refusal != nil:
		o.historyFull = true // also if the alarm could not be raised
		return nil, nil
	case !o.current:
		return nil, errNotCurrent
	}
	return func() error {
		s.Quota.Raise(o.ctx)
		return kvcore.ErrNoSpace
	}, nil
}

// hasEpoch holds back a write until a restored store has its new epoch, and a request for the epoch until a new store has one.
func (s *Server) hasEpoch(o *operation) (wait func() error, err error) {
	var raise func(context.Context) error
	switch {
	case o.raised:
		return nil, nil
	case !o.reads && s.Store.EpochDue():
		raise = s.Quota.RaiseEpoch
	case asksForEpoch(o.request) && s.owesEpoch():
		raise = s.BeginEpoch
	default:
		return nil, nil
	}

	return func() error {
		o.raised = true
		return raise(o.ctx)
	}, nil
}

// checkParts refuses a request with too many parts before it is decoded.
func (s *Server) checkParts(request []byte, into any) error {
	switch into.(type) {
	case *pb.TxnRequest:
		return kvcore.CheckParts(request, s.MaxTxnOps)
	case *coordv1.FallbackRequest, *coordv1.EnterRequest:
		return kvcore.CheckParts(embeddedTxn(request), s.MaxTxnOps)
	}
	if s.CheckEncoded != nil {
		return s.CheckEncoded(request, into)
	}
	return nil
}

// embeddedTxn returns the encoded transaction in the first field of a request. The decoder merges repetitions of that
// field, which is the same as to join their bytes.
func embeddedTxn(request []byte) (txn []byte) {
	const txnField = 1
	_ = coordpb.EachField(request, func(f coordpb.Field) { // the decoder refuses malformed data
		if f.Number == txnField {
			txn = append(txn, f.Bytes...)
		}
	})
	return txn
}
