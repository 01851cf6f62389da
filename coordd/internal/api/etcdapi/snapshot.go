package etcdapi

import (
	"bufio"
	"context"
	"crypto/sha256"
	"io"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/coordd/internal/api/admission"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/kvcore"
)

const (
	// snapshotChunkBytes is the largest size of one snapshot message, as in etcd.
	snapshotChunkBytes = 32 << 10
)

// Snapshot sends the store as a bbolt file in etcd's layout, followed by its SHA-256. The file contains every write
// that was acknowledged before the call. If the member cannot reach a quorum, the file contains what the member
// knows: a snapshot may be needed to recover from that.
func (s *Services) Snapshot(r *pb.SnapshotRequest, stream grpc.ServerStreamingServer[pb.SnapshotResponse]) error {
	ctx := stream.Context()
	if err := s.catchUp(ctx); err != nil {
		return err
	}
	file, err := s.openSnapshot(ctx)
	if err != nil {
		return err
	}
	defer file.Close()
	if _, _, err := s.Authorize(ctx, r); err != nil { // the users must not be older than the sent data
		return err
	}
	w := &snapshotWriter{stream: stream, left: file.Bytes, throttle: admission.NewThrottle(s.Admission.Busy)}
	s.Logger.Info("sending a snapshot", "index", file.Index, "bytes", w.left)
	chunks := bufio.NewWriterSize(w, snapshotChunkBytes) // it joins small writes
	sum := sha256.New()
	if _, err := file.WriteTo(io.MultiWriter(sum, chunks)); err != nil {
		return err
	}
	if err := chunks.Flush(); err != nil {
		return err
	}
	err = stream.Send(&pb.SnapshotResponse{Blob: sum.Sum(nil), Version: kvcore.StorageVersion})
	if err == nil {
		s.Logger.Info("sent a snapshot", "index", file.Index)
	}
	return err
}

func (s *Services) openSnapshot(ctx context.Context) (rpc.SnapshotFile, error) {
	if s.MemberSnapshot != nil {
		applied, _ := s.Store.Applied()
		return s.MemberSnapshot(ctx, applied)
	}
	snapshot, err := s.Store.Snapshot()
	if err != nil {
		return rpc.SnapshotFile{}, err
	}
	return rpc.SnapshotFile{Index: snapshot.Index, Bytes: snapshot.Size(), WriteTo: snapshot.WriteTo, Close: snapshot.Close}, nil
}

// catchUp writes everything that was acknowledged before the call to this member's backend.
func (s *Services) catchUp(ctx context.Context) error {
	if s.Node.Status().Leader != 0 {
		bounded, cancel := context.WithTimeout(ctx, s.RequestTimeout)
		err := s.Node.ReadIndex(bounded)
		cancel()
		if err != nil && ctx.Err() == nil {
			s.Logger.Warn("the snapshot may lack the latest writes: this member cannot reach a quorum", "error", err)
		}
	}
	return s.Node.AwaitFlush(ctx)
}

// snapshotWriter sends the written data in chunks. Write blocks while the client is slower.
type snapshotWriter struct {
	stream   grpc.ServerStreamingServer[pb.SnapshotResponse]
	left     int64 // bytes not sent yet
	throttle admission.Throttle
}

func (w *snapshotWriter) Write(b []byte) (written int, err error) {
	for chunk := range slices.Chunk(b, snapshotChunkBytes) {
		if err := w.stream.Context().Err(); err != nil {
			return written, err
		}
		w.left -= int64(len(chunk))
		response := &pb.SnapshotResponse{
			Blob: slices.Clone(chunk), RemainingBytes: uint64(max(w.left, 0)), Version: kvcore.StorageVersion,
		}
		if err := w.stream.Send(response); err != nil {
			return written, err
		}
		written += len(chunk)
		w.throttle.Sent(w.stream.Context(), len(chunk))
	}
	return written, nil
}
