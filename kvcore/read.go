package kvcore

import (
	"bytes"
	"errors"
	"fmt"
	"iter"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/kvcore/internal/index"
)

// errStale means that the backend may lack data of the view: read again with a new one.
var errStale = errors.New("kvcore: view is stale")

// readTxn reads records as of a view. It keeps its first error. After that, what its methods return means nothing.
//
// It opens a backend reader when it first needs one, and keeps it until close. That reader may be newer than the view.
// It then holds every record that the view's tail lacks, unless there was a compaction in between.
type readTxn struct {
	*view
	index   index.Reader // that of the view, or the writer's tree
	store   *Store       // nil for the writer, which no compaction can overtake
	options ReadOptions
	mayWait func() // called before the backend is read; nil: not needed
	borrows bool   // load copies no values: they are valid only until close

	reader *backend.Reader
	stale  error // errStale if reader may lack data of the view
	err    error
}

// read returns what f reads from the newest view. It calls f again after errStale.
func read[T any](s *Store, options ReadOptions, f func(r *readTxn) T) (none T, _ error) {
	for {
		r := s.readTxnOf(s.view.Load(), options)
		found := f(&r)
		switch err := r.close(); {
		case err == nil:
			return found, nil
		case !errors.Is(err, errStale):
			return none, err
		}
	}
}

// readTxnOf returns a readTxn for a published view.
func (s *Store) readTxnOf(v *view, options ReadOptions) readTxn {
	return readTxn{view: v, index: v.index.Reader, store: s, options: options}
}

// newReadTxn returns a readTxn for the writer, who must close it before the next change.
func (s *Store) newReadTxn() *readTxn { return &readTxn{view: &s.current, index: s.tree.Reader()} }

// ok keeps err if it is the first error, and reports whether there is still none.
func (r *readTxn) ok(err error) bool {
	if r.err == nil {
		r.err = err
	}
	return r.err == nil
}

// close releases the backend and returns the first error. It returns errStale only if there is a newer view.
func (r *readTxn) close() error {
	if r.reader != nil {
		r.reader.Release()
	}
	if errors.Is(r.err, errStale) && r.store != nil && r.store.view.Load() == r.view {
		return ErrClosed
	}
	return r.err
}

// open opens the backend reader, and reports whether there is one.
func (r *readTxn) open() bool {
	if r.reader == nil && r.err == nil {
		if r.mayWait != nil {
			r.mayWait()
		}
		if r.reader = r.backend.Reader(); r.reader == nil {
			r.err = errStale
		} else if r.store != nil && r.store.view.Load().compact != r.compact {
			r.stale = errStale
		}
	}
	return r.err == nil
}

// stored yields the backend's records of the main revisions [from, to). It fails if the reader is stale, because it
// could not tell what is missing.
func (r *readTxn) stored(from, to int64) iter.Seq2[[]byte, []byte] {
	if !r.open() || !r.ok(r.stale) {
		return func(func(k, v []byte) bool) {}
	}
	return r.reader.Ascend(backend.Key, revisionKey(from), revisionKey(to))
}

// find returns the record at rev, and its entry if it is in the tail. Without an entry, the
// bytes are valid only until close.
func (r *readTxn) find(rev index.Revision, tombstone bool) (data []byte, e *entry) {
	if e := r.tail.find(rev); e != nil {
		return e.data, e
	}
	if !r.open() {
		return nil, nil
	}
	// Records never change, so one that a stale reader has is right.
	var key [tombstoneBytes]byte
	data = r.reader.Get(backend.Key, appendRevision(key[:0], rev, tombstone))
	switch {
	case data != nil:
	case r.stale != nil:
		r.err = r.stale
	default:
		r.err = fmt.Errorf("kvcore: no record at revision %d.%d", rev.Main, rev.Sub)
	}
	return data, nil
}

// decode fills kv from the record at rev. Key and value alias data.
func (r *readTxn) decode(kv *mvccpb.KeyValue, rev index.Revision, data []byte) {
	if err := decodeKeyValue(kv, data); err != nil {
		r.ok(fmt.Errorf("revision %d.%d: %w", rev.Main, rev.Sub, err))
	}
}

// load decodes the record at rev into kv. The bytes in kv stay valid after close, unless r borrows them.
func (r *readTxn) load(kv *mvccpb.KeyValue, rev index.Revision, keysOnly bool) {
	data, e := r.find(rev, false)
	if !keysOnly && len(data) >= valuePiece && !r.spendOnValues(len(data)) { // before the copy
		return
	}
	if e == nil && !keysOnly && !r.borrows {
		data = bytes.Clone(data)
	}
	r.decode(kv, rev, data)
	if keysOnly {
		kv.Value = nil
		if e == nil {
			kv.Key = bytes.Clone(kv.Key)
		}
	}
}

// get returns the record of a key as of a revision, or nil if the key did not exist.
func (r *readTxn) get(key []byte, at int64) (kv *mvccpb.KeyValue) {
	if k, ok := r.index.Get(key, at); ok {
		kv = new(mvccpb.KeyValue)
		r.load(kv, k.Modified, false)
	}
	return kv
}

// spend reports whether the budget allows more bytes.
func (r *readTxn) spend(bytes int) bool { return r.err == nil && r.ok(r.options.Budget.Spend(bytes)) }

// spendOnValues is spend for copies of values.
func (r *readTxn) spendOnValues(bytes int) bool {
	return r.err == nil && r.ok(r.options.Budget.spend(bytes, valuePiece))
}

// loadAll loads the record of each key.
func (r *readTxn) loadAll(keys []index.Key, keysOnly bool) []*mvccpb.KeyValue {
	if !r.spend(len(keys) * recordBytes) {
		return nil
	}
	kvs := make([]mvccpb.KeyValue, len(keys))
	loaded := make([]*mvccpb.KeyValue, len(keys))
	for i, k := range keys {
		loaded[i] = &kvs[i]
		r.load(loaded[i], k.Modified, keysOnly)
		if !r.spendOnValues(2 * (len(kvs[i].Key) + len(kvs[i].Value))) {
			return nil
		}
	}
	return loaded
}

// encodeAll adds the stored records of the keys to the response without decoding them,
// because the stored format is also the wire format. They become unknown fields of the
// response, and so do the fields that follow them on the wire.
func (r *readTxn) encodeAll(keys []index.Key, response *pb.RangeResponse) {
	if !r.spend(len(keys) * recordPointerBytes) {
		return
	}
	records, size := make([][]byte, len(keys)), 0
	for i, k := range keys {
		records[i], _ = r.find(k.Modified, false)
		size += 1 + protowire.SizeBytes(len(records[i]))
	}
	if !r.spend(2 * size) {
		return
	}
	encoded := (*r.options.Buffer(size + restBytes))[:0]
	for _, data := range records {
		encoded = protowire.AppendBytes(protowire.AppendTag(encoded, fieldKvs, protowire.BytesType), data)
	}
	encoded = appendInt(appendInt(encoded, fieldMore, int64(bit(response.More))), fieldCount, response.Count)
	response.More, response.Count = false, 0
	response.ProtoReflect().SetUnknown(encoded)
}

// readable reports whether a revision can be read. If not, that is an error.
func (r *readTxn) readable(revision int64) bool {
	switch {
	case revision > r.revision:
		return r.ok(ErrFutureRevision)
	case revision < r.compact:
		return r.ok(ErrCompacted)
	}
	return r.err == nil
}
