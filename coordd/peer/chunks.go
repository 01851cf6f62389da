package peer

import (
	"bufio"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// A store travels in chunks: first its description, then the data, at last their SHA-256.

const (
	// chunkBytes is the maximum size of one chunk.
	chunkBytes = 256 << 10
	// progressBytes is the minimum number of received bytes between two progress messages.
	progressBytes = 64 << 20
)

var (
	errStuck      = errors.New("the other member stopped the transfer of the store")
	errUnfinished = status.Error(codes.InvalidArgument, "peer: the store ended without a checksum")
)

// sendChunks sends the output of write and its checksum.
func sendChunks(write func(io.Writer) (int64, error), send func(data, sum []byte) error) (sent int64, err error) {
	sum := sha256.New()
	w := bufio.NewWriterSize(io.MultiWriter(sum, chunkWriter(send)), chunkBytes)
	if sent, err = write(w); err == nil {
		err = w.Flush()
	}
	if err == nil {
		err = send(nil, sum.Sum(nil))
	}
	return sent, err
}

type chunkWriter func(data, sum []byte) error

func (send chunkWriter) Write(data []byte) (sent int, err error) {
	for chunk := range slices.Chunk(data, chunkBytes) {
		if err := send(chunk, nil); err != nil {
			return sent, err
		}
		sent += len(chunk)
	}
	return sent, nil
}

// receiveChunks writes the data to w and returns their checksum as it was sent. It calls progress after each chunk.
func receiveChunks[C interface {
	GetData() []byte
	GetSha256() []byte
}](receive func() (C, error), w io.Writer, progress func(received int64)) (sum []byte, err error) {
	for received := int64(0); len(sum) == 0; {
		chunk, err := receive()
		if errors.Is(err, io.EOF) {
			return nil, errUnfinished
		}
		if err != nil {
			return nil, err
		}
		n, err := w.Write(chunk.GetData())
		if err != nil {
			return nil, err
		}
		received += int64(n)
		progress(received)
		sum = chunk.GetSha256()
	}
	return sum, nil
}

// logProgress returns a function that logs the received bytes of a store: after each tenth, but at most every 64 MiB.
// A total of 0 means that the size is unknown.
func logProgress(log *slog.Logger, total int64) func(received int64) {
	step := max(total/10, progressBytes)
	next := step
	return func(received int64) {
		if received >= next {
			next = received + step
			log.Info("receiving a store", "bytes", received, "of_about", total)
		}
	}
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
