package backup

import (
	"bufio"
	"crypto/sha256"
	"errors"
	"io"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protodelim"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordv1"
)

// messageBytes bounds the data of one response.
const messageBytes = 32 << 10

// ErrCannotContinue says that a member has another history than a backup, or has compacted what the backup lacks.
var ErrCannotContinue = errors.New("backup: this member cannot continue where the backup ends")

// Feed is a member's side of one backup. It has no clock: the caller decides when a file ends.
type Feed struct {
	Cluster uint64
	Store   *kvcore.Store
	// Entries returns applied entries, or false if the log no longer has them all.
	Entries func(after, upTo uint64) ([]*raftpb.Entry, bool)
	// Snapshot returns a snapshot with everything that was applied before the call.
	Snapshot func() (kvcore.Snapshot, error)
	Send     func(*coordv1.FollowResponse) error

	at   *coordv1.Point // end of the last file
	sent uint64         // last entry that was sent
}

// Start answers the request. The store must have everything that the cluster had acknowledged before.
func (f *Feed) Start(r *coordv1.FollowRequest) error {
	passed, err := f.Store.Passed(r.GetAfter())
	if err != nil {
		return err
	}
	switch same := passed && r.GetAfter().GetClusterId() == f.Cluster; {
	case r.GetOnlyBase() && !same:
		return ErrCannotContinue
	case same && !r.GetOnlyBase():
		f.at, f.sent = r.GetAfter(), r.GetAfter().GetIndex()
		if err := f.Continue(); !errors.Is(err, ErrCannotContinue) {
			return err
		}
	}
	return f.sendStore(kindBase)
}

// Continue sends the entries that were applied since the last call, or a delta if they are gone. It fails with
// ErrCannotContinue if neither is possible.
func (f *Feed) Continue() error {
	applied, _ := f.Store.Applied()
	return f.sendUpTo(applied)
}

// EndFile is Continue, and ends the file. If nothing has changed, it first calls confirm. That must wait until the store has
// what the cluster has acknowledged, and return the time of its call.
func (f *Feed) EndFile(confirm func() (millis int64, err error)) (err error) {
	var idleMillis int64
	if applied, _ := f.Store.Applied(); applied == f.at.GetIndex() {
		if idleMillis, err = confirm(); err != nil {
			return err
		}
	}
	end, err := f.Store.Point()
	if err != nil {
		return err
	}
	before := f.at
	if err := f.sendUpTo(end.GetIndex()); err != nil || f.at != before { // a delta has its own end
		return err
	}
	if end.GetIndex() != before.GetIndex() {
		idleMillis = 0
	}
	return f.end(&coordv1.FollowResponse{Kind: kindLog, End: end, IdleMillis: idleMillis})
}

func (f *Feed) end(m *coordv1.FollowResponse) error {
	m.ClusterId, m.End.ClusterId = f.Cluster, f.Cluster
	f.at, f.sent = m.End, m.End.GetIndex()
	return f.Send(m)
}

func (f *Feed) sendUpTo(index uint64) error {
	if index == f.sent {
		return nil
	}
	entries, ok := f.Entries(f.sent, index)
	if !ok {
		return f.sendStore(kindDelta)
	}
	f.sent = index
	w := f.writer(kindLog)
	for _, e := range entries {
		if _, err := protodelim.MarshalTo(w, e); err != nil {
			return err
		}
	}
	return w.Flush()
}

// sendStore sends a base or a delta.
func (f *Feed) sendStore(of kind) error {
	snapshot, err := f.Snapshot()
	if err != nil {
		return err
	}
	defer snapshot.Close()
	end, err := f.Store.PointOf(snapshot)
	if err != nil {
		return err
	}
	w, last := f.writer(of), &coordv1.FollowResponse{Kind: of, End: end}
	if of == kindBase {
		sum := sha256.New()
		_, err = snapshot.WriteTo(io.MultiWriter(w, sum))
		last.Data = sum.Sum(nil)
	} else if delta, ok := snapshot.DeltaAfter(f.at.GetRevision()); ok {
		_, err = delta.WriteTo(w)
	} else {
		err = ErrCannotContinue
	}
	if err == nil {
		err = w.Flush()
	}
	if err != nil {
		return err
	}
	return f.end(last)
}

// writer returns a writer for the data of a file.
func (f *Feed) writer(of kind) *bufio.Writer { return bufio.NewWriterSize(sender{f, of}, messageBytes) }

type sender struct {
	feed *Feed
	kind kind
}

func (s sender) Write(data []byte) (written int, err error) {
	for chunk := range slices.Chunk(data, messageBytes) {
		if err := s.feed.Send(&coordv1.FollowResponse{Kind: s.kind, Data: slices.Clone(chunk), ClusterId: s.feed.Cluster}); err != nil {
			return written, err
		}
		written += len(chunk)
	}
	return written, nil
}
