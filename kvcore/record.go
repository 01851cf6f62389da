package kvcore

import (
	"encoding/binary"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/kvcore/index"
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

// sizeKeyValue returns how many bytes appendKeyValue appends.
func sizeKeyValue(kv *mvccpb.KeyValue) int {
	size := 0
	for _, b := range [...][]byte{kv.Key, kv.Value} {
		if len(b) > 0 {
			size += 1 + protowire.SizeBytes(len(b))
		}
	}
	for _, v := range [...]int64{kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease} {
		if v != 0 {
			size += 1 + protowire.SizeVarint(uint64(v))
		}
	}
	return size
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
		if n < 0 {
			return badRecord(data, n)
		}
		b = b[n:]
		switch {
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
			return badRecord(data, n)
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

func badRecord(data []byte, n int) error {
	return fmt.Errorf("kvcore: decode record of %d bytes: %w", len(data), protowire.ParseError(n))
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

// marshal encodes a message with the same bytes on every member.
func marshal(m proto.Message) []byte {
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		panic(fmt.Sprintf("kvcore: encode %v: %v", m, err))
	}
	return data
}
