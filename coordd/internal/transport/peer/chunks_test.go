package peer

import (
	"bytes"
	"crypto/sha256"
	"io"
	"math/rand/v2"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/proto/coordpb"
)

// TestEveryByteReceivedWrong changes each byte of a sent store, or cuts the store off there.
func TestEveryByteReceivedWrong(t *testing.T) {
	sent := make([]byte, 3000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(sent) // never fails
	sum := sha256.Sum256(sent)
	for at := range sent {
		got, want := bytes.Clone(sent), codes.DataLoss
		got[at] ^= byte(1 + at%255)
		if at%2 == 0 {
			got = sent[:at]
		}
		if at == 0 {
			want = codes.InvalidArgument
		}
		store := incoming(func() (chunk, error) { return &coordpb.StoreChunk{Data: got, Sha256: sum[:]}, nil })
		if _, err := store.WriteTo(io.Discard); status.Code(err) != want {
			t.Fatalf("damage at offset %d: %v, want %v", at, err, want)
		}
	}
}

// Transfer sends any content to a member, in place of the store.
func (t *Transport) Transfer(to uint64, m *raftpb.Message, content io.WriterTo) error {
	_, err := t.peer(to).transfer(&coordpb.SnapshotChunk{Message: encode(m)[0]}, content)
	return err
}
