package kvcore

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/kvcore/index"
	"github.com/coordd/coordd/proto/coordv1"
)

// Point identifies the state after the last applied entry. The store does not know the cluster's ID.
func (s *Store) Point() (p *coordv1.Point, err error) {
	err = s.read(0, ReadOptions{}, func(r *reading) error {
		p = &coordv1.Point{Index: r.applied.index, Chain: uint64(r.applied.chain), Revision: r.revision, TimeMillis: r.times.now}
		return r.identify(p)
	})
	return p, err
}

// PointOf is Point for a snapshot of the store.
func (s *Store) PointOf(snapshot Snapshot) (*coordv1.Point, error) {
	var st loaded
	st.applied.index = snapshot.Index
	times, _, err := loadTimes(snapshot.Reader)
	if err == nil {
		err = st.loadChain(snapshot.Reader)
	}
	if err == nil {
		err = st.loadCompaction(snapshot.Reader)
	}
	if err != nil {
		return nil, err
	}
	p := &coordv1.Point{
		Index: snapshot.Index, Chain: uint64(st.applied.chain), TimeMillis: times.now,
		Revision: max(lastRevision(snapshot.Reader), st.compact, 1),
	}
	return p, s.read(0, ReadOptions{}, func(r *reading) error { return r.identify(p) })
}

// Passed reports whether the store can prove that it once had the state p, and that the cluster was not restored or
// forced since.
func (s *Store) Passed(p *coordv1.Point) (bool, error) {
	if applied, _ := s.Applied(); p.GetIndex() == 0 || p.GetIndex() > applied || p.GetRevision() < 1 || p.GetRevision() > s.Revision() {
		return false, nil
	}
	own := &coordv1.Point{Revision: p.GetRevision()}
	if err := s.read(0, ReadOptions{}, func(r *reading) error { return r.identify(own) }); err != nil || own.EpochHash != p.GetEpochHash() {
		return false, err
	}
	if link, err := s.LinkAt(p.GetIndex()); err == nil && p.GetChain() != 0 {
		return link.Chain == p.GetChain(), nil
	}
	return own.RevisionHash != 0 && own.RevisionHash == p.GetRevisionHash(), nil
}

// identify sets the hashes of the current epoch, and of the revision of p.
func (r *reading) identify(p *coordv1.Point) error {
	r.lowest = r.compact
	var epoch mvccpb.KeyValue
	if k, ok := r.index.Get([]byte(EpochKey), r.revision); ok {
		if err := r.load(&epoch, k.Modified, false); err != nil {
			return err
		}
	}
	p.EpochHash, p.RevisionHash = xxhash.Sum64(epoch.Value), 0
	if p.Revision < max(r.compact, 2) { // revision 1 has no record
		return nil
	}
	record, err := r.firstRecord(p.Revision)
	if err != nil {
		return err
	}
	written, err := r.stampOf(p.Revision)
	if written.author.kind == unknown {
		written.millis = 0
	}
	p.RevisionHash = xxhash.Sum64(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, xxhash.Sum64(record)), uint64(written.millis)))
	return err
}

// firstRecord returns the first record of a revision that is not compacted. It is valid until close.
func (r *reading) firstRecord(revision int64) ([]byte, error) {
	if e := r.tail.find(index.Revision{Main: revision}); e != nil {
		return e.data, nil
	}
	if err := r.open(); err != nil {
		return nil, err
	}
	for _, record := range r.reader.Ascend(backend.Key, revisionKey(revision), revisionKey(revision+1)) {
		return record, nil
	}
	return nil, nil
}
