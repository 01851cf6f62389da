package kvcore

import (
	"bytes"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

// FuzzDecodeKeyValue compares decodeKeyValue with protobuf's decoder, and appendKeyValue
// with its canonical encoding.
func FuzzDecodeKeyValue(f *testing.F) {
	f.Add(appendKeyValue(nil, &mvccpb.KeyValue{Key: []byte("k"), Value: []byte("v"), CreateRevision: 2, ModRevision: 3, Version: 4, Lease: -5}))
	f.Add(appendKeyValue(nil, &mvccpb.KeyValue{Key: []byte("k")}))
	f.Fuzz(func(t *testing.T, data []byte) {
		var got, want mvccpb.KeyValue
		err, wantErr := decodeKeyValue(&got, data), proto.Unmarshal(data, &want)
		if err != nil {
			if wantErr == nil {
				t.Errorf("decodeKeyValue refused %x: %v", data, err)
			}
			return
		}
		encoded := new(arena).encode(&got)
		if wantErr != nil {
			return // protobuf checks wire types more strictly
		}
		want.ProtoReflect().SetUnknown(nil)
		canonical, err := proto.MarshalOptions{Deterministic: true}.Marshal(&want)
		if err != nil || !bytes.Equal(encoded, canonical) {
			t.Errorf("decodeKeyValue(%x) = %v, protobuf decodes %v", data, &got, &want)
		}
	})
}

func FuzzParseRevision(f *testing.F) {
	f.Add(revisionKey(7))
	f.Add(append(revisionKey(7), 't'))
	f.Fuzz(func(t *testing.T, data []byte) {
		rev, tombstone, err := ParseRevision(data)
		if err == nil && !bytes.Equal(appendRevision(nil, rev, tombstone), data) {
			t.Errorf("ParseRevision accepted %x as %v, %t, which has another encoding", data, rev, tombstone)
		}
	})
}
