//go:build long

package abuse

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/cluster"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/proto/coordpb"
)

// eavesdropper forwards gRPC connections to a member's peer port, and records what the other members send. It refuses
// the connections that members open for messages: their tickets are valid only once, so replaying them has no effect.
type eavesdropper struct {
	target string

	mu   sync.Mutex
	said []*bytes.Buffer // recorded bytes of each connection; guarded by mu
}

// heardBytes is the recorded part of each connection.
const heardBytes = 4 * mib

func eavesdrop(t *testing.T, target string) (e *eavesdropper, url string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	e = &eavesdropper{target: target}
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go e.forward(conn)
		}
	}()
	return e, "http://" + l.Addr().String()
}

func (e *eavesdropper) forward(from net.Conn) {
	defer from.Close()
	to, err := net.Dial("tcp", e.target)
	if err != nil {
		return
	}
	defer to.Close()
	heard := new(bytes.Buffer)
	e.mu.Lock()
	e.said = append(e.said, heard)
	e.mu.Unlock()
	go func() {
		_, _ = io.Copy(from, to) // ends with the connection
		from.Close()
	}()
	piece := make([]byte, 32<<10)
	for {
		n, err := from.Read(piece)
		if bytes.HasPrefix(piece[:n], []byte("GET ")) {
			return
		}
		e.mu.Lock()
		if heard.Len() < heardBytes {
			heard.Write(piece[:n])
		}
		e.mu.Unlock()
		if _, errTo := to.Write(piece[:n]); err != nil || errTo != nil {
			return
		}
	}
}

// replay sends all recorded bytes again, with a new connection for each recorded one.
func (e *eavesdropper) replay() (conns []net.Conn) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, heard := range e.said {
		conn, err := net.Dial("tcp", e.target)
		if err != nil {
			continue // the test sees whether the member is gone
		}
		conns = append(conns, conn)
		conn.SetWriteDeadline(time.Now().Add(5 * time.Second))
		go func() { _, _ = io.Copy(io.Discard, conn) }() // ends with the connection
		_, _ = conn.Write(heard.Bytes())                 // the member may close the connection
	}
	return conns
}

// TestReplayedRaftMessages sends recorded Raft messages again, also through elections. Without TLS, members must
// treat them as delayed messages: they keep working, agree, and lose no acknowledged write. (Writes that a follower
// forwarded to its leader happen again. Whoever can read the members' traffic can act as a member.)
func TestReplayedRaftMessages(t *testing.T) {
	var ears []*eavesdropper
	s := besiegeSpec(t, cluster.Spec{Size: 3, PeerFront: func(listen string) string {
		e, url := eavesdrop(t, hostOf(listen))
		ears = append(ears, e)
		return url
	}}, nil)
	s.witness.stop() // repeated writes would change its key
	client := newClient(t, clientv3.Config{Endpoints: s.cluster.Endpoints()})
	written := 0
	write := func() {
		for range 30 {
			put := func() error {
				_, err := client.Put(t.Context(), fmt.Sprint("/replay/", written), fmt.Sprint(written))
				return err
			}
			err := put()
			for deadline := time.Now().Add(waitTimeout); err != nil; err = put() { // an election can fail a write
				if time.Now().After(deadline) {
					t.Fatal(err)
				}
			}
			written++
		}
	}
	write()
	for round := range strength(2, 30) {
		var conns []net.Conn
		for _, e := range ears {
			conns = append(conns, e.replay()...)
		}
		write()
		s.moveLeader(t, client, round)
		write()
		closeAll(conns)()
	}
	for _, m := range s.cluster.Members {
		got, err := newClient(t, clientv3.Config{Endpoints: []string{m.ClientURL}}).Get(t.Context(), "/replay/", clientv3.WithPrefix())
		if err != nil || len(got.Kvs) != written {
			t.Fatalf("%s has %d of %d keys: %v", m.Name, len(got.Kvs), written, err)
		}
		for _, kv := range got.Kvs {
			if !strings.HasSuffix(string(kv.Key), "/"+string(kv.Value)) {
				t.Errorf("%s has the key %s with the wrong value %q", m.Name, kv.Key, kv.Value)
			}
		}
	}
	s.agree(t, client)
}

// moveLeader makes another member the leader.
func (s *siege) moveLeader(t *testing.T, client *clientv3.Client, round int) {
	t.Helper()
	for _, m := range s.cluster.Members {
		status, err := client.Status(t.Context(), m.ClientURL)
		if err != nil {
			t.Fatal(err)
		}
		if status.Leader != status.Header.MemberId {
			continue
		}
		list, err := client.MemberList(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		next := list.Members[round%len(list.Members)].ID
		leader := newClient(t, clientv3.Config{Endpoints: []string{m.ClientURL}})
		if _, err := leader.MoveLeader(t.Context(), next); err != nil {
			t.Logf("the leader stays: %v", err) // an old message may have moved it first
		}
		return
	}
}

// agree compares the members' stores.
func (s *siege) agree(t *testing.T, client *clientv3.Client) {
	t.Helper()
	revision := s.revision(t, client)
	sums := map[uint32]bool{}
	for _, m := range s.cluster.Members {
		sum, err := client.HashKV(t.Context(), m.ClientURL, revision)
		if err != nil {
			t.Fatal(err)
		}
		sums[sum.Hash] = true
	}
	if len(sums) != 1 {
		t.Errorf("the members have different stores: %v", sums)
	}
}

// TestStoresWithoutEnd acts as a member and sends stores that are invalid, incomplete or endless. They must need no
// memory, and no disk space after the refusal.
func TestStoresWithoutEnd(t *testing.T) {
	s := besiege(t)
	status, err := s.client(t).Status(t.Context(), s.member.ClientURL)
	if err != nil {
		t.Fatal(err)
	}
	self := status.Header.MemberId
	identity := func(from uint64) []hpack.HeaderField {
		return []hpack.HeaderField{{Name: "coordd-cluster-id", Value: fmt.Sprintf("%x", status.Header.ClusterId)},
			{Name: "coordd-from", Value: fmt.Sprintf("%x", from)}, {Name: "coordd-to", Value: fmt.Sprintf("%x", self)}}
	}
	announce := func(from uint64) *coordpb.SnapshotChunk {
		m, err := proto.Marshal(&raftpb.Message{Type: raftpb.MsgSnap.Enum(), From: &from, To: &self, Term: new(uint64(1000)),
			Snapshot: &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: new(uint64(1 << 40)), Term: new(uint64(1000)), ConfState: &raftpb.ConfState{Voters: []uint64{from, self}}}}})
		if err != nil {
			t.Fatal(err)
		}
		return &coordpb.SnapshotChunk{Message: m, Total: 512 * mib} // more than the member may keep in memory
	}
	chunk := func(size int) []byte { return framed(&coordpb.SnapshotChunk{Data: bytes.Repeat([]byte("x"), size)}) }
	for name, end := range map[string]struct {
		from  uint64 // different ones: a member sends one store at a time, and gRPC may respond before a call ends
		bytes []byte
		code  string
	}{
		"no announcement":       {7, framed(&coordpb.SnapshotChunk{Data: []byte("x")}), "3"},
		"announced twice":       {8, framed(announce(8)), "3"},
		"noise":                 {9, prefixed(false, 4, []byte("\xff\xff\xff\xff")), "13"},
		"a chunk of 4 GiB":      {10, prefixed(false, 1<<32-1, []byte("x")), "8"},
		"another sum":           {11, framed(&coordpb.SnapshotChunk{Sha256: make([]byte, 32)}), "15"},
		"the end without a sum": {12, nil, "3"},
	} {
		t.Run(name, func(t *testing.T) {
			w := connect(t, hostOf(s.member.PeerURL))
			stream, err := w.open("/coordpb.Peer/InstallSnapshot", identity(end.from)...)
			if err != nil {
				t.Fatal(err)
			}
			begun := append(framed(announce(end.from)), chunk(32<<10)...) // fits into the first window: nothing is read before the status
			if name == "no announcement" {
				begun = nil
			}
			if err := w.data(stream, true, append(begun, end.bytes...)); err != nil {
				t.Logf("the server closed the connection: %v", err)
			}
			if code, message := w.grpcStatus(t, stream); code != end.code {
				t.Errorf("the member answered %s %q, want %s", code, message, end.code)
			}
		})
	}
	s.endure(t, 96*mib, func(t *testing.T) func() {
		var conns []*wire
		for i := range 8 {
			w := connect(t, hostOf(s.member.PeerURL))
			conns = append(conns, w)
			from := uint64(100 + i)
			stream, err := w.open("/coordpb.Peer/InstallSnapshot", identity(from)...)
			if err != nil {
				t.Fatal(err)
			}
			_ = w.data(stream, false, framed(announce(from))) // the next write fails too
			flood(strength(40, 400), func(int) error { return w.data(stream, false, chunk(256<<10)) })
		}
		return closeAll(conns)
	})
	s.witness.await(t, 3)
}
