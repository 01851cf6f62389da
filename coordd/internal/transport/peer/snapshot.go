package peer

import (
	"errors"
	"fmt"
	"io"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/proto/coordpb"
)

// snapshotBackoff is the delay after a failed transfer of a snapshot. Raft requests the next attempt
// at once; without the delay, a member with a full disk would get the beginning of the snapshot
// again and again.
const snapshotBackoff = time.Second

// codeNoRoom tells the sender of a snapshot about [snap.ErrNoRoom]. ResourceExhausted says that the receiver is busy.
const codeNoRoom = codes.OutOfRange

// backoffAfter returns the delay after an error of either side. It is longer if the receiver waits for its operator.
func backoffAfter(err error) time.Duration {
	if errors.Is(err, snap.ErrNoRoom) || status.Code(err) == codeNoRoom {
		return 10 * snapshotBackoff
	}
	return snapshotBackoff
}

// sendSnapshot sends the newest snapshot, or only the part that the member lacks. It may be
// newer than m requests. It returns nil after the member has the store durably and has passed
// the message to its raft.
func (s *sender) sendSnapshot(m *raftpb.Message) error {
	snapshot, err := s.config.openSnapshot(m.GetSnapshot().GetMetadata().GetIndex())
	if err != nil {
		return fmt.Errorf("open: %w", err)
	}
	defer snapshot.Close()

	position, err := s.askPosition()
	if err != nil {
		return err
	}
	if err := s.checkHistory(snapshot, heldAt(position)); err != nil {
		return err
	}

	m = proto.CloneOf(m)
	m.Snapshot = &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{
		Index: &snapshot.Index, Term: &snapshot.Term, ConfState: snapshot.ConfState,
	}}
	first := &coordpb.SnapshotChunk{Message: encode(m)[0], Total: snapshot.Size()}
	content, what := io.WriterTo(snapshot), "snapshot"
	if delta, ok := missing(snapshot, position); ok {
		first.Total, first.Delta, content, what = 0, true, delta, "delta"
	}
	sent, err := s.transfer(first, content)
	if err != nil {
		return fmt.Errorf("after %d bytes: %w", sent, err)
	}
	s.log.Info("sent the "+what+" to the member", "bytes", sent, "of_about", snapshot.Size())
	return nil
}

// transfer sends the first chunk and the content. Then it waits for the member's answer.
func (s *sender) transfer(first *coordpb.SnapshotChunk, content io.WriterTo) (sent int64, err error) {
	ctx, progress, end := untilStuck(s.ctx, s.config.StuckAfter)
	defer end(&err) // also ends an aborted transfer on the member
	stream, err := s.client.InstallSnapshot(ctx)
	if err != nil {
		return 0, err
	}
	if err = stream.Send(first); err == nil {
		sent, err = sendChunks(content, func(data, sum []byte) error {
			defer progress()
			return stream.Send(&coordpb.SnapshotChunk{Data: data, Sha256: sum})
		})
	}
	if err == nil || errors.Is(err, io.EOF) { // io.EOF: the member has ended the stream and tells why
		_, err = stream.CloseAndRecv()
	}
	return sent, err
}

// InstallSnapshot receives a snapshot, or the part that this member lacks. If this member's own disk causes an
// error, this member logs it too, because its operator must fix it.
func (s *Server) InstallSnapshot(stream grpc.ClientStreamingServer[coordpb.SnapshotChunk, coordpb.SnapshotInstalled]) error {
	from, err := s.authenticate(stream.Context())
	if err != nil {
		return err
	}
	if _, busy := s.installing.LoadOrStore(from, true); busy {
		return status.Errorf(codes.ResourceExhausted, "peer: already receiving a snapshot from member %x", from)
	}
	defer s.installing.Delete(from)
	first, err := stream.Recv()
	if errors.Is(err, io.EOF) {
		return errUnfinished
	}
	if err != nil {
		return err
	}
	m, err := decodeMessage(first.GetMessage(), from, s.MemberID)
	if err == nil && m.GetType() != raftpb.MsgSnap {
		err = fmt.Errorf("the first chunk has %s, not MsgSnap", m.GetType())
	}
	if err != nil {
		return status.Errorf(codes.InvalidArgument, "peer: snapshot from member %x: %v", from, err)
	}
	store := incoming(func() (chunk, error) {
		c, err := stream.Recv()
		if len(c.GetMessage()) > 0 {
			err = status.Error(codes.InvalidArgument, "peer: unexpected second raft message in a snapshot")
		}
		return c, err
	})
	index := m.GetSnapshot().GetMetadata().GetIndex()
	err = s.receive(store, index, first.GetTotal(), func() {}, func(file *snap.Receiver) error { return s.decide(m, file, first.GetDelta()) })
	if _, known := status.FromError(err); !known { // only errors of the disk are no status
		s.Logger.Warn("cannot receive a snapshot from another member", "error", err)
		if errors.Is(err, snap.ErrNoRoom) {
			return status.Error(codeNoRoom, err.Error())
		}
		return status.Error(codes.Internal, err.Error())
	}
	if err != nil {
		return err
	}
	return stream.SendAndClose(&coordpb.SnapshotInstalled{})
}

// decide makes a received snapshot durable and lets raft decide whether it wants the snapshot.
func (s *Server) decide(m *raftpb.Message, file *snap.Receiver, delta bool) error {
	at := snap.PositionOf(m.GetSnapshot().GetMetadata())
	s.deciding.Lock()
	defer s.deciding.Unlock()
	if err := file.Commit(at, kindOf(delta)); err != nil {
		return err
	}
	s.Logger.Info("received a snapshot", "peer", hex(m.GetFrom()), "index", at.Index, "term", at.Term, "bytes", file.Written(), "delta", delta)
	wanted, err := s.StepSnapshot(m)
	if !wanted {
		err = errors.Join(err, s.Snaps.Discard(at))
	}
	return asStatus(err)
}
