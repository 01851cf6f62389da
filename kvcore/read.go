package kvcore

import (
	"bytes"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/kvcore/index"
)

// errStale means that the backend may lack records of the view: read again with a new one.
var errStale = errors.New("kvcore: view is stale")

// reading reads records as of a view. It opens a backend reader when it first needs one,
// and keeps it until close.
//
// The backend reader may be newer than the view. It then holds every record that the
// view's tail lacks, except records compacted since: these cause errStale.
type reading struct {
	*view
	store  *Store // nil for the writer, which no compaction can overtake
	lowest int64  // lowest revision to be read
	reader *backend.Reader

	options ReadOptions

	mayWait func() // called before the backend is read; nil: not needed
}

// reading returns a reading for the writer.
func (s *Store) reading() *reading { return &reading{view: s.currentView()} }

func (r *reading) close() {
	if r.reader != nil {
		r.reader.Release()
		r.reader = nil
	}
}

func (r *reading) open() error {
	if r.reader != nil {
		return nil
	}
	if r.mayWait != nil {
		r.mayWait()
	}
	if r.reader = r.backend.Reader(); r.reader == nil {
		return errStale
	}
	if r.store != nil && r.store.view.Load().compact > r.lowest {
		return errStale
	}
	return nil
}

// find returns the record at rev, and its entry if it is in the tail. Without an entry, the
// bytes are valid only until close.
func (r *reading) find(rev index.Revision, tombstone bool) (data []byte, e *entry, err error) {
	if e := r.tail.find(rev); e != nil {
		return e.data, e, nil
	}
	if err := r.open(); err != nil {
		return nil, nil, err
	}
	var key [tombstoneBytes]byte
	data = r.reader.Get(backend.Key, appendRevision(key[:0], rev, tombstone))
	if data == nil {
		return nil, nil, fmt.Errorf("kvcore: no record at revision %d.%d", rev.Main, rev.Sub)
	}
	return data, nil, nil
}

// load decodes the record at rev into kv. The bytes in kv stay valid after close.
func (r *reading) load(kv *mvccpb.KeyValue, rev index.Revision, keysOnly bool) error {
	data, e, err := r.find(rev, false)
	if err != nil {
		return err
	}
	if e == nil && !keysOnly {
		data = bytes.Clone(data)
	}
	if err := decodeKeyValue(kv, data); err != nil {
		return fmt.Errorf("revision %d.%d: %w", rev.Main, rev.Sub, err)
	}
	if keysOnly {
		kv.Value = nil
		if e == nil {
			kv.Key = bytes.Clone(kv.Key)
		}
	}
	return nil
}

// get returns the record of a key as of a revision, or nil if the key did not exist.
func (r *reading) get(key []byte, at int64) (*mvccpb.KeyValue, error) {
	k, ok := r.index.Get(key, at)
	if !ok {
		return nil, nil
	}
	kv := new(mvccpb.KeyValue)
	return kv, r.load(kv, k.Modified, false)
}

// loadAll loads the record of each key.
func (r *reading) loadAll(keys []index.Key, keysOnly bool) ([]*mvccpb.KeyValue, error) {
	if err := r.options.Budget.Spend(len(keys) * recordBytes); err != nil {
		return nil, err
	}
	kvs := make([]mvccpb.KeyValue, len(keys))
	loaded := make([]*mvccpb.KeyValue, len(keys))
	for i, k := range keys {
		loaded[i] = &kvs[i]
		if err := r.load(loaded[i], k.Modified, keysOnly); err != nil {
			return nil, err
		}
		if err := r.options.Budget.Spend(2 * (len(kvs[i].Key) + len(kvs[i].Value))); err != nil {
			return nil, err
		}
	}
	return loaded, nil
}

// encodeAll adds the stored records of the keys to the response without decoding them,
// because the stored format is also the wire format. They become unknown fields of the
// response, and so do the fields that follow them on the wire.
func (r *reading) encodeAll(keys []index.Key, response *pb.RangeResponse) error {
	if err := r.options.Budget.Spend(len(keys) * recordPointerBytes); err != nil {
		return err
	}
	records, size := make([][]byte, len(keys)), 0
	for i, k := range keys {
		data, _, err := r.find(k.Modified, false)
		if err != nil {
			return err
		}
		records[i] = data
		size += 1 + protowire.SizeBytes(len(data))
	}
	if err := r.options.Budget.Spend(2 * size); err != nil {
		return err
	}
	encoded := (*r.options.Buffer(size + restBytes))[:0]
	for _, data := range records {
		encoded = protowire.AppendBytes(protowire.AppendTag(encoded, fieldKvs, protowire.BytesType), data)
	}
	encoded = appendInt(appendInt(encoded, fieldMore, int64(bit(response.More))), fieldCount, response.Count)
	response.More, response.Count = false, 0
	response.ProtoReflect().SetUnknown(encoded)
	return nil
}

// read returns what f reads from the newest view, and calls f again after errStale. lowest is the lowest revision that f
// reads; 0 or less is the current one.
func read[T any](s *Store, lowest int64, options ReadOptions, f func(r *reading) (T, error)) (T, error) {
	for {
		v := s.view.Load()
		r := reading{view: v, store: s, lowest: lowest, options: options}
		if lowest <= 0 {
			r.lowest = v.revision
		}
		found, err := f(&r)
		r.close()
		if !errors.Is(err, errStale) {
			return found, err
		}
		if s.view.Load() == v {
			return found, ErrClosed
		}
	}
}

// readHistory is read for all revisions that are not compacted.
func readHistory[T any](s *Store, f func(r *reading) (T, error)) (T, error) {
	return read(s, 0, ReadOptions{}, func(r *reading) (T, error) {
		r.lowest = r.compact
		return f(r)
	})
}

// checkRevision returns why a revision cannot be read.
func (v *view) checkRevision(revision int64) error {
	switch {
	case revision > v.revision:
		return ErrFutureRevision
	case revision < v.compact:
		return ErrCompacted
	}
	return nil
}
