package coordapi

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/reserved"
)

// Limits of one call of Restore.
const (
	maxRestoreValues = 1000
	maxComparedKeys  = 10_000
	maxComparedBytes = 16 << 20 // of keys and values, and one more pair
	maxReportedBytes = 1 << 20  // of keys, and one more key
)

func (s *server) Restore(ctx context.Context, r *coordv1.RestoreRequest) (*coordv1.RestoreResponse, error) {
	if err := validateRestore(r); err != nil {
		return nil, err
	}
	if _, err := s.Prepare(ctx, &pb.StatusRequest{}, false); err != nil { // later reads need not ask the leader
		return nil, err
	}
	now := s.Store.Revision()
	b := &restoreBatch{server: s.service, response: &coordv1.RestoreResponse{BaseRevision: cmp.Or(r.GetBaseRevision(), now), Revision: now}}
	b.source = cmp.Or(r.GetRevision(), b.response.BaseRevision)
	if err := b.fill(s.pairs(ctx, r, b.response.BaseRevision)); err != nil {
		return nil, err
	}
	if r.GetDryRun() {
		return b.response, nil
	}
	return b.response, b.commit(ctx)
}

func validateRestore(r *coordv1.RestoreRequest) error {
	hasRange := len(r.GetKey()) > 0
	switch {
	case r.GetRevision() < 0 || r.GetBaseRevision() < 0:
		return invalid("a revision must not be negative")
	case r.GetRevision() > 0 && len(r.GetValues()) > 0:
		return invalid("give a revision or values, not both")
	case !hasRange && (len(r.GetValues()) == 0 || len(r.GetRangeEnd()) > 0):
		return invalid("give a key, or only values")
	case len(r.GetValues()) > maxRestoreValues:
		return tooManyValues()
	}
	var last []byte
	for _, v := range r.GetValues() {
		if bytes.Compare(v.GetKey(), last) <= 0 {
			return invalid("the keys of values must ascend, and none may be empty")
		}
		if last = v.GetKey(); hasRange && !inRange(last, r.GetKey(), r.GetRangeEnd()) {
			return invalid("the keys of values must be in the range")
		}
	}
	return nil
}

func tooManyValues() error { return invalid("give at most 1000 values in one call") }

// checkRestoreParts refuses an encoded request with far too many values: decoded, it would be much larger.
func checkRestoreParts(request []byte, into any) error {
	if _, ok := into.(*coordv1.RestoreRequest); !ok {
		return nil
	}
	fields := 0
	_ = coordpb.EachField(request, func(coordpb.Field) { fields++ }) // the decoder refuses malformed data
	if fields > 2*maxRestoreValues {
		return tooManyValues()
	}
	return nil
}

// inRange reports whether a key is in a range of etcd's API.
func inRange(key, from, end []byte) bool {
	if len(end) == 0 {
		return bytes.Equal(key, from)
	}
	return bytes.Compare(key, from) >= 0 && (string(end) == "\x00" || bytes.Compare(key, end) < 0)
}

// keyPair is a key as it is wanted, and as it is at the base revision. nil means that it does not exist.
type keyPair struct{ wanted, base *mvccpb.KeyValue }

func (p keyPair) key() []byte { return cmp.Or(p.wanted, p.base).GetKey() }

func sameState(a, b *mvccpb.KeyValue) bool {
	return (a == nil) == (b == nil) && bytes.Equal(a.GetValue(), b.GetValue()) && (a.GetLease() == 0) == (b.GetLease() == 0)
}

// plan returns what to do with a key that differs: its outcome, and its transaction unless it is skipped.
func (p keyPair) plan() (coordv1.RestoreOutcome, *pb.TxnRequest) {
	switch {
	case reserved.IsCoordination(p.wanted.GetKey(), p.wanted.GetValue()), reserved.IsCoordination(p.base.GetKey(), p.base.GetValue()):
		return coordv1.RestoreOutcome_RESTORE_OUTCOME_COORDINATION, nil
	case p.wanted.GetLease() != 0 || p.base.GetLease() != 0:
		return coordv1.RestoreOutcome_RESTORE_OUTCOME_LEASED, nil
	}
	write := new(pb.RequestOp)
	txn := &pb.TxnRequest{Success: []*pb.RequestOp{write}, Compare: []*pb.Compare{
		{Key: p.key(), Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: p.base.GetModRevision()}},
	}}
	if p.wanted == nil {
		write.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: p.key()}}
		return coordv1.RestoreOutcome_RESTORE_OUTCOME_DELETED, txn
	}
	write.Request = &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: p.key(), Value: p.wanted.Value}}
	if p.base == nil {
		return coordv1.RestoreOutcome_RESTORE_OUTCOME_CREATED, txn
	}
	return coordv1.RestoreOutcome_RESTORE_OUTCOME_OVERWRITTEN, txn
}

// restoreBatch is the work of one call of Restore.
type restoreBatch struct {
	server   *service
	source   int64 // the oldest revision that the calls of one undo read
	response *coordv1.RestoreResponse
	writes   []restoreWrite
}

type restoreWrite struct {
	keyPair
	txn    *pb.TxnRequest
	report *coordv1.RestoredKey // in the response
}

// fill plans keys until one transaction is full, or the call has reached another limit.
func (b *restoreBatch) fill(next nextPair) error {
	var comparedBytes, reportedBytes, txnBytes int
	for compared := 0; ; compared++ {
		p, ok, err := next()
		if !ok {
			return err
		}
		if compared == maxComparedKeys || comparedBytes > maxComparedBytes || reportedBytes > maxReportedBytes {
			b.response.NextKey = p.key()
			return nil
		}
		comparedBytes += len(p.key()) + len(p.wanted.GetValue()) + len(p.base.GetValue())
		if sameState(p.wanted, p.base) {
			b.response.Same++
			continue
		}
		outcome, txn := p.plan()
		report := &coordv1.RestoredKey{Key: p.key(), Outcome: outcome}
		switch size := proto.Size(txn); { // the sizes of joined transactions add up
		case txn == nil:
		case size > b.server.MaxRequestBytes:
			report.Outcome = coordv1.RestoreOutcome_RESTORE_OUTCOME_TOO_LARGE
		case len(b.writes) > 0 && (len(b.writes) >= b.server.MaxTxnOps || txnBytes+size > b.server.MaxRequestBytes):
			b.response.NextKey = p.key()
			return nil
		default:
			b.writes, txnBytes = append(b.writes, restoreWrite{p, txn, report}), txnBytes+size
		}
		b.response.Keys, reportedBytes = append(b.response.Keys, report), reportedBytes+len(p.key())
	}
}

// commit writes the keys that nobody has changed after the base revision, in one transaction.
func (b *restoreBatch) commit(ctx context.Context) error {
	for len(b.writes) > 0 {
		txn := new(pb.TxnRequest)
		for _, w := range b.writes {
			txn.Compare, txn.Success = append(txn.Compare, w.txn.Compare...), append(txn.Success, w.txn.Success...)
		}
		response, err := b.server.Undo(ctx, b.source, txn)
		if err != nil {
			return err
		}
		if b.response.Revision = response.GetHeader().GetRevision(); response.GetSucceeded() {
			return nil
		}
		if err := b.dropChanged(ctx); err != nil {
			return err
		}
	}
	return nil
}

// dropChanged removes the writes whose comparisons have failed at the revision of the response. A key that has got the wanted
// state is no conflict, so a call whose response was lost can be repeated.
func (b *restoreBatch) dropChanged(ctx context.Context) error {
	if err := b.server.ReadIndex(ctx); err != nil {
		return err
	}
	var left []restoreWrite
	for _, w := range b.writes {
		switch now, err := b.server.keyAt(ctx, w.key(), b.response.Revision); {
		case err != nil:
			return err
		case now.GetModRevision() == w.base.GetModRevision():
			left = append(left, w)
		case sameState(w.wanted, now):
			b.response.Keys = slices.DeleteFunc(b.response.Keys, func(k *coordv1.RestoredKey) bool { return k == w.report })
			if now != nil {
				b.response.Same++
			}
		default:
			w.report.Outcome = coordv1.RestoreOutcome_RESTORE_OUTCOME_CONFLICT
		}
	}
	b.writes = left
	return nil
}
