package peer

import (
	"context"
	"fmt"
	"io"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/proto/coordpb"
)

// FetchSnapshot gets the whole store of the member from, which must end at the entry atLeast or later. It saves the store
// durably in Snaps, like a received snapshot, and returns its position. After an error, Snaps has no part of the store. It
// fails with [ErrRemoved] if the other member reports that this one was removed.
func (s Self) FetchSnapshot(ctx context.Context, from *coordpb.Member, atLeast uint64) (wal.Position, error) {
	conn, err := s.dial(from.Id, from.PeerUrls)
	var got *raftpb.SnapshotMetadata
	if err == nil {
		defer conn.Close()
		got, err = s.saveSnapshot(ctx, coordpb.NewPeerClient(conn), &coordpb.StoreRequest{AtLeast: atLeast})
	}
	if err != nil {
		err = fmt.Errorf("peer: get the store of member %s: %w", from.Name, err)
	}
	return snap.PositionOf(got), err
}

// RequestSnapshot asks a server for its store. It returns the description and the data, which can be written until ctx ends.
// That fails if they do not match their checksum.
func RequestSnapshot(ctx context.Context, server coordpb.PeerClient, r *coordpb.StoreRequest) (*coordpb.StoreChunk, io.WriterTo, error) {
	stream, err := server.Store(ctx, r)
	if err != nil {
		return nil, nil, err
	}
	first, err := stream.Recv()
	return first, incoming(func() (chunk, error) { return stream.Recv() }), err
}

// saveSnapshot asks a server for its store and saves the answer durably in Snaps.
func (s *Self) saveSnapshot(ctx context.Context, from coordpb.PeerClient, r *coordpb.StoreRequest) (got *raftpb.SnapshotMetadata, err error) {
	ctx, progress, end := untilStuck(ctx, s.StuckAfter)
	defer end(&err)
	first, data, err := RequestSnapshot(ctx, from, r)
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
	return got, s.receive(data, first.Index, first.GetTotal(), progress, func(file *snap.Receiver) error {
		s.Logger.Info("received a snapshot", "index", first.Index, "bytes", file.Written(), "delta", first.Delta)
		return file.Commit(snap.PositionOf(got), kindOf(first.Delta))
	})
}

// Store sends this member's store to a member whose store is damaged, or to an observer. It sends one snapshot at a time
// to each of them.
func (s *Server) Store(r *coordpb.StoreRequest, stream grpc.ServerStreamingServer[coordpb.StoreChunk]) error {
	to, err := s.authenticate(stream.Context())
	if err != nil {
		return err
	}
	if _, busy := s.sending.LoadOrStore(to, true); busy {
		return status.Errorf(codes.ResourceExhausted, "peer: already sending the snapshot to member %x", to)
	}
	defer s.sending.Delete(to)
	snapshot, err := s.openSnapshot(r.GetAtLeast())
	if err != nil {
		return asStatus(err)
	}
	defer snapshot.Close()
	first, content := &coordpb.StoreChunk{Index: snapshot.Index, Term: snapshot.Term, Total: snapshot.Size()}, io.WriterTo(snapshot)
	if delta, ok := missing(snapshot, r.GetHeld()); ok {
		first.Delta, content = true, delta
	} else if r.GetHeld() != nil { // an observer gets records, which fit every backend
		content = snapshot.All()
	}
	if first.ConfState, err = proto.Marshal(snapshot.ConfState); err != nil {
		return err
	}
	if err := stream.Send(first); err != nil {
		return err
	}
	sent, err := sendChunks(content, func(data, sum []byte) error { return stream.Send(&coordpb.StoreChunk{Data: data, Sha256: sum}) })
	if err == nil {
		s.Logger.Info("sent the snapshot", "peer", hex(to), "index", snapshot.Index, "bytes", sent, "delta", first.Delta)
	}
	return asStatus(err)
}
