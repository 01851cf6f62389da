package recipes

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/retry"
)

// perform runs one call of a recipe, which ends with the session at the latest. what names the call in errors.
func (s *Session) perform(ctx context.Context, what string, call func(context.Context) error) error {
	err := errors.Join(s.Valid(), ctx.Err())
	if err == nil {
		joined, stop := contexts.Merge(ctx, s.ctx)
		defer stop()
		err = call(joined)
	}
	if err != nil {
		return fmt.Errorf("recipes: %s: %w", what, err)
	}
	return nil
}

// Bounds of the backoff between the tries of a request.
const (
	minBackoff = 20 * time.Millisecond
	maxBackoff = 500 * time.Millisecond
	// minElectionBackoff is shorter, because coordd replaces a leader whose process has ended within milliseconds. If the
	// store stays without a leader, a request costs it three more tries.
	minElectionBackoff = minBackoff / 8
	// maxNoUsersBackoff is longer, because only an operator can bring the users of a cluster back.
	maxNoUsersBackoff = 5 * time.Second
)

// nextBackoff returns the backoff after a try that has failed. last is the backoff before that try, or 0.
func nextBackoff(last time.Duration, failed error) time.Duration {
	least, most := minBackoff, maxBackoff
	switch {
	case isElection(failed):
		least = minElectionBackoff
	case errors.Is(failed, storeerr.ErrNoUsers):
		least, most = maxBackoff, maxNoUsersBackoff
	}
	return min(max(2*last, least), most)
}

// maxRacePause is well below tryTimeout, so that a pause is not taken for a silent store.
const maxRacePause = time.Second

// giveWay pauses a caller that keeps losing races, for a random time whose bound doubles with each loss. Otherwise each of n
// racers would send n requests. It reports false if ctx ends first.
func giveWay(ctx context.Context, losses int, roundTrip time.Duration) bool {
	const maxDoublings = 10
	bound := max(roundTrip, time.Millisecond) << min(losses, maxDoublings)
	return retry.Sleep(ctx, rand.N(min(bound, maxRacePause)))
}

// isElection reports whether a member has answered that it has no leader, or a new one.
func isElection(err error) bool {
	return storeerr.Is(err, rpctypes.ErrNoLeader) || storeerr.Is(err, rpctypes.ErrLeaderChanged)
}

// retry repeats a request until it is answered, refused permanently or finds ownership lost, or until ctx ends. op must be
// safe to repeat.
func (s *Session) retry(ctx context.Context, op func(context.Context) error) error {
	if s.attached {
		err := op(ctx)
		if errors.Is(err, context.Canceled) && ctx.Err() != nil {
			return context.Cause(ctx) // such as the loss of the entry
		}
		return err
	}
	var backoff time.Duration
	for {
		err := s.try(ctx, op)
		if storeerr.Is(err, rpctypes.ErrLeaseNotFound) {
			s.end(ErrLeaseGone)
			return context.Cause(s.ctx)
		}
		if err == nil || storeerr.IsPermanent(err) || isDefinite(err) {
			return err
		}
		backoff = nextBackoff(backoff, err)
		if err := s.backoffAfter(ctx, backoff, err); err != nil {
			return err
		}
		if backoff > minBackoff && !isTransientRefusal(err) {
			s.skipUnresponsiveMember(ctx)
		}
	}
}

// skipUnresponsiveMember lets the next request go to the endpoint after one that does not answer. In a client of clientv3.New,
// all requests take turns at the endpoints, and renewals have the same period as tries. So without this, each try of a
// request can reach the same member.
func (s *Session) skipUnresponsiveMember(ctx context.Context) {
	if !s.hasSeveralEndpoints() {
		return
	}
	for range s.client.Endpoints() {
		probe, cancel := context.WithTimeout(ctx, s.hedgeDelay())
		_, err := s.client.Get(probe, EpochKey, clientv3.WithCountOnly())
		cancel()
		if err != nil {
			return
		}
	}
}

// backoffAfter is wait after a try that has failed. Its error also says if a member has rejected the request.
func (s *Session) backoffAfter(ctx context.Context, d time.Duration, failed error) error {
	err := s.backoff(ctx, d)
	if errors.Is(err, context.DeadlineExceeded) && storeerr.Is(failed, rpctypes.ErrAuthFailed) {
		return fmt.Errorf("%w while waiting for a new password: %w", err, rpctypes.ErrAuthFailed)
	}
	if errors.Is(err, context.DeadlineExceeded) && errors.Is(failed, storeerr.ErrNoUsers) {
		return fmt.Errorf("%w: %w", err, failed)
	}
	if err != nil && isTransientRefusal(failed) {
		return fmt.Errorf("%w (last answer: %v)", err, failed)
	}
	return err
}

// backoff waits for d. If ctx ends before, it returns why.
func (s *Session) backoff(ctx context.Context, d time.Duration) error {
	if retry.Sleep(ctx, d) {
		return nil
	}
	return s.explain(context.Cause(ctx))
}

// untilAnswered repeats a request only after a transient error, for example because the member hangs or has no
// leader. op must be safe to repeat.
func (s *Session) untilAnswered(ctx context.Context, op func(context.Context) error) error {
	var backoff time.Duration
	for {
		err := s.try(ctx, op)
		if !storeerr.IsTransient(err) {
			return err
		}
		backoff = nextBackoff(backoff, err)
		if err := s.backoffAfter(ctx, backoff, err); err != nil {
			return err
		}
	}
}

// dialErrorTimeout limits the request that finds out why there is no connection.
const dialErrorTimeout = 50 * time.Millisecond

// explain adds to a timeout error why there is no connection: etcd's client retries without reporting the reason.
func (s *Session) explain(err error) error {
	conn := s.client.ActiveConnection()
	if conn == nil || conn.GetState() == connectivity.Ready || !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), dialErrorTimeout)
	defer cancel()
	_, why := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte(EpochKey), Serializable: true})
	if status.Code(why) != codes.Unavailable {
		return err
	}
	return fmt.Errorf("%w: %s", err, status.Convert(why).Message())
}

// maxRequests bounds how many requests of a session are in flight. Thousands of goroutines may call at the same moment.
// If all of them ran at once, a renewal would wait for each of them at every step, from the timer to the reply.
const maxRequests = 100

// try sends a request once. A member without a leader refuses it at once, so that the next try can go to another one.
func (s *Session) try(ctx context.Context, op func(context.Context) error) error {
	select {
	case s.requests <- struct{}{}:
		defer func() { <-s.requests }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, s.requestTimeout())
	defer cancel()
	return op(clientv3.WithRequireLeader(ctx))
}

// requestTimeout limits one try of a request, so that the next try can leave an unresponsive endpoint. It is long for
// an attached session, whose callers have limits of their own.
func (s *Session) requestTimeout() time.Duration {
	if s.attached {
		return attachedRequestTimeout
	}
	return min(s.validity()/3, maxRequestTimeout)
}

const (
	maxRequestTimeout      = 5 * time.Second
	attachedRequestTimeout = time.Hour
)
