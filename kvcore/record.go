package kvcore

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"sort"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/kvcore/internal/index"
)

// A record is one change of one key in the stored encoding: a whole mvccpb.KeyValue, or
// for a tombstone one with only the key. Its bytes never change.
//
// The backend stores it under its revision, in etcd's layout:
//
//	 8 bytes       1    8 bytes       1
//	+-------------+---+-------------+---+
//	| main rev BE | _ | sub rev  BE | t |   the last byte only for tombstones
//	+-------------+---+-------------+---+
const (
	revisionBytes  = 17
	tombstoneBytes = 18
)

// Field numbers of mvccpb.KeyValue.
const (
	fieldKey            protowire.Number = 1
	fieldCreateRevision protowire.Number = 2
	fieldModRevision    protowire.Number = 3
	fieldVersion        protowire.Number = 4
	fieldValue          protowire.Number = 5
	fieldLease          protowire.Number = 6
)

// Field numbers of RangeResponse, and the maximum size of the encoded More and Count.
const (
	fieldKvs   protowire.Number = 2
	fieldMore  protowire.Number = 3
	fieldCount protowire.Number = 4
	restBytes                   = 13
)

func appendRevision(dst []byte, rev index.Revision, tombstone bool) []byte {
	dst = binary.BigEndian.AppendUint64(dst, uint64(rev.Main))
	dst = append(dst, '_')
	dst = binary.BigEndian.AppendUint64(dst, uint64(rev.Sub))
	if tombstone {
		dst = append(dst, 't')
	}
	return dst
}

// lastRevision returns the highest main revision in bucket key, 0 if it is empty.
func lastRevision(r *backend.Reader) int64 { return lastRevisionBefore(r, nil) }

// lastRevisionBefore is lastRevision for the part of the bucket before the key end.
func lastRevisionBefore(r *backend.Reader, end []byte) int64 {
	return int64(sort.Search(math.MaxInt64, func(rev int) bool {
		for range r.Ascend(backend.Key, revisionKey(int64(rev)+1), end) {
			return false
		}
		return true
	}))
}

// revisionKey returns the backend key where the records of a main revision begin.
func revisionKey(rev int64) []byte { return appendRevision(nil, index.Revision{Main: rev}, false) }

// ParseRevision parses a key of bucket key.
func ParseRevision(b []byte) (rev index.Revision, tombstone bool, err error) {
	tombstone = len(b) == tombstoneBytes && b[revisionBytes] == 't'
	if len(b) != revisionBytes && !tombstone || b[8] != '_' {
		return rev, false, fmt.Errorf("kvcore: %x is not a revision", b)
	}
	rev.Main = int64(binary.BigEndian.Uint64(b))
	rev.Sub = int64(binary.BigEndian.Uint64(b[9:]))
	if rev.Main < 0 || rev.Sub < 0 {
		return rev, false, fmt.Errorf("kvcore: revision %x is negative", b)
	}
	return rev, tombstone, nil
}

// appendKeyValue appends kv as etcd encodes it: fields in ascending order, no zero fields.
func appendKeyValue(dst []byte, kv *mvccpb.KeyValue) []byte {
	dst = appendBytes(dst, fieldKey, kv.Key)
	dst = appendInt(dst, fieldCreateRevision, kv.CreateRevision)
	dst = appendInt(dst, fieldModRevision, kv.ModRevision)
	dst = appendInt(dst, fieldVersion, kv.Version)
	dst = appendBytes(dst, fieldValue, kv.Value)
	return appendInt(dst, fieldLease, kv.Lease)
}

func appendBytes(dst []byte, field protowire.Number, v []byte) []byte {
	if len(v) == 0 {
		return dst
	}
	return protowire.AppendBytes(protowire.AppendTag(dst, field, protowire.BytesType), v)
}

func appendInt(dst []byte, field protowire.Number, v int64) []byte {
	if v == 0 {
		return dst
	}
	return protowire.AppendVarint(protowire.AppendTag(dst, field, protowire.VarintType), uint64(v))
}

// decodeKeyValue fills kv from a record. Key and value alias data.
func decodeKeyValue(kv *mvccpb.KeyValue, data []byte) error {
	for b := data; len(b) > 0; {
		field, kind, n := protowire.ConsumeTag(b)
		switch b = b[max(n, 0):]; {
		case n < 0:
		case kind == protowire.BytesType && field == fieldKey:
			kv.Key, n = protowire.ConsumeBytes(b)
		case kind == protowire.BytesType && field == fieldValue:
			kv.Value, n = protowire.ConsumeBytes(b)
		case kind == protowire.VarintType && field == fieldCreateRevision:
			kv.CreateRevision, n = consumeInt(b)
		case kind == protowire.VarintType && field == fieldModRevision:
			kv.ModRevision, n = consumeInt(b)
		case kind == protowire.VarintType && field == fieldVersion:
			kv.Version, n = consumeInt(b)
		case kind == protowire.VarintType && field == fieldLease:
			kv.Lease, n = consumeInt(b)
		default:
			n = protowire.ConsumeFieldValue(field, kind, b)
		}
		if n < 0 {
			return fmt.Errorf("kvcore: decode record of %d bytes: %w", len(data), protowire.ParseError(n))
		}
		b = b[n:]
	}
	kv.Key, kv.Value = slices.Clip(kv.Key), slices.Clip(kv.Value)
	return nil
}

func consumeInt(b []byte) (int64, int) {
	v, n := protowire.ConsumeVarint(b)
	return int64(v), n
}

// storedRecord is a record of the backend. Its bytes are valid until the reader is released.
type storedRecord struct {
	rev       index.Revision
	tombstone bool
	kv        mvccpb.KeyValue
}

// parse decodes a key and a value of bucket key, which another program may have written. A record without a
// key is damage, and would crash every member that applies a change of it.
func (r *storedRecord) parse(k, v []byte) (err error) {
	if r.rev, r.tombstone, err = ParseRevision(k); err != nil {
		return err
	}
	if len(v) == 0 && !r.tombstone {
		r.kv.Version = 1 // written by a restore with BumpRevision; hashes must include it
		return nil
	}
	if err = decodeKeyValue(&r.kv, v); err == nil && len(r.kv.Key) == 0 {
		err = fmt.Errorf("%w: a record without a key", backend.ErrDamaged)
	}
	if err != nil {
		return fmt.Errorf("revision %v: %w", r.rev, err)
	}
	return nil
}

// words encodes numbers in 8 bytes each, big-endian.
func words[T ~int | ~int64 | ~uint64](numbers ...T) (data []byte) {
	for _, n := range numbers {
		data = binary.BigEndian.AppendUint64(data, uint64(n))
	}
	return data
}

func encodeJSON[T any](value *T) []byte {
	data, err := json.Marshal(value)
	if err != nil {
		panic(fmt.Sprintf("kvcore: encode %v: %v", value, err))
	}
	return data
}
