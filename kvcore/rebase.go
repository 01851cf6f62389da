package kvcore

import (
	"errors"
	"fmt"
	"math"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

// downgradeKey, in bucket cluster, holds a planned downgrade of etcd.
var downgradeKey = []byte("downgrade")

// ErrBumpTooLarge means that the new revision would not fit into 63 bits.
var ErrBumpTooLarge = errors.New("kvcore: the revision would be beyond what 63 bits hold")

// Origin is the first state of a new cluster.
type Origin struct {
	Index, Term uint64 // position in its log
	ConfState   *raftpb.ConfState
	Members     []*coordpb.Member

	// BumpRevision raises the current revision by this amount. Clients that have seen newer
	// revisions than the backup holds then never see revisions go back, and their watches end.
	BumpRevision uint64
	// MarkCompacted also compacts all revisions before the raised one. It has no effect
	// without BumpRevision.
	MarkCompacted bool
}

// Rebase turns the store of any cluster, coordd or etcd, into the first state of a new
// one. It keeps keys with their history, leases, limits, retention, users, roles and alarms. Log position,
// configuration and members come from o, and the epoch becomes due. Rebase first reads
// every record, and fails if one cannot be read. It then writes all changes in one batch.
func Rebase(b backend.Backend, o Origin) error {
	r := b.Reader()
	if r == nil {
		return backend.ErrClosed
	}
	defer r.Release()
	st, err := loadSome(r, loadCompaction, loadLeases, checkRecords, loadFormat, loadTimeline)
	if err != nil {
		return err
	}
	newest := lastRevision(r)
	if o.BumpRevision > uint64(math.MaxInt64-1-newest) {
		return fmt.Errorf("%w: %d and %d", ErrBumpTooLarge, newest, o.BumpRevision)
	}
	batch := b.Begin(o.Index, o.Term)
	for _, bucket := range []backend.Bucket{backend.Members, backend.MembersRemoved} {
		for k := range r.Ascend(bucket, nil, nil) {
			batch.Delete(bucket, k)
		}
	}
	for _, m := range o.Members {
		batch.Put(backend.Members, memberKey(m.Id), encodeMember(m))
	}
	batch.Put(backend.Meta, confStateKey, encodeConfState(o.ConfState))
	batch.Add(localRelease.versions()...)
	batch.Delete(backend.Cluster, downgradeKey)
	batch.Delete(backend.Meta, forcedKey) // it refers to the old log
	batch.Delete(backend.Meta, agesKey)   // a restored cluster keeps its history for a full retention
	batch.Put(backend.Meta, epochDueKey, words(o.Index))
	batch.Put(backend.Meta, chainKey, encodeChain(position{o.Index, o.Term, chainBegin}, st.format))
	complete := o.Index
	if st.journaled < newest {
		complete = 0
	}
	batch.Put(backend.Meta, timesKey, st.times.encode(complete, min(st.journaled, newest)))
	if o.BumpRevision > 0 {
		// As etcdutl does: an empty record at the new revision. Its compaction is scheduled but not finished.
		bumped := revisionKey(newest + int64(o.BumpRevision))
		batch.Put(backend.Key, bumped, nil)
		if o.MarkCompacted {
			batch.Put(backend.Meta, scheduledCompactKey, bumped)
		}
	}
	return b.Commit(batch)
}

// checkRecords decodes every record, but builds no index.
func checkRecords(_ *loaded, r *backend.Reader) error {
	for k, v := range r.Ascend(backend.Key, nil, nil) {
		if err := new(storedRecord).parse(k, v); err != nil {
			return err
		}
	}
	return nil
}
