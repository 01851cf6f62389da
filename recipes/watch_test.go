package recipes

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/recipes/internal/keys"
)

// The first watch stream delivers nothing, as when the client hangs while it ends a stream. The waiter still gets the
// lock, by another stream.
func TestWaiterSurvivesASilentStream(t *testing.T) {
	var streams atomic.Int32
	deaf := grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		stream, err := streamer(ctx, desc, cc, method, opts...)
		if err != nil || !strings.HasSuffix(method, "/Watch") || streams.Add(1) > 1 {
			return stream, err
		}
		return &alteredStream{stream, func(_ any, err error) error {
			<-stream.Context().Done()
			return err
		}}, nil
	})
	f, away := newFixture(t, deaf), newFixture(t)
	away.options = f.options
	s := openSession(t, f.client, 3) // short, so the session soon stops waiting for an answer
	m := f.mutex(s, "one")
	holder := away.lock(away.mutex(away.session, "one"))
	waiting := f.lockLater(t.Context(), m)
	away.awaitQueue(m, 2)
	away.unlock(holder)
	f.unlock(f.await(waiting))
}

// The member that serves the session's watches hangs: it sends nothing and breaks no connection. The session still sees
// what happens, by another stream.
func TestSilentStreamIsReplaced(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	e := f.election(f.session)
	m := &mute{e.path + keys.HoldersDir, make(chan struct{})}
	leader := f.campaign(e, "first")
	next := f.campaignLater(t.Context(), f.election(openSession(t, dial(t, startServer(t), m.option()), 3)), "second")
	<-m.fallen
	f.resign(leader)
	f.resign(f.awaitTerm(next))
}

// mute silences the stream of a client's watches as soon as it has created a watch of a key with the prefix.
type mute struct {
	prefix string
	fallen chan struct{} // closed when the stream falls silent
}

func (m *mute) option() grpc.DialOption {
	return grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		stream, err := streamer(ctx, desc, cc, method, opts...)
		select {
		case <-m.fallen:
			return stream, err
		default:
		}
		if err == nil && strings.HasSuffix(method, "/Watch") {
			stream = &muteStream{ClientStream: stream, mute: m}
		}
		return stream, err
	})
}

type muteStream struct {
	grpc.ClientStream
	mute   *mute
	awaits atomic.Bool // the next answer is for that watch
}

// SendMsg is called for one creation at a time: the client waits for the answer to each.
func (s *muteStream) SendMsg(m any) error {
	if create := m.(*pb.WatchRequest).GetCreateRequest(); create != nil {
		s.awaits.Store(strings.HasPrefix(string(create.Key), s.mute.prefix))
	}
	return s.ClientStream.SendMsg(m)
}

func (s *muteStream) RecvMsg(m any) error {
	select {
	case <-s.mute.fallen:
		<-s.Context().Done()
		return s.Context().Err()
	default:
	}
	err := s.ClientStream.RecvMsg(m)
	if err == nil && m.(*pb.WatchResponse).Created && s.awaits.Load() {
		close(s.mute.fallen)
	}
	return err
}
