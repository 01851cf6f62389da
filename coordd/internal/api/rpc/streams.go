package rpc

import (
	"context"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

// stream is the interceptor of all streams. It counts a stream, calls handler if the stream is accepted, and ends it when
// there is an endReason.
func (s *Server) stream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	m, began := s.methods[info.FullMethod], time.Now()
	m.started.Add(1)
	s.clients.count(stream.Context(), "stream")
	err := s.accept(stream.Context(), m, nil, func() error {
		ctx, cancel := context.WithCancelCause(s.LongCall(stream.Context()))
		defer cancel(nil)
		check := func() {
			if why := s.endReason(ctx, m); why != nil {
				cancel(why)
			}
		}
		defer s.OnChange(check)()
		check() // something may have changed since the check
		return WithCause(ctx, handler(srv, &servedStream{stream, ctx, m}))
	})
	err = wireErrorOf(m.name, err)
	m.end(err, time.Since(began))
	return err
}

// WithCause replaces an error with the reason why ctx has ended, if it has.
func WithCause(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// endReason returns why a stream must end now, or nil. Handlers that are not method.admin check each message themselves.
func (s *Server) endReason(ctx context.Context, m *method) error {
	l := scopeOf(ctx).identity
	switch {
	case s.Stopping.Err() != nil:
		return raftnode.ErrStopped
	case s.stall.isLeaderless() && RequiresLeader(ctx):
		return raftnode.ErrNoLeader
	case m.data && s.Store.Corrupt(s.MemberID):
		return kvcore.ErrCorrupt
	case m.health:
		return nil
	case l.ended(s.Store.Auth()), l.enabled && !s.Store.Auth().Enabled() && s.admitWithoutUsers(ctx) != nil:
		return errLoginEnded
	case m.admin && l.user != "":
		_, _, err := s.Authorize(ctx, nil)
		return err
	}
	return nil
}

// servedStream is a stream as its handler sees it: with a context that may end before the connection's, and with whole
// keys. It counts the messages.
type servedStream struct {
	grpc.ServerStream
	ctx    context.Context
	method *method
}

func (s *servedStream) Context() context.Context { return s.ctx }

func (s *servedStream) SendMsg(m any) error {
	err := s.ServerStream.SendMsg(s.method.prefix.remove(m.(proto.Message)))
	if err == nil {
		s.method.sent.Add(1)
	}
	return err
}

func (s *servedStream) RecvMsg(into any) error {
	if err := s.ServerStream.RecvMsg(into); err != nil {
		return err
	}
	s.method.received.Add(1)
	if m := into.(proto.Message); s.method.prefix != "" {
		whole := s.method.prefix.add(m)
		proto.Reset(m)
		proto.Merge(m, whole)
	}
	return nil
}

// OnChange calls changed after each change that may concern a long call: of the leader, of alarms, and of users, roles
// or permissions. It also calls it repeatedly during a stall. changed must not block.
// It may still be called once after stop.
func (s *Server) OnChange(changed func()) (stop func()) {
	s.long.Store(&changed, nil)
	return func() { s.long.Delete(&changed) }
}

// notifyChanges calls the functions of OnChange until the server stops, and then once more.
func (s *Server) notifyChanges() {
	ticker := time.NewTicker(s.ElectionTimeout / stallChecks)
	defer ticker.Stop()
	var node, store <-chan struct{}
	for last, changed := false, true; !last; {
		last = s.Stopping.Err() != nil
		if changed { // after a tick, the old channels may have been closed too
			node, store = s.Node.Changed(), s.Store.Changed()
		}
		s.stall.check(time.Now(), stallTimeouts*s.ElectionTimeout)
		if changed || last || s.stall.reason() != nil {
			s.long.Range(func(tell, _ any) bool {
				(*tell.(*func()))()
				return true
			})
		}
		changed = true
		select {
		case <-node:
		case <-store:
		case <-s.Stopping.Done():
		case <-ticker.C:
			changed = false
		}
	}
}

// Await returns nil once done is closed, or the error of ctx.
func Await(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
