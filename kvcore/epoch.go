package kvcore

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"strconv"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

// EpochKey is an ordinary key that holds the epoch of fencing tokens, in decimal. A
// missing key means 0. Tokens are made from revisions, and a revision counts only within
// its epoch, so the epoch rises whenever revisions may have gone back. Clients read the
// key; on any etcd, they may also write it.
const EpochKey = "/coordd/epoch"

// epochDueKey, in bucket meta, marks that the epoch must be raised. It holds a log index,
// 8 bytes big-endian. Only a request after that index clears the mark: earlier ones were
// proposed before the cluster was forced.
//
// A restore writes this mark, not the new epoch. Each member of a new cluster is restored
// separately, at a different time, and all must start with the same state. Also, two
// clusters restored from one backup must get different epochs, or one would accept tokens
// of the other. So the first request in the new cluster's log sets the epoch.
var epochDueKey = []byte("coorddEpochDue")

// EpochDue reports whether the epoch must be raised before anything else is written.
func (s *Store) EpochDue() bool { return s.view.Load().cluster.epochDue != 0 }

// NextEpochs returns the requests that raise all epochs to unixMicro, the current time,
// or by one if the epoch is already that high. An epoch that cannot be parsed or cannot
// rise counts as 0. The last request raises EpochKey; after it, no epoch is due. The
// others are for clients with a namespace: they raise keys that end in EpochKey and hold
// a number. They are requests of user root, which all releases apply in the same way.
func (s *Store) NextEpochs(ctx context.Context, unixMicro uint64) ([]proto.Message, error) {
	var requests []proto.Message
	for _, key := range s.epochs.below(s.view.Load()) {
		epoch, revision, isNumber, err := s.epochAfter(ctx, key, unixMicro)
		if err != nil {
			return nil, err
		}
		if !isNumber {
			continue
		}
		request, err := coordpb.OnBehalf(auth.Root, s.Auth().Revision(), &pb.TxnRequest{
			Compare: []*pb.Compare{{Key: key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: revision}}},
			Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{
				RequestPut: &pb.PutRequest{Key: key, Value: strconv.AppendUint(nil, epoch, 10)},
			}}},
		})
		if err != nil {
			return nil, err
		}
		requests = append(requests, request)
	}
	epoch, revision, _, err := s.epochAfter(ctx, []byte(EpochKey), unixMicro)
	if err != nil {
		return nil, err
	}
	return append(requests, &coordpb.EpochRaiseRequest{Epoch: epoch, ModRevision: revision}), nil
}

// epochAfter returns the next epoch for a key, its mod revision, and whether it holds a number.
func (s *Store) epochAfter(ctx context.Context, key []byte, unixMicro uint64) (next uint64, revision int64, isNumber bool, err error) {
	found, err := s.Range(ctx, &pb.RangeRequest{Key: key})
	if err != nil {
		return 0, 0, false, fmt.Errorf("kvcore: read the epoch %s: %w", key, err)
	}
	next = max(unixMicro, 1)
	for _, kv := range found.GetKvs() {
		epoch, err := strconv.ParseUint(string(kv.GetValue()), 10, 64)
		revision, isNumber = kv.GetModRevision(), err == nil
		if isNumber && epoch < math.MaxUint64 {
			next = max(next, epoch+1)
		}
	}
	return next, revision, isNumber, nil
}

// epochKeys caches the keys that may be epochs of namespaces. The search visits all keys,
// so the result is kept until the store changes, which is rare while the epoch is due.
type epochKeys struct {
	mu       sync.Mutex
	revision int64
	keys     [][]byte
}

func (e *epochKeys) below(v *view) [][]byte {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.revision == v.revision {
		return e.keys
	}
	e.revision, e.keys = v.revision, nil
	for k := range v.index.Ascend([]byte{0}, []byte{0}, v.revision) {
		if namespace, ok := bytes.CutSuffix(k.Key, []byte(EpochKey)); ok && len(namespace) > 0 {
			e.keys = append(e.keys, bytes.Clone(k.Key))
		}
	}
	return e.keys
}

// raiseEpoch does nothing if EpochKey has changed since the request was made.
func (s *Store) raiseEpoch(r *coordpb.EpochRaiseRequest) *coordpb.EpochRaiseResponse {
	if s.get([]byte(EpochKey)).GetModRevision() != r.ModRevision {
		return &coordpb.EpochRaiseResponse{}
	}
	put := &pb.PutRequest{Key: []byte(EpochKey), Value: strconv.AppendUint(nil, r.Epoch, 10)}
	_ = s.checkLimits(put) // it counts, but no limit applies
	s.put(put)
	if due := s.current.cluster.epochDue; due != 0 && s.current.applied.index > due {
		s.nextCluster().epochDue = 0
		s.queue(backend.Meta, epochDueKey, nil)
	}
	return &coordpb.EpochRaiseResponse{}
}
