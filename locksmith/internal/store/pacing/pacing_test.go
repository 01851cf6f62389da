package pacing

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	never       = time.Hour
	maxInterval = 2*maxLatency + promptAnswer
)

var errUnreachable = status.Error(codes.DeadlineExceeded, "latest balancer error: connection refused")

type client struct {
	*pacer
	own  grpc.ClientConn
	sent atomic.Int64
}

// call makes a request with a timeout of three seconds, whose answer takes some time.
func (c *client) call(conn *grpc.ClientConn, latency time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	return c.intercept(ctx, "", nil, nil, conn, func(ctx context.Context, _ string, _, _ any, _ *grpc.ClientConn, _ ...grpc.CallOption) error {
		c.sent.Add(1)
		select {
		case <-time.After(latency):
			return nil
		case <-ctx.Done():
			return errUnreachable
		}
	})
}

// sendsAtOnce returns how many of five simultaneous requests leave without a delay.
func (c *client) sendsAtOnce(latency time.Duration) int64 {
	var calls sync.WaitGroup
	defer calls.Wait()
	c.sent.Store(0)
	for range 5 {
		calls.Go(func() { _ = c.call(&c.own, latency) })
	}
	synctest.Wait()
	return c.sent.Load()
}

func TestPacesUntilAnswersArePrompt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &client{pacer: newPacer()}
		for _, step := range []struct {
			when    string
			latency time.Duration
			want    int64
		}{
			{"at first", never, 5},
			{"after a timeout", 2 * promptAnswer, 1},
			{"after slow answers", time.Millisecond, 1},
			{"after prompt answers", time.Second, 5},
		} {
			if got := c.sendsAtOnce(step.latency); got != step.want {
				t.Errorf("%s, %d requests leave at once, want %d", step.when, got, step.want)
			}
			time.Sleep(maxInterval)
		}
	})
}

func TestKeepsTryingAndSaysWhy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &client{pacer: newPacer()}
		for end := time.Now().Add(100 * maxInterval); time.Now().Before(end); {
			if err := c.call(&c.own, never); status.Convert(err).Message() != status.Convert(errUnreachable).Message() {
				t.Fatalf("a request ends with %v", err)
			}
		}
		if n := c.sent.Load(); n < 70 || n > 200 {
			t.Errorf("the client has sent %d requests, want one in about 6 s", n)
		}
	})
}

func TestOneSlowMemberPacesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &client{pacer: newPacer()}
		go func() { _ = c.call(&c.own, time.Second) }()
		_ = c.call(&c.own, never)
		_ = c.call(new(grpc.ClientConn), never)
		if got := c.sendsAtOnce(time.Second); got != 5 {
			t.Errorf("%d requests leave at once, want all", got)
		}
	})
}

func TestSlowLinkIsNotPacedForEver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &client{pacer: newPacer()}
		_ = c.call(&c.own, never)
		time.Sleep(maxInterval)
		for range maxPacedAnswers {
			_ = c.call(&c.own, 2*promptAnswer)
		}
		if got := c.sendsAtOnce(2 * promptAnswer); got != 5 {
			t.Errorf("%d requests leave at once, want all", got)
		}
	})
}
