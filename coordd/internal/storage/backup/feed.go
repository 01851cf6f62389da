package backup

import (
	"bufio"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protodelim"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordv1"
)

const (
	// messageBytes bounds the data of one response.
	messageBytes = 32 << 10
	// maxLogIDs keeps a point below maxEndBytes.
	maxLogIDs = 16
)

// ErrCannotContinue says that a member has another history than a backup, or has compacted what the backup lacks.
var ErrCannotContinue = errors.New("backup: this member cannot continue where the backup ends")

// Feed is a member's side of one backup. It has no clock: the caller decides when a file ends.
type Feed struct {
	Cluster uint64
	Store   *kvcore.Store
	// Entries returns a prefix of the applied entries (after, upTo]. It returns false if they are compacted.
	Entries func(after, upTo uint64) ([]*raftpb.Entry, bool)
	// Snapshot returns a snapshot with everything that was applied before the call.
	Snapshot func() (kvcore.Snapshot, error)
	Send     func(*coordv1.FollowResponse) error

	at        *coordv1.Point // end of the last file
	sent      uint64         // last entry that was sent
	history   uint64         // see FollowResponse
	continues bool
	parent    *coordv1.Point
}

// Start answers the request. The store must have everything that the cluster had acknowledged before.
func (f *Feed) Start(r *coordv1.FollowRequest) error {
	passed, err := f.Store.Passed(r.GetAfter())
	if err != nil {
		return err
	}
	own, err := f.Store.Point()
	if err != nil {
		return err
	}
	after := r.GetAfter()
	otherEmpty := after.GetRevision() == 1 && len(after.GetLogIds()) > 0 && !f.sharesLog(after) // all empty clusters look alike
	passed = passed && after.GetClusterId() == f.Cluster && !otherEmpty
	f.history, f.continues = historyOf(f.Cluster, own.GetEpochHash(), f.logIDs()), passed || f.hasCompacted(after, own)
	if f.parent, err = f.Store.Parent(); err != nil {
		return err
	}
	if f.continues && after.GetParent() != nil { // the store may have compacted it
		f.parent = after.GetParent()
	}
	switch {
	case r.GetOnlyBase() && !f.continues:
		return ErrCannotContinue
	case passed && !r.GetOnlyBase():
		f.at, f.sent = after, after.GetIndex()
		if err := f.Continue(); !errors.Is(err, ErrCannotContinue) {
			return err
		}
	}
	return f.sendStore(kindBase)
}

// hasCompacted reports whether the cluster has the history of a point that it has forgotten: it has still one of the logs that
// it had then, and was not restored or forced since.
func (f *Feed) hasCompacted(p, own *coordv1.Point) bool {
	_, err := f.Store.LinkAt(p.GetIndex())
	forgotten := err != nil && p.GetRevision() < max(f.Store.CompactRevision(), 2) // revision 1 has no record
	earlier := p.GetIndex() <= own.GetIndex() && p.GetRevision() <= own.GetRevision()
	return forgotten && earlier && f.sharesLog(p) && p.GetClusterId() == f.Cluster && p.GetEpochHash() == own.GetEpochHash()
}

func (f *Feed) sharesLog(p *coordv1.Point) bool {
	return slices.ContainsFunc(f.logIDs(), func(id uint64) bool { return slices.Contains(p.GetLogIds(), id) })
}

// logIDs returns the logs that the members have published.
func (f *Feed) logIDs() (ids []uint64) {
	for _, m := range f.Store.Members() {
		if m.GetLogId() != 0 && len(ids) < maxLogIDs {
			ids = append(ids, m.GetLogId())
		}
	}
	return ids
}

// historyOf returns 0 without logs: two clusters can have all the rest in common.
func historyOf(cluster, epoch uint64, logs []uint64) uint64 {
	if len(logs) == 0 {
		return 0
	}
	var data []byte
	for _, n := range slices.Concat([]uint64{cluster, epoch}, logs) {
		data = binary.BigEndian.AppendUint64(data, n)
	}
	sum := sha256.Sum256(data)
	return binary.BigEndian.Uint64(sum[:])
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
	m.End.ClusterId, m.End.LogIds, m.End.Parent = f.Cluster, f.logIDs(), f.parent
	f.at, f.sent = m.End, m.End.GetIndex()
	return f.send(m)
}

func (f *Feed) send(m *coordv1.FollowResponse) error {
	if m.ClusterId = f.Cluster; m.GetKind() == kindBase {
		m.History, m.Continues = f.history, f.continues
	}
	return f.Send(m)
}

func (f *Feed) sendUpTo(index uint64) error {
	if index == f.sent {
		return nil
	}
	w := f.writer(kindLog)
	for f.sent < index {
		entries, ok := f.Entries(f.sent, index)
		if !ok {
			return f.sendStore(kindDelta)
		}
		f.sent += uint64(len(entries))
		for _, e := range entries {
			if _, err := protodelim.MarshalTo(w, e); err != nil {
				return err
			}
		}
		if err := w.Flush(); err != nil {
			return err
		}
	}
	return nil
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
		if err := s.feed.send(&coordv1.FollowResponse{Kind: s.kind, Data: slices.Clone(chunk)}); err != nil {
			return written, err
		}
		written += len(chunk)
	}
	return written, nil
}
