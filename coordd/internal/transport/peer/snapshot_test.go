package peer_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
)

func TestSnapshot(t *testing.T) {
	content := make([]byte, 3<<20+17)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content) // never fails
	r, store := newReceiver(t), storeOf(t, string(content))
	tr := newTransport(t, func(c *peer.Config) { c.Store = store })
	tr.add(r)
	tr.connected()
	asked := snapshotMessage(15)
	tr.Send([]*raftpb.Message{asked, message(raftpb.MsgHeartbeat, 1)})

	var m *raftpb.Message
	for m.GetType() != raftpb.MsgSnap {
		m = r.next()
	}
	md := m.GetSnapshot().GetMetadata()
	if md.GetIndex() != 20 || md.GetTerm() != 5 || !slices.Equal(md.GetConfState().GetVoters(), []uint64{alice, bob}) {
		t.Errorf("raft got the metadata %v, want those of the opened store", md)
	}
	if m.GetTerm() != 5 || m.GetFrom() != alice {
		t.Errorf("the term or the sender of the message changed: %v", m)
	}
	if asked.GetSnapshot().GetMetadata().GetIndex() != 15 {
		t.Error("the transport changed raft's own message")
	}
	if got := await(t, tr.snapshots); got != (snapshotReport{bob, true}) {
		t.Errorf("the snapshot report is %+v, want success", got)
	}
	if err := r.dir.Install(wal.Position{Index: 20, Term: 5}); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(r.read("db"), contentOf(t, store, 0)) {
		t.Error("the received snapshot differs from the sent one")
	}
}

func TestSnapshotFailuresAreReported(t *testing.T) {
	t.Parallel()
	corrupt := func(member uint64) func(*kvcore.Store) {
		return func(s *kvcore.Store) {
			s.Apply(21, 5, []proto.Message{&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: member, Alarm: pb.AlarmType_CORRUPT}})
		}
	}
	for _, tc := range []struct {
		name   string
		asked  uint64
		before func(*kvcore.Store)
	}{
		{"cannot open", 15, func(s *kvcore.Store) { s.Close() }},
		{"older than requested", 21, func(*kvcore.Store) {}},
		{"an alarm for the sender", 15, corrupt(alice)},
		{"an alarm for all", 15, corrupt(0)},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			r := newReceiver(t)
			tr := newTransport(t, func(c *peer.Config) { tc.before(c.Store) })
			tr.add(r)
			tr.connected()
			tr.Send([]*raftpb.Message{snapshotMessage(tc.asked)})
			if got := await(t, tr.snapshots); got != (snapshotReport{bob, false}) {
				t.Errorf("the snapshot report is %+v, want a failure", got)
			}
			eventually(t, r.empty)
			if len(r.stepped) > 0 {
				t.Errorf("raft got %v", r.next())
			}
		})
	}
}

// halfStore cannot be read after its first MiB.
type halfStore struct{}

func (halfStore) WriteTo(w io.Writer) (int64, error) {
	n, _ := w.Write(make([]byte, 1<<20))
	return int64(n), errors.New("disk gone")
}

func TestUnreadableStoreIsNotInstalled(t *testing.T) {
	for _, content := range []io.WriterTo{halfStore{}, new(bytes.Buffer)} {
		r, tr := newReceiver(t), newTransport(t, nil)
		tr.add(r)
		tr.connected()
		if tr.Transfer(bob, snapshotMessage(15), content) == nil {
			t.Errorf("the transfer of %T succeeded", content)
		}
		eventually(t, r.empty)
		if len(r.stepped) > 0 {
			t.Errorf("raft got %v", r.next())
		}
	}
}

func TestOneSnapshotAtATime(t *testing.T) {
	received, release := make(chan struct{}), make(chan struct{})
	r := newReceiver(t)
	r.step = func(context.Context, *raftpb.Message) error {
		close(received)
		<-release
		return nil
	}
	tr := newTransport(t, func(c *peer.Config) { // an alarm for another member does not matter
		c.Store.Apply(21, 5, []proto.Message{&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: bob, Alarm: pb.AlarmType_CORRUPT}})
	})
	tr.add(r)
	tr.connected()
	tr.Send([]*raftpb.Message{snapshotMessage(15)})
	await(t, received)
	tr.Send([]*raftpb.Message{snapshotMessage(15)})
	if got := await(t, tr.snapshots); got.ok {
		t.Error("a second snapshot succeeded while the first was sent")
	}
	close(release)
	if got := await(t, tr.snapshots); !got.ok {
		t.Error("the first snapshot failed")
	}
}

// A snapshot that raft does not want is deleted. If it is unknown whether raft wants it, the store
// stays, because the log may begin after it.
func TestSnapshotThatRaftRefuses(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name    string
		refuses bool
		err     error
	}{
		{"not wanted", true, nil},
		{"broken", true, errors.New("broken")},
		{"stopped", false, errors.New("stopped")},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			r := newReceiver(t)
			r.stop()
			r.refuses = tc.refuses
			r.step = func(context.Context, *raftpb.Message) error { return tc.err }
			r.start()
			tr := newTransport(t, nil)
			tr.add(r)
			tr.connected()
			tr.Send([]*raftpb.Message{snapshotMessage(15)})
			if got := await(t, tr.snapshots); got.ok != (tc.err == nil) {
				t.Errorf("wrong snapshot report %+v", got)
			}
			if r.empty() != tc.refuses {
				t.Errorf("the received snapshot was deleted: %t", r.empty())
			}
		})
	}
}

// A member that has the beginning of the snapshot gets only the missing part.
func TestDelta(t *testing.T) {
	sent := storeOf(t, "a", "b", "c")
	for _, tc := range []struct {
		name string
		held *kvcore.Store
		kind snap.Kind
		want []byte
	}{
		{"the beginning", storeOf(t, "a"), snap.Delta, contentOf(t, sent, 2)},
		{"nothing", storeOf(t), snap.Whole, contentOf(t, sent, 0)},
	} {
		t.Run(tc.name, func(t *testing.T) {
			r := newReceiver(t)
			r.stop()
			r.store = tc.held
			r.start()
			tr := newTransport(t, func(c *peer.Config) { c.Store = sent })
			tr.add(r)
			tr.connected()
			tr.Send([]*raftpb.Message{snapshotMessage(15)})
			if got := await(t, tr.snapshots); !got.ok {
				t.Fatalf("the snapshot report is %+v, want success", got)
			}
			if got := r.read("0000000000000005-0000000000000014" + string(tc.kind)); !bytes.Equal(got, tc.want) {
				t.Errorf("received %q, want %q", got, tc.want)
			}
		})
	}
}

// A member that stops receiving a snapshot does not block the sender for ever.
func TestSnapshotToStuckMember(t *testing.T) {
	t.Parallel()
	r := newReceiver(t)
	r.stop()
	release := make(chan struct{})
	t.Cleanup(func() { close(release) }) // before the server is stopped
	r.step = func(context.Context, *raftpb.Message) error {
		<-release
		return nil
	}
	r.start()
	tr := newTransport(t, func(c *peer.Config) { c.StuckAfter = 50 * time.Millisecond })
	tr.add(r)
	tr.connected()
	tr.Send([]*raftpb.Message{snapshotMessage(15)})
	if got := await(t, tr.snapshots); got.ok {
		t.Error("a snapshot to a stuck member was reported as installed")
	}
}

func TestInstallSnapshotRefuses(t *testing.T) {
	content := []byte("the whole store")
	sum := sha256.Sum256(content)
	first := &coordpb.SnapshotChunk{Message: marshal(snapshotMessage(15))}
	data := &coordpb.SnapshotChunk{Data: content}
	last := &coordpb.SnapshotChunk{Sha256: sum[:]}
	for _, tc := range []struct {
		name   string
		chunks []*coordpb.SnapshotChunk
		code   codes.Code
	}{
		{"wrong checksum", []*coordpb.SnapshotChunk{first, data, {Sha256: make([]byte, 32)}}, codes.DataLoss},
		{"short checksum", []*coordpb.SnapshotChunk{first, data, {Sha256: sum[:31]}}, codes.DataLoss},
		{"missing data", []*coordpb.SnapshotChunk{first, last}, codes.InvalidArgument},
		{"doubled data", []*coordpb.SnapshotChunk{first, data, data, last}, codes.DataLoss},
		{"no checksum", []*coordpb.SnapshotChunk{first, data}, codes.InvalidArgument},
		{"larger than the disk", []*coordpb.SnapshotChunk{{Message: first.Message, Total: 1 << 60}, data, last}, codes.OutOfRange},
		{"nothing", nil, codes.InvalidArgument},
		{"no message", []*coordpb.SnapshotChunk{data, last}, codes.InvalidArgument},
		{"garbage message", []*coordpb.SnapshotChunk{{Message: []byte{0xff}}, data, last}, codes.InvalidArgument},
		{"another message", []*coordpb.SnapshotChunk{{Message: marshal(appendOf(1, 1))}, data, last}, codes.InvalidArgument},
		{"message twice", []*coordpb.SnapshotChunk{first, first, data, last}, codes.InvalidArgument},
		{"no position", []*coordpb.SnapshotChunk{{Message: marshal(message(raftpb.MsgSnap, 0))}, data, last}, codes.InvalidArgument},
	} {
		t.Run(tc.name, func(t *testing.T) {
			r := newReceiver(t)
			stream, err := r.client().InstallSnapshot(identify(t, cluster, alice, bob))
			if err != nil {
				t.Fatal(err)
			}
			for _, c := range tc.chunks {
				if stream.Send(c) != nil {
					break // CloseAndRecv returns the reason
				}
			}
			if _, err := stream.CloseAndRecv(); status.Code(err) != tc.code {
				t.Errorf("got %v, want %s", err, tc.code)
			}
			if !r.empty() || len(r.stepped) > 0 {
				t.Error("the receiver kept the store, or raft got its message")
			}
		})
	}
}

func marshal(m *raftpb.Message) []byte {
	data, err := proto.Marshal(m)
	if err != nil {
		panic(err)
	}
	return data
}
