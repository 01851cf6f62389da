package wire

import (
	"bytes"
	"encoding/binary"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
)

// Call is a request in progress. It can be sent again after it has ended.
type Call struct {
	Begun  time.Time // for the caller's own use, like Number
	Number int
	Stream bool // the response may have several messages

	Message []byte     // of the response, valid until the next call of Conn.Next; nil: none
	Ended   bool       // the response is complete
	Status  codes.Code // valid if Ended

	id       uint32
	received []byte // with gRPC's prefixes
	taken    int    // number of bytes of received that take has returned
}

// take sets Message to the next complete message.
func (c *Call) take() bool {
	const prefix = 5 // a compression flag and the length
	c.Message = nil
	rest := c.received[c.taken:]
	if len(rest) < prefix {
		return false
	}
	end := prefix + int(binary.BigEndian.Uint32(rest[1:]))
	if len(rest) < end {
		return false
	}
	c.Message = rest[prefix:end]
	c.taken += end
	return true
}

// receive appends received bytes. It invalidates earlier messages.
func (c *Call) receive(data []byte) {
	if c.taken > 0 {
		c.received = c.received[:copy(c.received, c.received[c.taken:])]
		c.taken = 0
	}
	c.received = append(c.received, data...)
}

// Request is an encoded request. Several connections may send it.
type Request struct {
	method string
	body   []byte // with gRPC's prefix
	keys   []int  // offsets of the key in body
}

// NewRequest encodes a message for a method such as "/etcdserverpb.KV/Put". Conn.Send replaces each occurrence
// of key in the message by another key of the same length.
func NewRequest(method string, m proto.Message, key []byte) *Request {
	encoded, err := proto.Marshal(m)
	if err != nil {
		panic(err) // the messages are those of the benchmarks
	}
	r := &Request{method: method, body: append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(encoded))), encoded...)}
	for at := 0; len(key) > 0; at += len(key) {
		i := bytes.Index(r.body[at:], key)
		if i < 0 {
			break
		}
		at += i
		r.keys = append(r.keys, at)
	}
	return r
}
