package recipes

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/stats"

	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/fence"
)

// BenchmarkShare measures how workers rebalance on three members with a secret. Each worker has a client of its own, with
// the least credentials. "s" is the time from a change until the shares are even, and "starts" counts the calls of the
// function since that change. Each run arranges its own workers, which is not part of these figures:
//
//	go test ./recipes -run '^$' -bench Share -benchtime 1x -count 3
func BenchmarkShare(b *testing.B) {
	members := startProtectedMembers(b)
	for _, scenario := range []struct {
		name    string
		measure func(*testing.B, protectedMembers) (took time.Duration, starts int)
	}{
		{"ninth-joins-64", measureJoin},
		{"ninth-leaves-64", measureLeave},
		{"ninth-crashes-64", measureCrash},
		{"16-start-1024", measureCrowd},
		{"1-starts-1024", measureAlone},
		{"20-restart-160", measureDeploy},
	} {
		b.Run(scenario.name, func(b *testing.B) {
			var seconds, starts float64
			for range b.N {
				took, n := scenario.measure(b, members)
				seconds, starts = seconds+took.Seconds(), starts+float64(n)
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(seconds/float64(b.N), "s")
			b.ReportMetric(starts/float64(b.N), "starts")
		})
	}
	b.Run("idle-64", func(b *testing.B) { measureIdle(b, members) })
}

// protectedMembers is a cluster with a user who may take the locks that begin with benchPrefix.
type protectedMembers struct {
	endpoints []string
	folder    string
}

const benchPrefix = "bench-"

func startProtectedMembers(b *testing.B) protectedMembers {
	b.Helper()
	file := filepath.Join(b.TempDir(), "secret")
	testenv.Must(b, os.WriteFile(file, []byte(secret.New()), 0o600))
	c, err := cluster.Start(b.Context(), cluster.Spec{Program: testenv.Program(b, "coordd"), Size: 3, Dir: b.TempDir(), SecretFile: file})
	testenv.Must(b, err)
	b.Cleanup(c.Kill)

	m := protectedMembers{c.Endpoints(), filepath.Join(b.TempDir(), "credentials")}
	out, err := exec.CommandContext(b.Context(), testenv.Program(b, "coordctl"), "--endpoints", strings.Join(m.endpoints, ","),
		"--secret-file", file, "--command-timeout=1m", "credentials", "new", "worker", "--lock-prefix", benchPrefix, "--dir", m.folder).CombinedOutput()
	if err != nil {
		b.Fatalf("credentials new: %v: %s", err, out)
	}
	return m
}

// connect returns n clients that have logged in.
func (m protectedMembers) connect(b *testing.B, n int, opts ...grpc.DialOption) (clients []*clientv3.Client) {
	b.Helper()
	for range n {
		config, err := connection.Configure(m.endpoints, connection.Identity{Folder: m.folder})
		testenv.Must(b, err)
		config.DialOptions = append(config.DialOptions, opts...)
		client, err := connection.New(config)
		testenv.Must(b, err)
		b.Cleanup(func() { client.Close() })
		clients = append(clients, client)
	}
	return clients
}

// startCrew starts a worker for each client, with a pause before each but the first.
func startCrew(b *testing.B, clients []*clientv3.Client, shards int, pause time.Duration) (c *crew, workers []*crewWorker) {
	c = newCrew(b)
	c.name = benchPrefix + c.name
	began := time.Now()
	for i, client := range clients {
		time.Sleep(time.Until(began.Add(time.Duration(i) * pause)))
		workers = append(workers, c.start(client, shards, nil))
	}
	return c, workers
}

// timeUntilEven returns how long it takes from now until the workers have even shares, and the starts until they stay so.
func (c *crew) timeUntilEven(shards int, workers ...*crewWorker) (took time.Duration, starts int) {
	began := time.Now()
	starts = c.awaitEven(shards, workers...)
	took = time.Since(began)

	time.Sleep(2 * settleTime)
	return took, starts + c.awaitEven(shards, workers...)
}

func measureJoin(b *testing.B, m protectedMembers) (took time.Duration, starts int) {
	clients := m.connect(b, 9)
	c, workers := startCrew(b, clients[:8], 64, 0)
	c.timeUntilEven(64, workers...)

	return c.timeUntilEven(64, append(workers, c.start(clients[8], 64, nil))...)
}

func measureLeave(b *testing.B, m protectedMembers) (took time.Duration, starts int) {
	c, workers := startCrew(b, m.connect(b, 9), 64, 20*time.Millisecond)
	c.timeUntilEven(64, workers...)

	workers[8].stop()
	return c.timeUntilEven(64, workers[:8]...)
}

func measureCrash(b *testing.B, m protectedMembers) (took time.Duration, starts int) {
	clients := m.connect(b, 9)
	c, workers := startCrew(b, clients, 64, 20*time.Millisecond)
	c.timeUntilEven(64, workers...)

	testenv.Must(b, clients[8].ActiveConnection().Close()) // so it releases nothing
	workers[8].stop()
	return c.timeUntilEven(64, workers[:8]...)
}

// measureCrowd starts 16 workers within half a second. The time counts from the start of the last one.
func measureCrowd(b *testing.B, m protectedMembers) (took time.Duration, starts int) {
	c, workers := startCrew(b, m.connect(b, 16), 1024, time.Second/2/15)
	return c.timeUntilEven(1024, workers...)
}

func measureAlone(b *testing.B, m protectedMembers) (took time.Duration, starts int) {
	c, workers := startCrew(b, m.connect(b, 1), 1024, 0)
	return c.timeUntilEven(1024, workers...)
}

// measureDeploy restarts 20 workers, the newest first, one every half second. The time is the longest that a shard has no owner.
func measureDeploy(b *testing.B, m protectedMembers) (longestGap time.Duration, starts int) {
	const shards = 160
	clients := m.connect(b, 20)
	c, workers := startCrew(b, clients, shards, 20*time.Millisecond)
	c.timeUntilEven(shards, workers...)

	steps := time.Tick(time.Second / 2)
	for i, worker := range slices.Backward(workers) {
		<-steps
		worker.stop()
		<-worker.ended
		workers[i] = c.start(clients[i], shards, nil)
	}
	_, starts = c.timeUntilEven(shards, workers...)

	c.mu.Lock()
	defer c.mu.Unlock()
	return c.longestGap, starts
}

// measureIdle counts the messages that a worker and the holder of one lock send in the same minute.
func measureIdle(b *testing.B, m protectedMembers) {
	var lock, share sentMessages
	holder := m.connect(b, 1, grpc.WithStatsHandler(&lock))[0]
	c, workers := startCrew(b, m.connect(b, 1, grpc.WithStatsHandler(&share)), 64, 0)

	testenv.Must(b, WithLock(b.Context(), holder, c.name, func(context.Context, fence.Token) error {
		c.timeUntilEven(64, workers...)
		lock.Store(0)
		share.Store(0)
		time.Sleep(time.Duration(b.N) * time.Minute)

		b.ReportMetric(0, "ns/op")
		b.ReportMetric(float64(lock.Load())/float64(b.N), "lock-messages/min")
		b.ReportMetric(float64(share.Load())/float64(b.N), "worker-messages/min")
		return nil
	}))
}

// sentMessages counts the messages that a client sends, also on streams.
type sentMessages struct{ atomic.Int64 }

func (*sentMessages) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (*sentMessages) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (*sentMessages) HandleConn(context.Context, stats.ConnStats)                       {}

func (n *sentMessages) HandleRPC(_ context.Context, s stats.RPCStats) {
	if _, ok := s.(*stats.OutPayload); ok {
		n.Add(1)
	}
}
