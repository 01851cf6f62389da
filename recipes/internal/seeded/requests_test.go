package seeded

import (
	"context"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// requestTimeout is how long both stores wait for the cluster before they give up a request.
const requestTimeout = 7 * time.Second

// serveCall carries each unary call to the member and back. In half of the calls the member does not notice that the
// caller gives up. So a member that was frozen applies requests long after that.
func (m *member) serveCall(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.network.oneIn(2) {
		ctx = context.WithoutCancel(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(m.process, cancel)()
	m.logf("%s sends %s to %s", clientOf(ctx), info.FullMethod[strings.LastIndexByte(info.FullMethod, '/')+1:], m)
	if err := m.admit(ctx); err != nil {
		return nil, err
	}
	response, err := handle(ctx, request)
	if !m.travel(ctx) {
		return nil, rpctypes.ErrGRPCStopped
	}
	return response, err
}

// loseReplies loses the replies to some calls that a member has executed, while w.losesReplies is set.
func (w *world) loseReplies(
	ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	err := invoke(ctx, method, request, reply, conn, opts...)
	w.inside(func() {
		if err == nil && w.losesReplies && w.network.oneIn(10) {
			err = status.Error(codes.Unavailable, "the reply is lost")
		}
	})
	return err
}

// travel waits until a message has passed between the client and the member.
func (m *member) travel(ctx context.Context) bool {
	bothRun := func() bool { return m.runs() && !m.frozen[clientOf(ctx)] }
	return m.sleep(ctx, m.network.upTo(latency)) && m.await(ctx, bothRun)
}

// admit waits for the arrival of a call or a stream, and refuses it if it requires a leader that the member lacks.
func (m *member) admit(ctx context.Context) error {
	switch {
	case !m.travel(ctx):
		return rpctypes.ErrGRPCStopped
	case requiresLeader(ctx) && m.isAloneFor(refusesAfter):
		return rpctypes.ErrGRPCNoLeader
	}
	return nil
}

func requiresLeader(ctx context.Context) bool {
	return slices.Contains(metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey), rpctypes.MetadataHasLeader)
}

func clientOf(ctx context.Context) string {
	name, _, _ := strings.Cut(metadata.ValueFromIncomingContext(ctx, "user-agent")[0], " ")
	return name
}

// awaitCluster waits for something that depends on other members.
func (m *member) awaitCluster(ctx context.Context, ready func() bool) error {
	if ctx.Err() == nil && ready() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if !m.await(ctx, ready) {
		return rpctypes.ErrGRPCTimeout
	}
	return nil
}

// awaitCommitted waits until the member has applied all that is committed now.
func (m *member) awaitCommitted(ctx context.Context) error {
	revision := m.store.Revision
	return m.awaitCluster(ctx, func() bool { return m.applied >= revision })
}

// linearize waits until the member's own copy is good for a linearizable read.
func (m *member) linearize(ctx context.Context) error {
	if err := m.awaitCluster(ctx, m.reachesLeader); err != nil {
		return err
	}
	return m.awaitCommitted(ctx)
}

// propose commits a request, and returns when the member has applied it. Without a leader, it is delayed or lost.
func (m *member) propose(ctx context.Context, request proto.Message) (proto.Message, error) {
	lost := !m.reachesLeader() && m.network.oneIn(2)
	if err := m.awaitCluster(ctx, func() bool { return !lost && m.reachesLeader() }); err != nil {
		return nil, err
	}
	response, refusal := m.commit(clientOf(ctx), request)
	if err := m.awaitCommitted(ctx); err != nil {
		return nil, err
	}
	return response, refusal
}

// serveStream passes the requests of a stream to handle, in order. It calls handle with nil whenever due is true.
// It returns the error that ends the stream, io.EOF if the client has closed its side.
func serveStream[Request, Response any](
	m *member, stream grpc.BidiStreamingServer[Request, Response], due func() bool, handle func(*Request) ([]*Response, error),
) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	ctx := stream.Context()
	if err := m.admit(ctx); err != nil {
		return err
	}
	var requests []*Request
	var closed error
	go m.inside(func() {
		for closed == nil {
			var r *Request
			var err error
			m.outside(func() { r, err = stream.Recv() })
			if closed = err; err == nil {
				requests = append(requests, r)
			}
			m.changed.Broadcast()
		}
	})
	needsLeader := requiresLeader(ctx)
	leaderless := func() bool { return needsLeader && m.isAloneFor(endsStreamsAfter) }
	for m.await(ctx, func() bool { return m.runs() && (len(requests) > 0 || closed != nil || due() || leaderless()) }) {
		var r *Request
		switch {
		case leaderless():
			return rpctypes.ErrGRPCNoLeader
		case len(requests) > 0:
			r, requests = requests[0], requests[1:]
		case closed != nil:
			return closed
		}
		responses, err := handle(r)
		if (len(responses) > 0 || err != nil) && !m.travel(ctx) {
			break
		}
		for _, response := range responses {
			m.outside(func() { err = stream.Send(response) })
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}
