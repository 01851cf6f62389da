package kvcore

import (
	"github.com/cespare/xxhash/v2"

	"github.com/coordd/coordd/kvcore/internal/index"
	"github.com/coordd/coordd/proto/coordv1"
)

// Point identifies the state after the last applied entry. The store does not know the cluster's ID.
func (s *Store) Point() (*coordv1.Point, error) {
	return read(s, ReadOptions{}, func(r *readTxn) *coordv1.Point {
		return r.identify(&coordv1.Point{Index: r.applied.index, Chain: uint64(r.applied.chain), Revision: r.revision, TimeMillis: r.times.now})
	})
}

// PointOf is Point for a snapshot of the store.
func (s *Store) PointOf(snapshot Snapshot) (*coordv1.Point, error) {
	st, err := loadSome(snapshot.Reader, loadChain, loadCompaction, loadTimeline)
	if err != nil {
		return nil, err
	}
	p := &coordv1.Point{
		Index: snapshot.Index, Chain: uint64(st.applied.chain), TimeMillis: st.times.now,
		Revision: max(lastRevision(snapshot.Reader), st.compact, 1),
	}
	return read(s, ReadOptions{}, func(r *readTxn) *coordv1.Point { return r.identify(p) })
}

// Passed reports whether the store can prove that it once had the state p, and that the cluster was not restored or
// forced since.
func (s *Store) Passed(p *coordv1.Point) (bool, error) {
	if applied, _ := s.Applied(); p.GetIndex() == 0 || p.GetIndex() > applied || p.GetRevision() < 1 || p.GetRevision() > s.Revision() {
		return false, nil
	}
	local, err := read(s, ReadOptions{}, func(r *readTxn) *coordv1.Point { return r.identify(&coordv1.Point{Revision: p.GetRevision()}) })
	if err != nil || local.EpochHash != p.GetEpochHash() {
		return false, err
	}
	if link, err := s.LinkAt(p.GetIndex()); err == nil && p.GetChain() != 0 {
		return link.Chain == p.GetChain(), nil
	}
	return local.RevisionHash != 0 && local.RevisionHash == p.GetRevisionHash(), nil
}

// Parent identifies the last revision before the epoch began, which is the one that was restored. Its time is that of the
// beginning. Parent returns nil in the first epoch, and after a compaction of that revision.
func (s *Store) Parent() (*coordv1.Point, error) {
	return read(s, ReadOptions{}, func(r *readTxn) *coordv1.Point {
		began := r.get([]byte(EpochKey), r.revision).GetModRevision()
		p := r.identify(&coordv1.Point{Revision: r.skips.back(began-1, 0)})
		if p.RevisionHash == 0 {
			return nil
		}
		return &coordv1.Point{Revision: p.Revision, RevisionHash: p.RevisionHash, TimeMillis: r.writeInfoOf(began).millis}
	})
}

// identify sets the hashes of the current epoch, and of the revision of p. It returns p.
func (r *readTxn) identify(p *coordv1.Point) *coordv1.Point {
	p.EpochHash, p.RevisionHash = xxhash.Sum64(r.get([]byte(EpochKey), r.revision).GetValue()), 0
	if p.Revision >= max(r.compact, 2) { // revision 1 has no record
		written := r.writeInfoOf(p.Revision)
		if written.author.kind == unknown {
			written.millis = 0
		}
		p.RevisionHash = xxhash.Sum64(words(xxhash.Sum64(r.firstRecord(p.Revision)), uint64(written.millis)))
	}
	return p
}

// firstRecord returns the first record of a revision that is not compacted. It is valid until close.
func (r *readTxn) firstRecord(revision int64) []byte {
	if e := r.tail.find(index.Revision{Main: revision}); e != nil {
		return e.data
	}
	for _, record := range r.stored(revision, revision+1) {
		return record
	}
	return nil
}
