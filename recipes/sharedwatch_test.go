package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/coordtest"
)

// A held lock needs no goroutine, and its loss is still noticed.
func TestHoldsNeedNoGoroutines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := coordtest.Start(t)
		session, other := openSession(t, server.NewClient(t).Client, 60), server.NewClient(t)
		var holds recipes.Holds
		hold := func(n int) {
			for range n {
				h, err := recipes.NewMutex(session, fmt.Sprint(len(holds)), nil).Lock(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				holds = append(holds, h)
			}
			time.Sleep(time.Second) // of the bubble's clock: now all are watched
			synctest.Wait()
		}
		hold(1)
		before := runtime.NumGoroutine()
		hold(1000)
		if now := runtime.NumGoroutine(); now > before+10 {
			t.Errorf("1,000 more holds need %d more goroutines", now-before)
		}
		for _, h := range holds {
			if _, err := other.Delete(t.Context(), h.Key()); err != nil {
				t.Fatal(err)
			}
		}
		for _, h := range holds {
			<-h.Context().Done()
			if !errors.Is(h.Valid(), recipes.ErrKeyDeleted) {
				t.Errorf("after its key was deleted, a hold ended with %v", h.Valid())
			}
		}
	})
}

// A member stops answering on the stream that watches the holds, without breaking it. The session notices that, and that
// a hold was lost meanwhile.
func TestLossBehindASilentStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ttlSeconds = 3
		server, silent := coordtest.Start(t), &silentWatches{}
		config := server.NewLine().Config()
		config.DialOptions = append(config.DialOptions, grpc.WithChainStreamInterceptor(silent.intercept))
		session := openSession(t, dial(t, config), ttlSeconds)
		hold, err := recipes.NewMutex(session, "one", nil).Lock(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		silent.now.Store(true)
		begun := time.Now()
		if _, err := server.NewClient(t).Delete(t.Context(), hold.Key()); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if hold.Valid() != nil {
			t.Fatal("the loss was not silent")
		}
		silent.now.Store(false) // for later streams
		<-hold.Context().Done()
		if took := time.Since(begun); took > 5*ttlSeconds*time.Second || !errors.Is(hold.Valid(), recipes.ErrKeyDeleted) {
			t.Errorf("the hold ended after %v with %v", took, hold.Valid())
		}
	})
}

// silentWatches loses all that the store says on streams of watches from a moment on.
type silentWatches struct{ now atomic.Bool }

func (w *silentWatches) intercept(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	stream, err := streamer(ctx, desc, cc, method, opts...)
	if err == nil && strings.HasSuffix(method, "/Watch") {
		stream = &silentStream{ClientStream: stream, watches: w}
	}
	return stream, err
}

type silentStream struct {
	grpc.ClientStream
	watches *silentWatches
}

func (s *silentStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if err == nil && s.watches.now.Load() {
		<-s.Context().Done()
		return s.Context().Err()
	}
	return err
}

// The login of the stream that watches the holds expires, so the store refuses each new watch on it. The session opens
// another stream, and notices the loss of a later hold.
func TestLossBehindAnExpiredLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := coordtest.Start(t)
		var logins, refusals atomic.Int64 // streams of earlier logins have expired
		config := server.NewLine().Config()
		config.DialOptions = append(config.DialOptions, grpc.WithChainStreamInterceptor(func(
			ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer, opts ...grpc.CallOption,
		) (grpc.ClientStream, error) {
			stream, err := streamer(ctx, desc, cc, method, opts...)
			login := logins.Load()
			return refusingStream{stream, func() bool { return login < logins.Load() }, &refusals}, err
		}))
		session := openSession(t, dial(t, config), 3)
		var hold *recipes.Hold
		for _, name := range []string{"earlier", "later"} {
			var err error
			if hold, err = recipes.NewMutex(session, name, nil).Lock(t.Context()); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
			logins.Store(1)
		}
		time.Sleep(2 * time.Minute) // each stream is tested in this time
		refusals.Store(0)
		time.Sleep(time.Second)
		if _, err := server.NewClient(t).Delete(t.Context(), hold.Key()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if err := hold.Valid(); !errors.Is(err, recipes.ErrKeyDeleted) {
			t.Errorf("after its key was deleted, the hold has the error %v", err)
		}
		if n := refusals.Load(); n > 0 {
			t.Errorf("the session still uses an expired stream: %d watches were refused", n)
		}
	})
}

// refusingStream reports new watches as refused once it has expired.
type refusingStream struct {
	grpc.ClientStream
	expired  func() bool
	refusals *atomic.Int64
}

func (s refusingStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if resp, ok := m.(*pb.WatchResponse); ok && resp.Created && s.expired() {
		s.refusals.Add(1)
		resp.WatchId, resp.Canceled, resp.CancelReason = -1, true, "invalid auth token"
	}
	return err
}
