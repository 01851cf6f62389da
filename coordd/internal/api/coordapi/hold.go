package coordapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/coordd/internal/api/etcdapi"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
)

// All coord.v1 streams that acquire something work the same way. This member keeps a session alive for the caller,
// acquires, and sends events about both. If the caller disconnects, or this member stops or stalls, the session and its
// keys remain until the TTL ends. An acquisition with the same session and attempt continues from there.

// beatsPerTTL is how many events a caller gets per TTL of its session.
const beatsPerTTL = 4

// maxSlotTokens bounds the tokens that are sent for one semaphore hold.
const maxSlotTokens = 64

type acquisition interface {
	GetName() string
	GetTtlSeconds() int64
	GetReason() string
	GetIdentity() string
	GetSession() int64
	GetAttempt() string
}

type acquire func(ctx context.Context, session *recipes.Session, attempt string) (*recipes.Hold, error)

type holder struct {
	ctx     context.Context // ends with the stream, or when the caller should continue at another member
	stream  grpc.ServerStreamingServer[coordv1.HoldEvent]
	session *recipes.Session
	resumed bool
	attempt string
	ttl     time.Duration // the validity of the session at its start
	holds   atomic.Bool   // set after session and ttl
	beat    <-chan time.Time
	told    *recipes.Holder // who asked for the release, as far as the caller knows
}

// hold serves a stream. It validates the request before it stores anything. try says that take does not wait.
func (s *service) hold(stream grpc.ServerStreamingServer[coordv1.HoldEvent], r acquisition, try bool, take acquire) error {
	options, err := s.checkAcquisition(stream.Context(), r)
	if err != nil {
		return err
	}
	h := holder{stream: stream, resumed: r.GetSession() != 0}
	ctx, cancel := s.UntilStalledAnd(stream.Context(), func() bool { return h.mustMove(s.StuckFor()) })
	defer cancel()
	client, leases := s.etcd.ClientFor(ctx)
	defer client.Close()
	options.Leases = leases
	h.ctx, h.attempt = ctx, cmp.Or(r.GetAttempt(), fmt.Sprintf("%016x%016x", rand.Uint64(), rand.Uint64()))
	if h.resumed {
		h.session, err = recipes.ResumeSession(ctx, client, clientv3.LeaseID(r.GetSession()), options)
	} else {
		h.session, err = recipes.NewSession(ctx, client, options)
	}
	if err != nil {
		return rpc.WithCause(ctx, err)
	}
	// Detach on every return, before the client closes.
	defer h.session.Detach()
	defer context.AfterFunc(ctx, h.session.Detach)()
	h.ttl = h.session.Remaining()
	h.beat = time.Tick(max(h.ttl/beatsPerTTL, time.Millisecond))
	hold, err := h.acquire(try, take)
	if err != nil {
		h.close()
		return rpc.WithCause(ctx, err)
	}
	h.holds.Store(true)
	return rpc.WithCause(ctx, h.follow(hold))
}

// mustMove reports whether the caller must leave a member that has stalled. A waiter leaves at once. A holder stays for half
// of its TTL: all members may lack a leader, and not every caller can resume. It leaves then even if the leader still
// renews its session, because a member that applies nothing would not see that the hold was broken.
func (h *holder) mustMove(stuckFor time.Duration) bool {
	return !h.holds.Load() || h.session.Remaining() < h.ttl/2 || stuckFor > h.ttl/2
}

// checkAcquisition refuses what recipes would refuse, before a session is created.
func (s *service) checkAcquisition(ctx context.Context, r acquisition) (*recipes.SessionOptions, error) {
	options := &recipes.SessionOptions{TTLSeconds: r.GetTtlSeconds(), Identity: cmp.Or(r.GetIdentity(), etcdapi.AddressOf(ctx))}
	options.Defaults()
	mutex := recipes.MutexOptions{Reason: r.GetReason(), Attempt: r.GetAttempt()}
	mutex.Defaults()
	if err := checkName(r.GetName()); err != nil {
		return nil, invalid(err.Error())
	}
	if err := options.Validate(); err != nil {
		return nil, invalid(err.Error())
	}
	if err := mutex.Validate(); err != nil {
		return nil, invalid(err.Error())
	}
	if r.GetSession() != 0 && r.GetAttempt() == "" {
		return nil, invalid("the session has no attempt")
	}
	return options, nil
}

func checkName(name string) error {
	if name == "" || len(name) > recipes.MaxNameBytes {
		return recipes.ErrInvalidName
	}
	return nil
}

// acquire calls take, and sends events while it waits. take gets a context that outlives the call: when the call ends, the
// session is detached and the position in the queue remains.
func (h *holder) acquire(try bool, take acquire) (hold *recipes.Hold, err error) {
	if try {
		return take(context.Background(), h.session, h.attempt)
	}
	begun := &coordv1.Waiting{Session: int64(h.session.Lease()), Attempt: h.attempt}
	if err := h.stream.Send(&coordv1.HoldEvent{Event: &coordv1.HoldEvent_Waiting{Waiting: begun}}); err != nil {
		return nil, err
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		hold, err = take(context.Background(), h.session, h.attempt)
	}()
	for {
		select {
		case <-done:
			return hold, err
		case <-h.beat:
			if failed := h.renewed(); failed != nil {
				h.session.Detach()
				<-done
				return nil, failed
			}
		}
	}
}

// follow sends the grant, and then events about the hold until it ends. It returns nil if the hold was released.
func (h *holder) follow(hold *recipes.Hold) error {
	err := h.stream.Send(&coordv1.HoldEvent{Event: &coordv1.HoldEvent_Granted{Granted: h.granted(hold)}})
	for asked := hold.ReleaseAsked(); err == nil; {
		select {
		case <-h.ctx.Done():
			return context.Cause(h.ctx)
		case <-hold.Context().Done():
			if err = h.releaseAsked(hold); err == nil {
				return h.ended(hold)
			}
		case <-asked:
			asked, err = nil, h.releaseAsked(hold)
		case <-h.beat:
			err = h.renewed()
		}
	}
	return err
}

// releaseAsked tells the caller who asked for the release, unless it knows.
func (h *holder) releaseAsked(hold *recipes.Hold) error {
	by := hold.Asker()
	if by == h.told {
		return nil
	}
	h.told = by
	asked := &coordv1.ReleaseAsked{Identity: by.Identity, Host: by.Host, Reason: by.Reason}
	return h.stream.Send(&coordv1.HoldEvent{Event: &coordv1.HoldEvent_ReleaseAsked{ReleaseAsked: asked}})
}

// ended returns why a hold was lost, or nil if it was released. It ends the session.
func (h *holder) ended(hold *recipes.Hold) error {
	lost := context.Cause(hold.Context())
	if h.ctx.Err() != nil {
		return lost
	}
	if errors.Is(lost, recipes.ErrKeyDeleted) {
		if given, err := hold.GivenUp(h.ctx); err == nil && given {
			lost = nil
		}
	}
	h.close()
	return lost
}

// close ends a session that began with this call. A resumed session stays until its TTL ends: it may hold other
// things that this call does not know.
func (h *holder) close() {
	if h.ctx.Err() == nil && !h.resumed {
		_ = h.session.Close() // if this fails, the session ends with its TTL
	}
}

func (h *holder) granted(hold *recipes.Hold) *coordv1.Granted {
	g := &coordv1.Granted{
		Token: hold.Token().String(), SortKey: hold.Token().SortKey(), Key: hold.Key(), CreateRevision: hold.Token().Revision(),
		Session: int64(h.session.Lease()), Attempt: h.attempt, ValidForMs: h.validForMs(),
	}
	if hold.Token().Fields().Slot == "" {
		return g
	}
	for token := range hold.Tokens() {
		if len(g.SlotTokens) == maxSlotTokens {
			break
		}
		g.SlotTokens = append(g.SlotTokens, token.String())
	}
	return g
}

func (h *holder) renewed() error {
	return h.stream.Send(&coordv1.HoldEvent{Event: &coordv1.HoldEvent_Renewed{Renewed: &coordv1.Renewed{ValidForMs: h.validForMs()}}})
}

func (h *holder) validForMs() uint32 { return uint32(h.session.Remaining().Milliseconds()) }
