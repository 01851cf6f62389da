package kvcore

import (
	"cmp"
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/kvcore/index"
	"github.com/coordd/coordd/proto/coordv1"
)

// Point identifies the state after the last applied entry. The store does not know the cluster's ID.
func (s *Store) Point() (*coordv1.Point, error) {
	return readHistory(s, func(r *reading) (*coordv1.Point, error) {
		return r.identify(&coordv1.Point{Index: r.applied.index, Chain: uint64(r.applied.chain), Revision: r.revision, TimeMillis: r.times.now})
	})
}

// PointOf is Point for a snapshot of the store.
func (s *Store) PointOf(snapshot Snapshot) (*coordv1.Point, error) {
	var st loaded
	st.applied.index = snapshot.Index
	times, _, err := loadTimes(snapshot.Reader)
	if err := cmp.Or(err, st.loadChain(snapshot.Reader), st.loadCompaction(snapshot.Reader)); err != nil {
		return nil, err
	}
	p := &coordv1.Point{
		Index: snapshot.Index, Chain: uint64(st.applied.chain), TimeMillis: times.now,
		Revision: max(lastRevision(snapshot.Reader), st.compact, 1),
	}
	return readHistory(s, func(r *reading) (*coordv1.Point, error) { return r.identify(p) })
}

// Passed reports whether the store can prove that it once had the state p, and that the cluster was not restored or
// forced since.
func (s *Store) Passed(p *coordv1.Point) (bool, error) {
	if applied, _ := s.Applied(); p.GetIndex() == 0 || p.GetIndex() > applied || p.GetRevision() < 1 || p.GetRevision() > s.Revision() {
		return false, nil
	}
	own, err := readHistory(s, func(r *reading) (*coordv1.Point, error) { return r.identify(&coordv1.Point{Revision: p.GetRevision()}) })
	if err != nil || own.EpochHash != p.GetEpochHash() {
		return false, err
	}
	if link, err := s.LinkAt(p.GetIndex()); err == nil && p.GetChain() != 0 {
		return link.Chain == p.GetChain(), nil
	}
	return own.RevisionHash != 0 && own.RevisionHash == p.GetRevisionHash(), nil
}

// identify sets the hashes of the current epoch, and of the revision of p. It returns p.
func (r *reading) identify(p *coordv1.Point) (*coordv1.Point, error) {
	epoch, err := r.get([]byte(EpochKey), r.revision)
	p.EpochHash, p.RevisionHash = xxhash.Sum64(epoch.GetValue()), 0
	if err != nil || p.Revision < max(r.compact, 2) { // revision 1 has no record
		return p, err
	}
	record, err := r.firstRecord(p.Revision)
	if err != nil {
		return p, err
	}
	written, err := r.stampOf(p.Revision)
	if written.author.kind == unknown {
		written.millis = 0
	}
	p.RevisionHash = xxhash.Sum64(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, xxhash.Sum64(record)), uint64(written.millis)))
	return p, err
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
