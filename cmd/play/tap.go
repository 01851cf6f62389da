package play

import (
	"bytes"
	"encoding/binary"
	"errors"

	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/proto/coordpb"
)

// tap finds the Raft messages in the bytes that one connection brings to a member. A member sends the first ones on a gRPC
// stream. The later ones have a connection of their own, which begins with an HTTP request: see direct.go in coordd/peer.
type tap struct {
	note func(*raftpb.Message)

	// next reads the next part of the connection and returns what follows it. It is nil after an error.
	next   func(data []byte) (rest []byte, err error)
	unread []byte

	// Only for gRPC.
	headers *hpack.Decoder
	stream  uint32 // the ID of the stream with messages
	batches []byte // unread data of that stream
}

// errIncomplete: the next bytes of the connection must arrive first.
var errIncomplete = errors.New("incomplete")

// mostUnread is more than a message of a member has.
const mostUnread = 64 << 20

func newTap(note func(*raftpb.Message)) *tap {
	t := &tap{note: note}
	t.next = t.greeting
	return t
}

// read takes the next bytes of the connection. After bytes that no member sends, it ignores the rest.
func (t *tap) read(data []byte) {
	t.unread = append(t.unread, data...)
	for t.next != nil {
		rest, err := t.next(t.unread)
		switch {
		case err == nil:
			t.unread = rest
		case errors.Is(err, errIncomplete) && len(t.unread)+len(t.batches) <= mostUnread:
			return
		default:
			t.next = nil
		}
	}
	t.unread, t.batches = nil, nil
}

// greeting reads an HTTP request or the preface of HTTP/2.
func (t *tap) greeting(data []byte) (rest []byte, err error) {
	if rest, ok := bytes.CutPrefix(data, []byte(http2.ClientPreface)); ok {
		const tableBytes = 4096 // the default of HTTP/2
		t.next, t.headers = t.frame, hpack.NewDecoder(tableBytes, nil)
		return rest, nil
	}
	_, rest, ok := bytes.Cut(data, []byte("\r\n\r\n"))
	if !ok || bytes.HasPrefix([]byte(http2.ClientPreface), data) {
		return nil, errIncomplete
	}
	t.next = t.message
	return rest, nil
}

// message reads a message after its length.
func (t *tap) message(data []byte) (rest []byte, err error) {
	encoded, rest, err := cutSized(data, 0)
	if err != nil {
		return nil, err
	}
	return rest, t.decode(encoded)
}

// frame reads a frame of HTTP/2 as grpc-go writes it: without padding and priorities.
func (t *tap) frame(data []byte) (rest []byte, err error) {
	const headBytes = 9
	head, err := http2.ReadFrameHeader(bytes.NewReader(data))
	if err != nil || len(data) < headBytes+int(head.Length) {
		return nil, errIncomplete
	}
	payload, rest := data[headBytes:][:head.Length], data[headBytes+head.Length:]
	switch {
	case head.Type == http2.FrameHeaders, head.Type == http2.FrameContinuation:
		t.headers.SetEmitFunc(func(field hpack.HeaderField) {
			if field.Name == ":path" && field.Value == coordpb.Peer_Messages_FullMethodName {
				t.stream, t.batches = head.StreamID, nil
			}
		})
		_, err = t.headers.Write(payload)
	case head.Type == http2.FrameData && head.StreamID == t.stream:
		t.batches = append(t.batches, payload...)
		err = t.readBatches()
	}
	return rest, err
}

// readBatches reads the complete gRPC messages of the stream.
func (t *tap) readBatches() error {
	const flagBytes = 1
	for {
		encoded, rest, err := cutSized(t.batches, flagBytes)
		if err != nil {
			return nil // a later frame has the rest
		}
		t.batches = rest
		var batch coordpb.MessageBatch
		err = proto.Unmarshal(encoded, &batch)
		for _, m := range batch.GetMessages() {
			err = errors.Join(err, t.decode(m))
		}
		if err != nil {
			return err
		}
	}
}

func (t *tap) decode(encoded []byte) error {
	m := new(raftpb.Message)
	if err := proto.Unmarshal(encoded, m); err != nil {
		return err
	}
	t.note(m)
	return nil
}

// cutSized skips some bytes, reads a length of four bytes, and returns so many bytes and the rest.
func cutSized(data []byte, skip int) (part, rest []byte, err error) {
	if len(data) < skip+4 {
		return nil, nil, errIncomplete
	}
	size, rest := binary.BigEndian.Uint32(data[skip:]), data[skip+4:]
	if uint64(len(rest)) < uint64(size) {
		return nil, nil, errIncomplete
	}
	return rest[:size], rest[size:], nil
}
