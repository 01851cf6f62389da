package main

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/e2e/internal/wire"
)

// operation is the request that clients repeat.
type operation struct {
	keys    int // each request gets one of this many keys; 0: requests stay unchanged
	counts  int // how much one request counts, for example the keys in a list; 0: 1
	stream  bool
	request func(client int) *wire.Request       // returns nil when nothing is left to do
	check   func(c *client, answer []byte) error // nil: any answer is right
}

// expect returns an error if an answer lacks something.
func expect(found bool, what string) error {
	if !found {
		return errors.New("an answer lacks " + what)
	}
	return nil
}

// always returns the same request each time.
func always(method string, m proto.Message) func(int) *wire.Request {
	r := wire.NewRequest(method, m, keyAt(0))
	return func(int) *wire.Request { return r }
}

// keyAt returns a key of 16 bytes.
func keyAt(i int) []byte { return binary.BigEndian.AppendUint64([]byte("bench/k/"), uint64(i)) }

const valueBytes = 256

// value is what most puts write.
var value = randomBytes(valueBytes)

// randomBytes returns the same random bytes in each run.
func randomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // never fails
	return b
}

func putOf(keys int) operation {
	return operation{keys: keys, request: always(pb.KV_Put_FullMethodName, &pb.PutRequest{Key: keyAt(0), Value: value}), check: rises}
}

func rangeOf(keys int, serializable bool) operation {
	return operation{
		keys: keys, request: always(pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: keyAt(0), Serializable: serializable}),
		check: func(c *client, answer []byte) error {
			hasKey := bytes.Contains(answer, c.key) && hasCount(answer, 1)
			return expect(hasKey && len(answer) >= len(c.key)+valueBytes, "the key with its value")
		},
	}
}

// listOf reads n consecutive keys.
func listOf(keys, n int) operation {
	var lists []*wire.Request
	for first := 0; first+n <= keys; first += n {
		lists = append(lists, wire.NewRequest(pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: keyAt(first), RangeEnd: keyAt(first + n)}, nil))
	}
	return operation{
		counts: n, request: func(int) *wire.Request { return lists[rand.IntN(len(lists))] },
		check: func(_ *client, answer []byte) error {
			return expect(hasCount(answer, n) && len(answer) >= n*valueBytes, "keys of its list")
		},
	}
}

// countOf requests the number of keys.
func countOf(keys int) operation {
	return operation{
		request: always(pb.KV_Range_FullMethodName, &pb.RangeRequest{Key: keyAt(0)[:8], RangeEnd: []byte("bench/k0"), CountOnly: true}),
		check:   func(_ *client, answer []byte) error { return expect(hasCount(answer, keys), "the count of all keys") },
	}
}

// compareAndPutOf puts a key if it exists, which is always true.
func compareAndPutOf(keys int) operation {
	const succeededField = 2
	txn := &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: keyAt(0), Target: pb.Compare_VERSION, Result: pb.Compare_GREATER, TargetUnion: &pb.Compare_Version{Version: 0}}},
		Success: []*pb.RequestOp{putOp(keyAt(0), value, 0)},
	}
	return operation{keys: keys, request: always(pb.KV_Txn_FullMethodName, txn), check: func(c *client, answer []byte) error {
		succeeded := find(answer, succeededField) != nil // protobuf omits the field if it is false
		return errors.Join(expect(succeeded, "the success of its comparison"), rises(c, answer))
	}}
}

func putOp(key, value []byte, lease int64) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value, Lease: lease}}}
}

// hasCount reports whether a range response has this count.
func hasCount(answer []byte, n int) bool { return endsWith(answer, 4, n) }

// endsWith reports whether a response ends with this field and number.
func endsWith(answer []byte, field protowire.Number, n int) bool {
	return bytes.HasSuffix(answer, protowire.AppendVarint(protowire.AppendTag(nil, field, protowire.VarintType), uint64(n)))
}

// rises checks that the revisions of a client's writes increase.
func rises(c *client, answer []byte) error {
	const headerField, revisionField = 1, 3
	header, _ := protowire.ConsumeBytes(find(answer, headerField))
	revision, _ := protowire.ConsumeVarint(find(header, revisionField))
	if int64(revision) <= c.revision {
		return fmt.Errorf("a write has revision %d, the one before it %d", revision, c.revision)
	}
	c.revision = int64(revision)
	return nil
}

// find returns the bytes after a field's tag, or nil if the message lacks the field.
func find(message []byte, field protowire.Number) []byte {
	for number, rest := range fields(message) {
		if number == field {
			return rest
		}
	}
	return nil
}

// fields yields the number of each field of a message, and the bytes after its tag. It costs much less than decoding.
func fields(message []byte) iter.Seq2[protowire.Number, []byte] {
	return func(yield func(protowire.Number, []byte) bool) {
		for {
			number, _, size := protowire.ConsumeField(message)
			if size < 0 || !yield(number, message[protowire.SizeTag(number):size]) {
				return
			}
			message = message[size:]
		}
	}
}
