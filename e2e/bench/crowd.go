package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/internal/wire"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	sessionTTLSeconds = 10
	sessionTTL        = sessionTTLSeconds * time.Second
	renewalPeriod     = sessionTTL / 3
	crowdStreams      = 30
	// sessionsAtOnce is how many sessions are opened before their renewals begin.
	sessionsAtOnce = 1000
)

// rhythm is the number of steps in which a stream renews all its sessions once.
type rhythm int

const (
	inBursts rhythm = 1
	evenly   rhythm = 333 // a step every 10 ms
)

func (r rhythm) interval() time.Duration { return renewalPeriod / time.Duration(r) }

// crowd is many sessions whose renewals share a few streams. A session is a lease that holds a lock in etcd's layout.
type crowd struct {
	system  *system
	streams []*renewalStream
	opened  int
	stop    func() // ends the renewals, and waits for that

	pausedUntil atomic.Int64 // in Unix nanoseconds
	renewals    atomic.Int64 // that were confirmed
}

// renewalStream renews a part of the sessions.
type renewalStream struct {
	mu        sync.Mutex
	steps     [][]int64           // the leases that each step renews
	confirmed map[int64]time.Time // by lease: the last answer with a TTL
	lost      map[int64]bool      // the leases that have got a TTL of 0
	longest   time.Duration       // between two confirmations of a lease
}

// newCrowd starts streams without sessions, which call the members in turn and are out of step with each other.
func newCrowd(t *experiment.T, s *system, r rhythm) *crowd {
	ctx, cancel := context.WithCancel(metadata.AppendToOutgoingContext(t, rpctypes.TokenFieldNameGRPC, s.dialer.Token))
	var running sync.WaitGroup
	c := &crowd{system: s, stop: func() {
		cancel()
		running.Wait()
	}}
	t.Cleanup(c.stop)

	for i := range crowdStreams {
		stream := &renewalStream{steps: make([][]int64, r), confirmed: map[int64]time.Time{}, lost: map[int64]bool{}}
		c.streams = append(c.streams, stream)
		running.Go(func() {
			retry.Sleep(ctx, r.interval()*time.Duration(i)/crowdStreams)
			for member := i; retry.Sleep(ctx, 50*time.Millisecond); member++ { // after a failure, it calls the next member
				c.renew(ctx, stream, s.server(member).ClientURL)
			}
		})
	}
	return c
}

// renew renews the sessions of a stream at a member. It returns when the stream fails.
func (c *crowd) renew(ctx context.Context, r *renewalStream, url string) {
	conn, err := grpc.NewClient(strings.TrimPrefix(url, "https://"), grpc.WithTransportCredentials(cluster.Credentials(url)))
	if err != nil {
		return
	}
	defer conn.Close()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := pb.NewLeaseClient(conn).LeaseKeepAlive(ctx)
	if err != nil {
		return
	}

	var sending sync.WaitGroup
	sending.Go(func() { c.send(ctx, r, stream) })
	for answer, err := stream.Recv(); err == nil; answer, err = stream.Recv() {
		if r.note(answer) {
			c.renewals.Add(1)
		}
	}
	cancel()
	sending.Wait()
}

// send renews all sessions at once, and then sends each step when it is due. After a delay it catches up, but by no more
// than one renewal of each session.
func (c *crowd) send(ctx context.Context, r *renewalStream, stream pb.Lease_LeaseKeepAliveClient) {
	interval := rhythm(len(r.steps)).interval()
	earliest := func() time.Time { return time.Now().Add(interval - renewalPeriod) }

	due := earliest()
	for step := 0; retry.Sleep(ctx, time.Until(due)); step = (step + 1) % len(r.steps) {
		retry.Sleep(ctx, time.Until(time.Unix(0, c.pausedUntil.Load())))
		r.mu.Lock()
		leases := r.steps[step]
		r.mu.Unlock()

		for _, id := range leases {
			if stream.Send(&pb.LeaseKeepAliveRequest{ID: id}) != nil {
				return
			}
		}

		if due = due.Add(interval); due.Before(earliest()) {
			due = earliest()
		}
	}
}

// note records an answer, and reports whether it confirms its session.
func (r *renewalStream) note(answer *pb.LeaseKeepAliveResponse) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	if answer.TTL <= 0 {
		r.lost[answer.ID] = true
		return false
	}
	now := time.Now()
	r.longest = max(r.longest, now.Sub(r.confirmed[answer.ID]))
	r.confirmed[answer.ID] = now
	return true
}

func (r *renewalStream) add(lease int64) {
	r.mu.Lock()
	defer r.mu.Unlock()

	step := len(r.confirmed) % len(r.steps)
	r.steps[step] = append(r.steps[step], lease)
	r.confirmed[lease] = time.Now()
}

// growTo opens sessions until there are n. It gives up if the store fails to open one, or has lost one.
func (c *crowd) growTo(t *experiment.T, n int) {
	for c.opened < n && c.answeredLost() == 0 {
		count := min(sessionsAtOnce, n-c.opened)
		if err := experiment.Run(t, func(t *experiment.T) { c.open(t, count) }); err != nil {
			progress("%s opens no more than %d sessions: %v\n", c.system.name, c.opened, err)
			return
		}
		c.opened += count
	}
}

// open grants leases, begins to renew them, and gives each its lock.
func (c *crowd) open(t *experiment.T, count int) {
	base := rand.Int64N(1 << 62)
	grants := times(count, func(i int) *wire.Request {
		return wire.NewRequest(pb.Lease_LeaseGrant_FullMethodName, &pb.LeaseGrantRequest{ID: base + int64(i), TTL: sessionTTLSeconds}, nil)
	})
	locks := each(count, func(i int) *pb.RequestOp {
		id := base + int64(i)
		return putOp(fmt.Appendf(nil, "%s%d/%x", leasedPrefix, c.opened+i, id), nil, id)
	})
	grants.connections, locks.connections = len(c.system.Members), len(c.system.Members) // each costs a TLS handshake

	grants.exhaust(t, c.system)
	for i := range count {
		c.streams[(c.opened+i)%crowdStreams].add(base + int64(i))
	}
	locks.exhaust(t, c.system)
}

// pause lets no stream send for some time, and waits for its end.
func (c *crowd) pause(t *experiment.T, d time.Duration) {
	c.pausedUntil.Store(time.Now().Add(d).UnixNano())
	t.Sleep(d)
}

// answeredLost returns how many sessions have got a TTL of 0.
func (c *crowd) answeredLost() (n int) {
	for _, r := range c.streams {
		r.mu.Lock()
		n += len(r.lost)
		r.mu.Unlock()
	}
	return n
}

// longestGap returns the longest time that a session which is not lost has gone without a confirmation.
func (c *crowd) longestGap() (longest time.Duration) {
	for _, r := range c.streams {
		r.mu.Lock()
		longest = max(longest, r.longest)
		for id, at := range r.confirmed {
			if !r.lost[id] {
				longest = max(longest, time.Since(at))
			}
		}
		r.mu.Unlock()
	}
	return longest
}
