package grpcserver

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"testing"
)

// A large message is copied about twice while it arrives, and its announcement alone takes no memory.
func TestBufferFollowsWhatHasArrived(t *testing.T) {
	const size = 1_000_000
	message := make([]byte, prefixBytes+size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(message)
	binary.BigEndian.PutUint32(message[1:], size)
	for _, partBytes := range []int{1, prefixBytes, 1000, 16 << 10} {
		var body []byte
		allocated := 0
		for part := range slices.Chunk(message, partBytes) {
			before := cap(body)
			if body = appendPart(body, part); cap(body) != before {
				allocated += cap(body)
			}
			if cap(body) > max(2*len(body), 8) || cap(body) > len(message) {
				t.Fatalf("parts of %d bytes: a buffer of %d bytes for the first %d", partBytes, cap(body), len(body))
			}
		}
		if !bytes.Equal(body, message) {
			t.Errorf("parts of %d bytes: the message has changed", partBytes)
		}
		if allocated > 3*len(message) {
			t.Errorf("parts of %d bytes: %d bytes allocated for %d", partBytes, allocated, len(message))
		}
	}
}
