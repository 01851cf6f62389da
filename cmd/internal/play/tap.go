package play

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
	"net/http"

	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/proto/coordpb"
)

// tap calls note for the Raft messages that one connection brings to a member. A member sends the first ones on a gRPC
// stream. The later ones have a connection of their own, which begins with an HTTP request: see direct.go in coordd/internal/transport/peer.
// tap returns at the end of the connection, or after bytes that no member sends.
func tap(conn io.Reader, note func(*raftpb.Message)) {
	in := bufio.NewReader(conn)
	greeting, err := http.ReadRequest(in)
	if err != nil {
		return
	}
	decode := func(encoded []byte) {
		if m := new(raftpb.Message); proto.Unmarshal(encoded, m) == nil {
			note(m)
		}
	}
	if greeting.ProtoMajor == 2 {
		if _, err := in.Discard(len("SM\r\n\r\n")); err != nil { // the rest of the preface
			return
		}
		tapCalls(in, decode)
		return
	}
	for size := uint32(0); binary.Read(in, binary.BigEndian, &size) == nil; {
		var encoded bytes.Buffer
		if _, err := io.CopyN(&encoded, in, int64(size)); err == nil {
			decode(encoded.Bytes())
		}
	}
}

// tapCalls reads the frames of HTTP/2, and finds the messages in those of the stream Peer.Messages.
func tapCalls(in io.Reader, decode func([]byte)) {
	const (
		tableBytes = 4096 // the default of HTTP/2
		headBytes  = 5    // of a gRPC message: a flag and the length
	)
	frames := http2.NewFramer(nil, in)
	frames.ReadMetaHeaders = hpack.NewDecoder(tableBytes, nil)
	var stream uint32
	var unread []byte // of that stream
	for frame, err := frames.ReadFrame(); err == nil; frame, err = frames.ReadFrame() {
		if call, ok := frame.(*http2.MetaHeadersFrame); ok && call.PseudoValue("path") == coordpb.Peer_Messages_FullMethodName {
			stream, unread = call.StreamID, nil
		} else if data, ok := frame.(*http2.DataFrame); ok && data.StreamID == stream {
			unread = append(unread, data.Data()...)
		}
		for len(unread) >= headBytes {
			end := headBytes + int64(binary.BigEndian.Uint32(unread[1:]))
			var batch coordpb.MessageBatch
			if end > int64(len(unread)) {
				break // a later frame has the rest
			} else if proto.Unmarshal(unread[headBytes:end], &batch) != nil {
				return
			}
			unread = unread[end:]
			for _, encoded := range batch.GetMessages() {
				decode(encoded)
			}
		}
	}
}
