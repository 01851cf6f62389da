package kvcore

import (
	"cmp"
	"encoding/binary"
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

	// BumpRevision, if not 0, raises the current revision by this amount and marks all
	// earlier ones as compacted. Clients that have seen newer revisions than the backup
	// holds then never see revisions go back, and their watches end.
	BumpRevision uint64
}

// Rebase turns the store of any cluster, coordd or etcd, into the first state of a new
// one. It keeps keys with their history, leases, limits, users, roles and alarms. Log position,
// configuration and members come from o, and the epoch becomes due. Rebase first reads
// every record, and fails if one cannot be read. It then writes all changes in one batch.
func Rebase(b backend.Backend, o Origin) (err error) {
	defer func() {
		if err != nil && !errors.Is(err, ErrBumpTooLarge) {
			err = fmt.Errorf("kvcore: rebase: %w", err)
		}
	}()
	r := b.Reader()
	if r == nil {
		return backend.ErrClosed
	}
	defer r.Release()
	var st loaded
	newest, errRecords := checkRecords(r)
	format, errFormat := formatOf(r)
	times, known, errTimes := loadTimes(r)
	if err := cmp.Or(st.loadCompaction(r), st.loadLeases(r), errRecords, errFormat, errTimes); err != nil {
		return err
	}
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
	for _, v := range versions {
		batch.Add(v)
	}
	batch.Delete(backend.Cluster, downgradeKey)
	batch.Delete(backend.Meta, forcedKey) // it refers to the old log
	batch.Put(backend.Meta, epochDueKey, binary.BigEndian.AppendUint64(nil, o.Index))
	batch.Put(backend.Meta, chainKey, encodeChain(position{o.Index, o.Term, chainBegin}, format))
	complete := o.Index
	if known < newest {
		complete = 0
	}
	batch.Put(backend.Meta, timesKey, times.encode(complete, min(known, newest)))
	if o.BumpRevision > 0 {
		// As etcdutl does: an empty record at the new revision, and a compaction that is scheduled but not finished.
		bumped := revisionKey(newest + int64(o.BumpRevision))
		batch.Put(backend.Key, bumped, nil)
		batch.Put(backend.Meta, scheduledCompactKey, bumped)
	}
	return b.Commit(batch)
}

// checkRecords decodes every record. It returns the main revision of the last one, or 0 if there is none.
func checkRecords(r *backend.Reader) (newest int64, err error) {
	for k, v := range r.Ascend(backend.Key, nil, nil) {
		var record storedRecord
		if err := record.parse(k, v); err != nil {
			return 0, err
		}
		newest = record.rev.Main
	}
	return newest, nil
}
