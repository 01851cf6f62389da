package peer_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"path"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/coordd/internal/transport/clientconn"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

const (
	cluster = 0xc1
	alice   = 0xa1 // the sending member
	bob     = 0xb0 // the receiving member
	eve     = 0xe0 // removed
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// call is a caller and its peer URLs.
type call struct {
	from uint64
	urls []string
}

// receiver is a member's server side on a loopback socket.
type receiver struct {
	t       *testing.T
	fs      *disk.Memory
	dir     *snap.Dir
	stepped chan *raftpb.Message
	step    func(context.Context, *raftpb.Message) error
	refuses bool // raft refuses snapshots
	store   *kvcore.Store
	applied uint64 // the last entry that it reports as applied
	called  chan call
	hungUp  chan uint64
	server  *grpc.Server
	http    *http.Server
	running sync.WaitGroup
	address string

	aliceRemoved atomic.Bool
	isTooOld     atomic.Bool
	breaks       atomic.Bool   // a store that it sends fails after the first data
	onlyGRPC     atomic.Bool   // refuse connections for messages
	direct       chan net.Conn // connections for messages
}

func newReceiver(t *testing.T) *receiver {
	fs := disk.NewMemory()
	dir, err := snap.Open(largeDisk{fs}, "/data/member/snap")
	if err != nil {
		t.Fatal(err)
	}
	taken, err := local.TakePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	r := &receiver{t: t, fs: fs, dir: dir, stepped: make(chan *raftpb.Message, 1<<16), called: make(chan call, 1<<10), hungUp: make(chan uint64, 1<<10), direct: make(chan net.Conn, 1<<10), address: fmt.Sprintf("127.0.0.1:%d", taken[0])}
	r.step = func(_ context.Context, m *raftpb.Message) error {
		r.stepped <- m
		return nil
	}
	r.store = storeOf(t)
	r.start()
	t.Cleanup(func() { r.stop() })
	return r
}

// largeDisk reports its size, so that a receiver checks its room.
type largeDisk struct{ disk.FS }

func (largeDisk) Space(string) disk.Space { return disk.Space{Free: 1 << 40, Total: 1 << 40} }

func (r *receiver) start() {
	r.t.Helper()
	listener, err := net.Listen("tcp", r.address)
	if err != nil {
		r.t.Fatal(err)
	}
	r.server = grpc.NewServer(append(peer.ServerOptions(), grpc.StreamInterceptor(
		func(server any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
			return handle(server, breakable{stream, &r.breaks})
		}))...)
	server := &peer.Server{
		Self:           peer.Self{ClusterID: cluster, MemberID: bob, Logger: slog.New(slog.DiscardHandler), Store: r.store, Snaps: r.dir},
		PeerServer:     requests{applied: r.applied, isTooOld: &r.isTooOld},
		AwaitCommitted: func(context.Context) error { _, err := r.store.Flush(); return err },
		Step:           r.step,
		Called:         func(from uint64, o peer.Origin) { r.called <- call{from, o.URLs} },
		HungUp:         func(from uint64) { r.hungUp <- from },
		StepSnapshot:   func(m *raftpb.Message) (bool, error) { return !r.refuses, r.step(r.t.Context(), m) },
		Removed:        func(id uint64) bool { return id == eve || id == alice && r.aliceRemoved.Load() },
	}
	coordpb.RegisterPeerServer(r.server, server)
	accepts := clientconn.Protocols{Clear: true, GRPC: true, HTTP: true}
	mux := clientconn.NewMux(listener, accepts, nil, slog.New(slog.DiscardHandler))
	var hijacked sync.Map // connections by their remote address
	r.http = &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if r.onlyGRPC.Load() {
			http.Error(w, "a proxy for gRPC", http.StatusBadGateway)
			return
		}
		server.ServeHTTP(w, request)
		if conn, ok := hijacked.LoadAndDelete(request.RemoteAddr); ok {
			r.direct <- conn.(net.Conn) // after the answer: without it, the caller stays with gRPC
		}
	}), ConnState: func(conn net.Conn, state http.ConnState) {
		if state == http.StateHijacked {
			hijacked.Store(conn.RemoteAddr().String(), conn)
		}
	}}
	r.running.Go(func() { _ = mux.Run() }) // it ends with the test
	r.running.Go(func() { r.server.Serve(mux.GRPC()) })
	r.running.Go(func() { r.http.Serve(mux.HTTP()) })
}

// breakable is a stream that can fail after the first data of a store.
type breakable struct {
	grpc.ServerStream
	breaks *atomic.Bool
}

func (b breakable) SendMsg(m any) error {
	err := b.ServerStream.SendMsg(m)
	if chunk, _ := m.(*coordpb.StoreChunk); len(chunk.GetData()) > 0 && b.breaks.Load() {
		err = errors.New("the disk cannot be read")
	}
	return err
}

// requests has bob's answers to requests.
type requests struct {
	coordpb.UnimplementedPeerServer
	applied  uint64
	isTooOld *atomic.Bool
}

func (r requests) State(context.Context, *coordpb.StateRequest) (*coordv1.MemberState, error) {
	return &coordv1.MemberState{
		Status: &pb.StatusResponse{RaftAppliedIndex: r.applied}, KnowsMirroredLocks: true, KnowsMirroredElections: !r.isTooOld.Load(),
	}, nil
}

func (requests) Members(context.Context, *coordpb.MembersRequest) (*coordpb.MembersResponse, error) {
	return &coordpb.MembersResponse{ClusterId: cluster, Members: []*coordpb.Member{{Id: bob, Name: "bob"}}}, nil
}

func (requests) HasRun(ctx context.Context, _ *coordpb.HasRunRequest) (*coordpb.HasRunResponse, error) {
	return &coordpb.HasRunResponse{HasRun: peer.Caller(ctx) == alice, ClusterHasRun: true}, nil
}

func (requests) LeaseRenew(_ context.Context, r *coordpb.LeaseRenewRequest) (*coordpb.LeaseRenewResponse, error) {
	switch r.GetId() {
	case 7:
		return &coordpb.LeaseRenewResponse{TtlSeconds: 30}, nil
	case 8:
		return nil, status.Error(codes.FailedPrecondition, "not in sync")
	}
	return nil, errors.New("not the leader")
}

func (requests) MemberReplace(_ context.Context, r *coordpb.MemberReplaceRequest) (*coordpb.MemberReplaceResponse, error) {
	if r.GetId() == 7 {
		return &coordpb.MemberReplaceResponse{Id: 8, Members: []*coordpb.Member{{Id: 8, PeerUrls: r.GetPeerUrls(), IsLearner: true}}}, nil
	}
	return nil, status.Error(codes.FailedPrecondition, "no quorum")
}

func (r *receiver) stop() {
	r.server.Stop()
	r.http.Close()
	r.running.Wait()
}

func (r *receiver) next() *raftpb.Message { return await(r.t, r.stepped) }

type snapshotReport struct {
	id uint64
	ok bool
}

// transport is a Transport with reports that a test can await.
type transport struct {
	*peer.Transport
	t           *testing.T
	unreachable chan uint64
	snapshots   chan snapshotReport
	removed     chan struct{}
	conflicts   chan bool // true when a conflict begins, false when it is over
}

func newTransport(t *testing.T, change func(*peer.Config)) *transport {
	tr := &transport{t: t, unreachable: make(chan uint64, 1<<16), snapshots: make(chan snapshotReport, 1<<10), removed: make(chan struct{}, 1<<10)}
	tr.conflicts = make(chan bool, 1<<10)
	c := peer.Config{
		Self:               peer.Self{ClusterID: cluster, MemberID: alice, Logger: slog.New(slog.DiscardHandler), StuckAfter: time.Minute, Store: storeOf(t)},
		Origin:             func() peer.Origin { return peer.Origin{URLs: []string{"http://alice:1", "http://älice:2"}} },
		ReportUnreachable:  func(id uint64) { tr.unreachable <- id },
		ReportSnapshot:     func(id uint64, ok bool) { tr.snapshots <- snapshotReport{id, ok} },
		ReportConflict:     func(uint64, int64) { tr.conflicts <- true },
		ReportConflictOver: func(uint64) { tr.conflicts <- false },
		Removed:            func(uint64) { tr.removed <- struct{}{} },
	}
	if change != nil {
		change(&c)
	}
	tr.Transport = peer.New(c)
	t.Cleanup(tr.Stop)
	return tr
}

func (tr *transport) add(r *receiver) {
	tr.t.Helper()
	if err := tr.Add(bob, []string{"http://" + r.address}); err != nil {
		tr.t.Fatal(err)
	}
}

// connected waits until bob has accepted the stream.
func (tr *transport) connected() {
	tr.t.Helper()
	eventually(tr.t, func() bool { return !tr.ActiveSince(bob).IsZero() })
}

func await[T any](t *testing.T, c <-chan T) T {
	t.Helper()
	select {
	case v := <-c:
		return v
	case <-time.After(time.Minute):
		t.Fatal("no value came within a minute")
		panic("unreachable")
	}
}

func eventually(t *testing.T, done func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !done(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the condition did not become true within a minute")
		}
	}
}

func message(kind raftpb.MessageType, index uint64) *raftpb.Message {
	return &raftpb.Message{Type: new(kind), From: new(uint64(alice)), To: new(uint64(bob)), Term: new(uint64(5)), Index: new(index)}
}

// appendOf is a MsgApp with one entry of size bytes after index.
func appendOf(index uint64, size int) *raftpb.Message {
	m := message(raftpb.MsgApp, index)
	m.LogTerm = new(uint64(5))
	m.Entries = []*raftpb.Entry{{Index: new(index + 1), Term: new(uint64(5)), Data: make([]byte, size)}}
	return m
}

func snapshotMessage(index uint64) *raftpb.Message {
	m := message(raftpb.MsgSnap, 0)
	m.Snapshot = &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{
		Index: new(index), Term: new(uint64(4)), ConfState: &raftpb.ConfState{Voters: []uint64{alice, bob}},
	}}
	return m
}

// storeOf returns a store that has written these values, and ends at index 20, term 5.
func storeOf(t *testing.T, values ...string) *kvcore.Store {
	t.Helper()
	s, err := kvcore.Open(backend.NewMemory(), kvcore.Defaults())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() }) // it waits until every snapshot is closed
	if err := s.Bootstrap(5, 19, &raftpb.ConfState{Voters: []uint64{alice, bob}}, []*coordpb.Member{{Id: alice}, {Id: bob}}); err != nil {
		t.Fatal(err)
	}
	var puts []proto.Message
	for _, v := range values {
		puts = append(puts, &pb.PutRequest{Key: []byte("k"), Value: []byte(v)})
	}
	s.Apply(20, 5, puts)
	if _, err := s.Flush(); err != nil {
		t.Fatal(err)
	}
	return s
}

// contentOf returns the file of a store, or the delta after a revision other than 0.
func contentOf(t *testing.T, s *kvcore.Store, after int64) []byte {
	t.Helper()
	snapshot, err := s.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer snapshot.Close()
	var content io.WriterTo = snapshot
	if after > 0 {
		content, _ = snapshot.DeltaAfter(after)
	}
	var b bytes.Buffer
	if _, err := content.WriteTo(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func (r *receiver) read(name string) []byte {
	r.t.Helper()
	f, err := r.fs.Open(path.Join("/data/member/snap", name))
	if err != nil {
		r.t.Fatal(err)
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		r.t.Fatal(err)
	}
	data, err := io.ReadAll(io.NewSectionReader(f, 0, size))
	if err != nil {
		r.t.Fatal(err)
	}
	return data
}

// empty reports whether the snapshot directory has no files.
func (r *receiver) empty() bool {
	r.t.Helper()
	names, err := r.fs.List("/data/member/snap")
	if err != nil {
		r.t.Fatal(err)
	}
	return len(names) == 0
}
