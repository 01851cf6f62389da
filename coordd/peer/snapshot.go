package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/snap"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
)

// snapshotPause is the pause after a failed transfer of a store. Raft requests the next attempt
// at once; without the pause, a member with a full disk would get the beginning of the store
// again and again.
const snapshotPause = time.Second

var errOlder = errors.New("the store is older than the requested snapshot")

// sendStore sends the newest store, or only the part that the member lacks. The store may be
// newer than m requests. It returns nil after the member has the store durably and has passed
// the message to its raft.
func (s *sender) sendStore(m *raftpb.Message) error {
	snapshot, err := s.config.OpenSnapshot()
	if err != nil {
		return fmt.Errorf("open: %w", err)
	}
	defer snapshot.Close()
	if asked := m.GetSnapshot().GetMetadata().GetIndex(); snapshot.Index < asked {
		return fmt.Errorf("%w: index %d, asked %d", errOlder, snapshot.Index, asked)
	}
	m = proto.CloneOf(m)
	m.Snapshot = &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{
		Index: &snapshot.Index, Term: &snapshot.Term, ConfState: snapshot.ConfState,
	}}
	message, err := proto.Marshal(m)
	if err != nil {
		return err
	}
	first, write, what := &coordpb.SnapshotChunk{Message: message, Total: snapshot.Bytes}, snapshot.WriteTo, "whole store"
	if delta := s.lacks(snapshot); delta != nil {
		first, write = &coordpb.SnapshotChunk{Message: message, Delta: true}, delta.WriteTo
		what = "missing part of the store"
	}
	sent, err := s.transfer(first, write)
	if err != nil {
		return fmt.Errorf("after %d bytes: %w", sent, err)
	}
	s.log.Info("sent the "+what+" to the member", "bytes", sent, "of_about", snapshot.Bytes)
	return nil
}

// lacks asks the member what it holds and returns the missing part of the snapshot. It returns
// nil if the member needs the whole store or does not answer.
func (s *sender) lacks(snapshot Snapshot) io.WriterTo {
	ctx, cancel := context.WithTimeout(s.ctx, s.config.StuckAfter)
	defer cancel()
	r, err := s.client.StorePosition(ctx, &coordpb.StorePositionRequest{})
	if err != nil {
		s.log.Warn("the member does not report its revision; sending the whole store", "error", err)
		return nil
	}
	return snapshot.Delta(kvcore.Held{Revision: r.GetRevision(), Digest: r.GetDigest()})
}

// transfer sends the first chunk and the output of write. Then it waits for the member's answer.
func (s *sender) transfer(first *coordpb.SnapshotChunk, write func(io.Writer) (int64, error)) (sent int64, err error) {
	ctx, progress, end := untilStuck(s.ctx, s.config.StuckAfter)
	defer end(&err) // also ends an aborted transfer on the member
	stream, err := s.client.InstallSnapshot(ctx)
	if err != nil {
		return 0, err
	}
	if err = stream.Send(first); err == nil {
		sent, err = sendChunks(write, func(data, sum []byte) error {
			defer progress()
			return stream.Send(&coordpb.SnapshotChunk{Data: data, Sha256: sum})
		})
	}
	if err == nil || errors.Is(err, io.EOF) { // io.EOF: the member has ended the stream and tells why
		_, err = stream.CloseAndRecv()
	}
	return sent, err
}

type snapshotStream = grpc.ClientStreamingServer[coordpb.SnapshotChunk, coordpb.SnapshotInstalled]

// InstallSnapshot receives a store, or the part that this member lacks. If this member's own disk causes an
// error, this member logs it too, because its operator must fix it.
func (s *Server) InstallSnapshot(stream snapshotStream) (err error) {
	defer func() {
		if status.Code(err) == codes.Internal {
			s.config.Logger.Warn("cannot receive a store from another member", "error", err)
		}
	}()
	from, err := s.authenticate(stream.Context())
	if err != nil {
		return err
	}
	if _, busy := s.installing.LoadOrStore(from, true); busy {
		return status.Errorf(codes.ResourceExhausted, "peer: already receiving a store from member %x", from)
	}
	defer s.installing.Delete(from)
	first, err := stream.Recv()
	if errors.Is(err, io.EOF) {
		return errUnfinished
	}
	if err != nil {
		return err
	}
	m, err := decodeMessage(first.GetMessage(), from, s.config.MemberID)
	if err == nil && m.GetType() != raftpb.MsgSnap {
		err = fmt.Errorf("the first chunk has %s, not MsgSnap", m.GetType())
	}
	if err != nil {
		return status.Errorf(codes.InvalidArgument, "peer: store from member %x: %v", from, err)
	}
	receiver, err := s.config.Snapshots.Receive()
	if err != nil {
		return diskStatus(err)
	}
	defer receiver.Abort() // no effect after Commit; the next start deletes a leftover file
	sum, err := receiveChunks(func() (*coordpb.SnapshotChunk, error) {
		chunk, err := stream.Recv()
		if len(chunk.GetMessage()) > 0 {
			err = status.Error(codes.InvalidArgument, "peer: unexpected second raft message in a store")
		}
		return chunk, err
	}, receiver, logProgress(s.config.Logger, first.GetTotal()))
	if err != nil {
		return diskStatus(err)
	}
	return s.decide(stream, m, receiver, kindOf(first.GetDelta()), sum)
}

// decide makes a received store durable and lets raft decide whether it wants the store.
func (s *Server) decide(stream snapshotStream, m *raftpb.Message, receiver *snap.Receiver, kind snap.Kind, sum []byte) error {
	at := snap.PositionOf(m.GetSnapshot().GetMetadata())
	s.deciding.Lock()
	defer s.deciding.Unlock()
	if err := receiver.Commit(at, kind, sum); err != nil {
		return diskStatus(err)
	}
	s.config.Logger.Info("received a store", "peer", hex(m.GetFrom()),
		"index", at.Index, "term", at.Term, "bytes", receiver.Size(), "delta", kind == snap.Delta)
	wanted, err := s.config.StepSnapshot(stream.Context(), m)
	if !wanted {
		err = errors.Join(err, s.config.Snapshots.Discard(at))
	}
	if err != nil {
		return asStatus(err)
	}
	return stream.SendAndClose(&coordpb.SnapshotInstalled{})
}

func kindOf(delta bool) snap.Kind {
	if delta {
		return snap.Delta
	}
	return snap.Whole
}

// diskStatus returns a gRPC status unchanged. Any other error comes from package snap.
func diskStatus(err error) error {
	code := codes.Internal
	switch _, ok := status.FromError(err); {
	case ok:
		return err
	case errors.Is(err, snap.ErrChecksum):
		code = codes.DataLoss
	case errors.Is(err, snap.ErrEmpty):
		code = codes.InvalidArgument
	}
	return status.Error(code, err.Error())
}
