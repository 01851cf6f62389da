package kvcore

import (
	"cmp"
	"hash/crc32"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/kvcore/index"
)

// Hash is a checksum of the revision log.
type Hash struct {
	Hash            uint32
	HashRevision    int64 // last revision in the checksum
	CompactRevision int64
	Revision        int64 // current revision at that time
}

// HashKV computes a checksum of the revision log up to main revision rev. 0 means the
// current revision; a negative rev includes no records. Up to the compact revision, the
// checksum includes only records that are visible at rev. So members agree even if they
// have flushed or physically compacted different parts. The checksum is CRC32C over the
// bucket's name and the records with their keys, as in etcd.
func (s *Store) HashKV(rev int64) (Hash, error) {
	return read(s, rev, ReadOptions{}, func(r *reading) (Hash, error) {
		at := cmp.Or(rev, r.revision)
		if err := r.checkRevision(at); err != nil && at > 0 {
			return Hash{}, err
		}
		sum, err := r.sum(at)
		return Hash{Hash: sum, HashRevision: at, CompactRevision: r.compact, Revision: r.revision}, err
	})
}

func (r *reading) sum(at int64) (uint32, error) {
	if err := r.open(); err != nil {
		return 0, err
	}
	// This view may include records that a later compaction has removed.
	if r.store.view.Load().compact != r.compact {
		return 0, errStale
	}
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	sum.Write([]byte(backend.Key.String()))
	add := func(k, v []byte) error {
		rev, _, err := ParseRevision(k)
		if err != nil {
			return err
		}
		if rev.Main <= r.compact {
			var kv mvccpb.KeyValue
			if err := decodeKeyValue(&kv, v); err != nil {
				return err
			}
			if visible, ok := r.index.Get(kv.Key, at); !ok || visible.Modified != rev {
				return nil
			}
		}
		sum.Write(k)
		sum.Write(v)
		return nil
	}
	end := min(max(at+1, 0), r.tail.floor)
	for k, v := range r.reader.Ascend(backend.Key, nil, revisionKey(end)) {
		if err := add(k, v); err != nil {
			return 0, err
		}
	}
	var key [tombstoneBytes]byte
	for i := r.tail.search(index.Revision{Main: end}); i < r.tail.next && r.tail.at(i).rev.Main <= at; i++ {
		e := r.tail.at(i)
		if err := add(appendRevision(key[:0], e.rev, e.tombstone), e.data); err != nil {
			return 0, err
		}
	}
	return sum.Sum32(), nil
}
