package play

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/proto/coordpb"
)

// connections returns the bytes of both kinds of connections. Each one has messages of the terms 1, 2 and 3.
func connections(t testing.TB) map[string][]byte {
	encode := func(m proto.Message) []byte {
		data, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	sized := func(data []byte) []byte {
		return append(binary.BigEndian.AppendUint32(nil, uint32(len(data))), data...)
	}
	vote := func(term uint64) []byte { return encode(&raftpb.Message{Type: raftpb.MsgVote.Enum(), Term: &term}) }
	batch := func(messages ...[]byte) []byte {
		return append([]byte{0}, sized(encode(&coordpb.MessageBatch{Messages: messages}))...)
	}
	var block bytes.Buffer
	headers := hpack.NewEncoder(&block)
	calls := bytes.NewBufferString(http2.ClientPreface)
	frames := http2.NewFramer(calls, nil)
	call := func(stream uint32, method string) error {
		block.Reset()
		return errors.Join(headers.WriteField(hpack.HeaderField{Name: ":path", Value: method}),
			frames.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: block.Bytes(), EndHeaders: true}))
	}
	first := batch(vote(1), vote(2))
	if err := errors.Join(
		frames.WriteSettings(),
		call(1, coordpb.Peer_Messages_FullMethodName), frames.WriteData(1, false, first[:7]),
		call(3, coordpb.Peer_State_FullMethodName), frames.WriteData(3, true, batch(vote(9))), // looks like a message
		frames.WriteData(1, false, append(first[7:], 0, 0)), // the stream breaks in a batch
		call(5, coordpb.Peer_Messages_FullMethodName), frames.WriteData(5, false, batch(vote(3))),
	); err != nil {
		t.Fatal(err)
	}
	return map[string][]byte{
		"gRPC":   calls.Bytes(),
		"direct": slices.Concat([]byte("GET / HTTP/1.1\r\nHost: member\r\n\r\n"), sized(vote(1)), sized(vote(2)), sized(vote(3))),
	}
}

// tapped returns the terms of the messages that a tap finds if it gets data in pieces of this size.
func tapped(data []byte, size int) (terms []uint64) {
	var pieces []io.Reader
	for piece := range slices.Chunk(data, size) {
		pieces = append(pieces, bytes.NewReader(piece))
	}
	tap(io.MultiReader(pieces...), func(m *raftpb.Message) { terms = append(terms, m.GetTerm()) })
	return terms
}

func TestTap(t *testing.T) {
	for kind, data := range connections(t) {
		for size := 1; size <= len(data); size++ {
			if got := tapped(data, size); !slices.Equal(got, []uint64{1, 2, 3}) {
				t.Fatalf("%s in pieces of %d bytes: the messages have the terms %v, want 1, 2, 3", kind, size, got)
			}
		}
	}
}

// FuzzTap checks that no bytes crash a tap, and that it does not matter in which pieces they arrive.
func FuzzTap(f *testing.F) {
	for _, data := range connections(f) {
		f.Add(data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if whole, single := tapped(data, len(data)+1), tapped(data, 1); !slices.Equal(whole, single) {
			t.Errorf("the messages have the terms %v, but byte by byte %v", whole, single)
		}
	})
}
