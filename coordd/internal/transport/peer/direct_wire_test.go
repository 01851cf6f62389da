package peer

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"net"
	"testing"

	"google.golang.org/grpc"

	"github.com/coordd/coordd/proto/coordpb"
)

// sentStream records the sizes of the batches that a stream gets.
type sentStream struct {
	grpc.ClientStreamingClient[coordpb.MessageBatch, coordpb.MessagesEnd]
	sizes []int
}

func (s *sentStream) Send(b *coordpb.MessageBatch) error {
	s.sizes = append(s.sizes, len(b.GetMessages()))
	return nil
}

// Messages use the connection after the stream has an empty batch, and arrive whole, up to the largest ones.
func TestDirectFollowsTheStream(t *testing.T) {
	stream := new(sentStream)
	w := directWriter{stream: stream, opened: make(chan net.Conn, 1)}
	batch := func(sizes ...int) *coordpb.MessageBatch {
		b := new(coordpb.MessageBatch)
		for _, n := range sizes {
			b.Messages = append(b.Messages, bytes.Repeat([]byte{byte(rand.Uint32())}, n))
		}
		return b
	}
	if err := w.Send(batch(1, 2, 3)); err != nil {
		t.Fatal(err)
	}
	near, far := net.Pipe()
	defer far.Close()
	w.opened <- near
	sent := []*coordpb.MessageBatch{batch(1), batch(0, 300, 70_000), batch(maxMessageBytes), batch(5)}
	go func() {
		defer near.Close()
		for _, b := range sent {
			if err := w.Send(b); err != nil {
				t.Error(err)
			}
		}
	}()
	r := directReader{r: bufio.NewReader(far)}
	for _, b := range sent {
		for _, want := range b.GetMessages() {
			got, err := r.Recv()
			if err != nil || len(got.GetMessages()) != 1 || !bytes.Equal(got.GetMessages()[0], want) {
				t.Fatalf("a message of %d bytes does not arrive: %v", len(want), err)
			}
		}
	}
	if _, err := r.Recv(); err == nil {
		t.Error("the end of the connection is no error")
	}
	if len(stream.sizes) != 2 || stream.sizes[0] != 3 || stream.sizes[1] != 0 {
		t.Errorf("the stream got batches of %v messages, want 3 and none", stream.sizes)
	}
}

// FuzzDirect receives any bytes: each message arrives as it was sent, and a length that nothing follows needs no memory.
func FuzzDirect(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte{0, 0, 0, 2, 'o', 'k', 0, 0, 0, 0, 0, 0})
	f.Add([]byte{3, 0xff, 0xff, 0xff, 'x'})
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 'x'})
	f.Fuzz(func(t *testing.T, sent []byte) {
		d := directReader{r: bufio.NewReader(bytes.NewReader(sent))}
		for rest := sent; ; {
			batch, err := d.Recv()
			if d.buffer.Cap() > 2*len(sent)+2*bytes.MinRead {
				t.Fatalf("%d received bytes need %d", len(sent), d.buffer.Cap())
			}
			whole := len(rest) >= lengthBytes && uint64(len(rest)-lengthBytes) >= uint64(binary.BigEndian.Uint32(rest))
			if err != nil {
				if whole && binary.BigEndian.Uint32(rest) <= maxMessageBytes {
					t.Fatalf("a whole message is refused: %v", err)
				}
				return
			}
			if !whole || len(batch.GetMessages()) != 1 {
				t.Fatalf("%d messages come from %x", len(batch.GetMessages()), rest)
			}
			end := lengthBytes + int(binary.BigEndian.Uint32(rest))
			if !bytes.Equal(batch.GetMessages()[0], rest[lengthBytes:end]) {
				t.Fatal("a message has changed")
			}
			rest = rest[end:]
		}
	})
}
