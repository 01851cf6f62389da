package peer

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
)

// A snapshot travels in chunks: first its description, then the data, at last their SHA-256. The leader pushes it to a
// follower (snapshot.go); observers and members that are being rebuilt pull it (store.go).

const (
	// chunkBytes is the maximum size of one chunk.
	chunkBytes = 256 << 10
	// progressBytes is the minimum number of received bytes between two progress messages.
	progressBytes = 64 << 20
)

var (
	// ErrSuspect stops this member from sending its snapshot while the store may be damaged. It would
	// replace the sound store of a lagging follower, and the sound stores could then be the minority in
	// the next comparison.
	ErrSuspect = errors.New("coordd: this member does not send a snapshot, because the alarm CORRUPT is raised for it")

	errStuck      = errors.New("the other member stopped the transfer of the snapshot")
	errUnfinished = status.Error(codes.InvalidArgument, "peer: the snapshot ended without a checksum")
)

// openSnapshot opens the newest durable state, to send it. That must end at the entry atLeast or later.
func (s *Self) openSnapshot(atLeast uint64) (kvcore.Snapshot, error) {
	if s.Store.Corrupt(s.MemberID) {
		return kvcore.Snapshot{}, ErrSuspect
	}
	snapshot, err := s.Store.Snapshot()
	if err == nil && snapshot.Index < atLeast {
		snapshot.Close()
		err = status.Errorf(codes.FailedPrecondition, "peer: the store of this member ends at entry %d, but entry %d is needed",
			snapshot.Index, atLeast)
	}
	return snapshot, err
}

// applied returns the last entry of the store, or 0 if there is no store.
func (s *Self) applied() (index uint64) {
	if s.Store != nil {
		index, _ = s.Store.Applied()
	}
	return index
}

// held returns what the store holds durably.
func (s *Self) held() (*coordpb.StorePositionResponse, error) {
	snapshot, err := s.Store.Snapshot()
	if err != nil {
		return nil, err
	}
	defer snapshot.Close()
	held := snapshot.Held()
	return &coordpb.StorePositionResponse{Revision: held.Revision, Digest: held.Digest}, nil
}

// missing returns the part of a snapshot that another store lacks. ok is false if that needs the whole snapshot, or if
// held is nil.
func missing(snapshot kvcore.Snapshot, held *coordpb.StorePositionResponse) (_ kvcore.Delta, ok bool) {
	return snapshot.Delta(kvcore.Held{Revision: held.GetRevision(), Digest: held.GetDigest()})
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(data []byte) (int, error) { return f(data) }

// sendChunks sends a snapshot and its checksum.
func sendChunks(store io.WriterTo, send func(data, sum []byte) error) (sent int64, err error) {
	sum := sha256.New()
	w := bufio.NewWriterSize(writerFunc(func(data []byte) (int, error) {
		for chunk := range slices.Chunk(data, chunkBytes) {
			if err := send(chunk, nil); err != nil {
				return 0, err
			}
		}
		return sum.Write(data)
	}), chunkBytes)
	if sent, err = store.WriteTo(w); err == nil {
		err = w.Flush()
	}
	if err == nil {
		err = send(nil, sum.Sum(nil))
	}
	return sent, err
}

type chunk interface {
	GetData() []byte
	GetSha256() []byte
}

// incoming is a snapshot that arrives: each call returns the next chunk of its data.
type incoming func() (chunk, error)

// WriteTo writes the data to w. It fails if there are none, or if they do not match their checksum.
func (next incoming) WriteTo(w io.Writer) (received int64, err error) {
	sum := sha256.New()
	for {
		c, err := next()
		if errors.Is(err, io.EOF) {
			err = errUnfinished
		} else if err == nil {
			_, err = io.MultiWriter(w, sum).Write(c.GetData())
		}
		switch received += int64(len(c.GetData())); {
		case err != nil:
			return received, err
		case len(c.GetSha256()) == 0:
		case received == 0:
			return 0, status.Error(codes.InvalidArgument, "peer: the snapshot is empty")
		case !bytes.Equal(sum.Sum(nil), c.GetSha256()):
			return received, status.Errorf(codes.DataLoss, "peer: checksum mismatch in a snapshot of %d bytes: got %x, sent %x",
				received, sum.Sum(nil), c.GetSha256())
		default:
			return received, nil
		}
	}
}

// receive writes the snapshot of an entry to a temporary file, and calls commit if it is complete. It calls progress after each
// chunk. It logs after each tenth of total, but at most every 64 MiB. A total of 0 means that the size is unknown.
func (s *Self) receive(store io.WriterTo, index uint64, total int64, progress func(), commit func(*snap.Receiver) error) error {
	file, err := s.Snaps.Receive()
	if err != nil {
		return err
	}
	defer file.Abort() // no effect after Commit; the next start deletes a leftover file
	file.Offer = snap.Offer{Index: index, FileBytes: total, Applied: s.applied()}
	var logged int64
	_, err = store.WriteTo(writerFunc(func(data []byte) (int, error) {
		defer progress()
		if file.Written()-logged >= max(total/10, progressBytes) {
			logged = file.Written()
			s.Logger.Info("receiving a snapshot", "bytes", logged, "of_about", total)
		}
		return file.Write(data)
	}))
	if err != nil {
		return err
	}
	return commit(file)
}

func kindOf(delta bool) snap.Kind {
	if delta {
		return snap.Delta
	}
	return snap.Whole
}

// untilStuck returns a context for a transfer. It ends with errStuck unless progress is called within each timeout.
// end releases the context, and replaces *err by the reason if the context has ended before.
func untilStuck(ctx context.Context, timeout time.Duration) (_ context.Context, progress func(), end func(err *error)) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(timeout, func() { cancel(errStuck) })
	return ctx, func() { timer.Reset(timeout) }, func(err *error) {
		if *err != nil && ctx.Err() != nil {
			*err = context.Cause(ctx)
		}
		timer.Stop()
		cancel(nil)
	}
}
