package peer

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"

	"github.com/coordd/coordd/coordd/snap"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// Held returns what a store holds durably.
func Held(store *kvcore.Store) (*coordpb.StorePositionResponse, error) {
	snapshot, err := store.Snapshot()
	if err != nil {
		return nil, err
	}
	defer snapshot.Close()
	held := snapshot.Held()
	return &coordpb.StorePositionResponse{Revision: held.Revision, Digest: held.Digest}, nil
}

// FetchStore gets the whole store of the member from, which must end at the entry atLeast or later. It saves the store
// durably in dir, like a received snapshot, and returns its position. After an error, dir has no part of the store. It
// fails with [ErrRemoved] if the other member reports that this one was removed.
func FetchStore(ctx context.Context, self Self, from *coordpb.Member, atLeast uint64, dir *snap.Dir) (snap.Position, error) {
	conn, err := self.dial(from.Id, from.PeerUrls)
	var got *raftpb.SnapshotMetadata
	if err == nil {
		defer conn.Close()
		got, err = receiveStore(ctx, coordpb.NewPeerClient(conn), &coordpb.StoreRequest{AtLeast: atLeast}, &self, dir)
	}
	if isRemoved(err) {
		err = ErrRemoved
	} else if err != nil {
		err = fmt.Errorf("peer: get the store of member %s: %w", from.Name, err)
	}
	return snap.PositionOf(got), err
}

// Store opens the store of the member to, which ends at the entry atLeast or later. WriteTo fails if the data do not
// match their checksum. Errors are those of Member.
func (t *Transport) Store(ctx context.Context, to, atLeast uint64) (Snapshot, error) {
	ctx, cancel := context.WithCancel(ctx)
	stream, err := t.Member(to).Store(ctx, &coordpb.StoreRequest{AtLeast: atLeast})
	var first *coordpb.StoreChunk
	if err == nil {
		first, err = stream.Recv()
	}
	if err != nil {
		cancel()
		return Snapshot{}, err
	}
	return Snapshot{
		Index: first.GetIndex(), Term: first.GetTerm(), Bytes: first.GetTotal(), Close: cancel,
		WriteTo: func(w io.Writer) (written int64, err error) {
			sum := sha256.New()
			sent, err := receiveChunks(stream.Recv, io.MultiWriter(w, sum), func(received int64) { written = received })
			if err == nil && !bytes.Equal(sent, sum.Sum(nil)) {
				err = snap.ErrChecksum
			}
			return written, err
		},
	}, nil
}

// receiveStore asks a server for its store and saves the answer durably in dir.
func receiveStore(
	ctx context.Context, server coordpb.PeerClient, r *coordpb.StoreRequest, self *Self, dir *snap.Dir,
) (got *raftpb.SnapshotMetadata, err error) {
	ctx, progress, end := untilStuck(ctx, self.StuckAfter)
	defer end(&err)
	stream, err := server.Store(ctx, r)
	if err != nil {
		return nil, err
	}
	first, err := stream.Recv()
	if err != nil {
		return nil, err
	}
	got = &raftpb.SnapshotMetadata{Index: &first.Index, Term: &first.Term, ConfState: new(raftpb.ConfState)}
	if err := proto.Unmarshal(first.GetConfState(), got.ConfState); err != nil {
		return nil, fmt.Errorf("configuration: %w", err)
	}
	if first.Index < r.GetAtLeast() {
		return nil, fmt.Errorf("it ends at entry %d, but entry %d is needed", first.Index, r.GetAtLeast())
	}
	receiver, err := dir.Receive()
	if err != nil {
		return nil, err
	}
	defer receiver.Abort() // no effect after Commit; the next start deletes a leftover file
	shown := logProgress(self.Logger, first.GetTotal())
	sum, err := receiveChunks(stream.Recv, receiver, func(received int64) { progress(); shown(received) })
	if err != nil {
		return nil, err
	}
	self.Logger.Info("received a store", "index", first.Index, "bytes", receiver.Size(), "delta", first.Delta)
	return got, receiver.Commit(snap.PositionOf(got), kindOf(first.Delta), sum)
}

// Store sends this member's store to a member whose store is damaged, or to an observer. It sends one store at a time
// to each of them.
func (s *Server) Store(r *coordpb.StoreRequest, stream grpc.ServerStreamingServer[coordpb.StoreChunk]) error {
	to, err := s.authenticate(stream.Context())
	if err != nil {
		return err
	}
	if _, busy := s.sending.LoadOrStore(to, true); busy {
		return status.Errorf(codes.ResourceExhausted, "peer: already sending the store to member %x", to)
	}
	defer s.sending.Delete(to)
	snapshot, err := s.config.OpenSnapshot()
	if err != nil {
		return asStatus(err)
	}
	defer snapshot.Close()
	if snapshot.Index < r.GetAtLeast() {
		return status.Errorf(codes.FailedPrecondition, "peer: the store of this member ends at entry %d, but entry %d is needed", snapshot.Index, r.GetAtLeast())
	}
	write, delta := snapshot.WriteTo, false
	if held := r.GetHeld(); held != nil {
		write = snapshot.WriteRecords
		if d := snapshot.Delta(kvcore.Held{Revision: held.GetRevision(), Digest: held.GetDigest()}); d != nil {
			write, delta = d.WriteTo, true
		}
	}
	conf, err := proto.Marshal(snapshot.ConfState)
	if err != nil {
		return err
	}
	if err := stream.Send(&coordpb.StoreChunk{Index: snapshot.Index, Term: snapshot.Term, Total: snapshot.Bytes, Delta: delta, ConfState: conf}); err != nil {
		return err
	}
	sent, err := sendChunks(write, func(data, sum []byte) error {
		return stream.Send(&coordpb.StoreChunk{Data: data, Sha256: sum})
	})
	if err != nil {
		return asStatus(err)
	}
	s.config.Logger.Info("sent the store", "peer", hex(to), "index", snapshot.Index, "bytes", sent, "delta", delta)
	return nil
}
