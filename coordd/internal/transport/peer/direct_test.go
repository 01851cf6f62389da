package peer_test

import (
	"bufio"
	"encoding/binary"
	"net"
	"net/http"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/proto/coordpb"
)

// bothWays runs a test with a member that accepts a connection for messages, and with one behind a proxy that accepts
// only gRPC.
func bothWays(t *testing.T, test func(*testing.T, *receiver)) {
	for name, onlyGRPC := range map[string]bool{"connection": false, "gRPC": true} {
		t.Run(name, func(t *testing.T) {
			r := newReceiver(t)
			r.onlyGRPC.Store(onlyGRPC)
			test(t, r)
		})
	}
}

// awaitDirect waits until a transport has opened the connection for its messages, if it can.
func (r *receiver) awaitDirect() {
	r.t.Helper()
	if !r.onlyGRPC.Load() {
		await(r.t, r.direct)
	}
}

// ways send bob an encoded message from alice, on a new stream and on its connection, and return his answer.
var ways = map[string]func(t *testing.T, r *receiver, message []byte) error{
	"gRPC": func(t *testing.T, r *receiver, message []byte) error {
		stream, err := r.client().Messages(identify(t, cluster, alice, bob))
		if err != nil {
			t.Fatal(err)
		}
		_ = stream.Send(&coordpb.MessageBatch{Messages: [][]byte{message}}) // CloseAndRecv returns the error
		_, err = stream.CloseAndRecv()
		return err
	},
	"connection": func(t *testing.T, r *receiver, message []byte) error {
		stream, ticket := r.accepted(t)
		conn, code := r.upgrade(ticket)
		if code != http.StatusSwitchingProtocols {
			t.Fatalf("bob refuses the connection with the status %d", code)
		}
		if err := stream.Send(&coordpb.MessageBatch{}); err != nil {
			t.Fatal(err)
		}
		_, _ = conn.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(message))), message...)) // bob may stop reading
		_, err := stream.CloseAndRecv()
		return err
	},
}

// upgrade opens a connection for messages, and returns the status of the answer, or 0 without one.
func (r *receiver) upgrade(ticket string) (net.Conn, int) {
	r.t.Helper()
	conn, err := net.Dial("tcp", r.address)
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { conn.Close() })
	request, err := http.NewRequest(http.MethodGet, "http://"+r.address, nil)
	if err != nil {
		r.t.Fatal(err)
	}
	request.Header.Set("coordd-ticket", ticket)
	if err := request.Write(conn); err != nil {
		r.t.Fatal(err)
	}
	response, err := http.ReadResponse(bufio.NewReader(conn), request)
	if err != nil {
		return conn, 0
	}
	return conn, response.StatusCode
}

// accepted opens a message stream from alice, and returns it with its ticket.
func (r *receiver) accepted(t *testing.T) (grpc.ClientStreamingClient[coordpb.MessageBatch, coordpb.MessagesEnd], string) {
	t.Helper()
	stream, err := r.client().Messages(identify(t, cluster, alice, bob))
	if err != nil {
		t.Fatal(err)
	}
	header, err := stream.Header()
	if err != nil {
		t.Fatal(err)
	}
	return stream, header.Get("coordd-ticket")[0]
}

// Only the member that bob has accepted knows the ticket. It is valid once, and until the end of the stream.
func TestTicketsOfConnections(t *testing.T) {
	r := newReceiver(t)
	_, ticket := r.accepted(t)
	for _, c := range []struct {
		ticket string
		want   int
	}{{"", http.StatusNotFound}, {ticket + "x", http.StatusNotFound}, {ticket, http.StatusSwitchingProtocols}, {ticket, http.StatusNotFound}} {
		if _, code := r.upgrade(c.ticket); code != c.want {
			t.Errorf("the ticket %q: status %d, want %d", c.ticket, code, c.want)
		}
	}
	eventually(t, func() bool { // the server may notice the end of a stream a little later than its caller
		stream, ticket := r.accepted(t)
		if _, err := stream.CloseAndRecv(); err != nil {
			t.Fatal(err)
		}
		_, code := r.upgrade(ticket)
		return code == http.StatusNotFound
	})
}

// If only one of the two connections breaks, both are opened again.
func TestBrokenConnectionIsReplaced(t *testing.T) {
	r, tr := newReceiver(t), newTransport(t, nil)
	tr.add(r)
	for index := range uint64(3) {
		conn := await(t, r.direct)
		tr.connected()
		tr.Send([]*raftpb.Message{message(raftpb.MsgHeartbeat, index)})
		for r.next().GetIndex() != index { // earlier ones may have waited for the connection
		}
		conn.Close()
		eventually(t, func() bool {
			tr.Send([]*raftpb.Message{message(raftpb.MsgHeartbeat, index)}) // raft sends heartbeats all the time
			return len(tr.unreachable) > 0
		})
		await(t, tr.unreachable)
		if id := await(t, r.hungUp); id != alice {
			t.Errorf("HungUp was called for member %x, want alice", id)
		}
	}
}
