package agent

import (
	"context"
	"flag"
	"fmt"
	"net"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/retry"
)

// site is a crowd on a cluster with TLS and users. Each machine has a user and an address of its own.
type site struct {
	*crowd
	store      *cluster.Cluster
	root       clientv3.Config
	hasConsole bool
	isBalanced bool // each machine knows one member, as behind a load balancer: one process cannot drive 15,000 connections

	mu      sync.Mutex
	conns   []net.Conn    // of the machines
	network chan struct{} // has a value for each machine that may connect, and is closed when all may; nil before the first outage
}

var storeSize = flag.Int("members", 3, "the size of the store in benchmarks; on two cores, a rollout of 5,000 machines leaves room for 1")

func newSite(b *testing.B, program string) *site {
	members, err := cluster.Start(b.Context(), cluster.Spec{Program: program, Size: *storeSize, Dir: b.TempDir()})
	testenv.Must(b, err)
	b.Cleanup(members.Kill)
	s := &site{store: members, root: cluster.Config(members.Endpoints()...)}
	s.crowd = &crowd{TB: b, webhook: startWebhook(b), configure: s.configOf}
	return s
}

// onEachSite runs a benchmark with n idle machines on coordd and on etcd. Run make test-programs before.
func onEachSite(b *testing.B, n int, run func(*testing.B, *site)) {
	for _, store := range []struct{ name, program string }{{"coordd", "bin/coordd"}, {"etcd", testenv.Etcd}} {
		b.Run(fmt.Sprintf("%s/%d", store.name, n), func(b *testing.B) {
			collectInBackground(b)
			s := newSite(b, "../../../"+store.program)
			s.hasConsole, s.isBalanced = store.name == "coordd", n > 1000
			s.progress = os.Stderr
			s.addUsers(n)
			s.start(n)
			run(b, s)
			b.ReportMetric(0, "ns/op")
		})
	}
}

// collectInBackground replaces the automatic garbage collection. That makes each goroutine help before it may allocate, which
// stops all machines at once for longer than their timeouts.
func collectInBackground(b *testing.B) {
	percent := debug.SetGCPercent(-1)
	b.Cleanup(func() { debug.SetGCPercent(percent) })
	ctx := b.Context()
	go func() {
		for retry.Sleep(ctx, 2*time.Minute) {
			runtime.GC()
		}
	}()
}

func userOf(machine int) (name, password string) {
	return fmt.Sprint("web-", machine), fmt.Sprint("password-", machine)
}

// addUsers adds one for each machine. The cluster hashes their passwords at the lowest cost, as 'coordctl credentials new' does.
func (s *site) addUsers(n int) {
	const role = "machines"
	root := s.connectOperator(&meter{})
	_, err := root.RoleAdd(s.Context(), role)
	testenv.Must(s, err)
	for _, prefix := range []string{slots.DefaultPrefix, recipes.EpochKey} {
		_, err = root.RoleGrantPermission(s.Context(), role, prefix, clientv3.GetPrefixRangeEnd(prefix), clientv3.PermissionType(clientv3.PermReadWrite))
		testenv.Must(s, err)
	}
	s.forEach(n, func(i int) error {
		name, password := userOf(i)
		if _, err := root.UserAdd(s.Context(), name, password); err != nil {
			return err
		}
		_, err := root.UserGrantRole(s.Context(), name, role)
		return err
	})
}

func (s *site) forEach(n int, do func(machine int) error) {
	var all errgroup.Group
	all.SetLimit(16)
	for i := range n {
		all.Go(func() error { return do(i) })
	}
	testenv.Must(s, all.Wait())
}

func (s *site) configOf(machine int) clientv3.Config {
	root := s.root
	config, _ := connection.Configure(root.Endpoints, connection.Identity{}) // it reads no file
	config.TLS, config.Username, config.Password, config.DialTimeout = root.TLS, root.Username, root.Password, root.DialTimeout
	if machine >= 0 {
		config.Username, config.Password = userOf(machine)
		if s.isBalanced {
			config.Endpoints = config.Endpoints[machine%len(config.Endpoints):][:1]
		}
		from := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 1, byte(machine/250), byte(1+machine%250))}}
		config.DialOptions = append(config.DialOptions, grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return s.dial(ctx, &from, address)
		}))
	}
	return config
}

func (s *site) dial(ctx context.Context, from *net.Dialer, address string) (net.Conn, error) {
	s.mu.Lock()
	network := s.network
	s.mu.Unlock()
	if network != nil {
		select {
		case <-network:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	conn, err := from.DialContext(ctx, "tcp", address)
	if err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.conns = append(s.conns, conn)
	}
	return conn, err
}

// cutOff takes the network between the machines and the store down. heal brings it back. Until ctx ends, it lets machines
// connect only as fast as this process keeps up: see awaitCPU.
func (s *site) cutOff() (heal func(ctx context.Context)) {
	network := make(chan struct{})
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, conn := range s.conns {
		conn.Close()
	}
	s.conns, s.network = nil, network
	return func(ctx context.Context) {
		const batch, maxDelay = 25, 100 * time.Millisecond
		defer close(network)
		for ctx.Err() == nil {
			awaitCPU(maxDelay)
			for range batch {
				select {
				case network <- struct{}{}:
				case <-ctx.Done():
				}
			}
		}
	}
}

// cpuSeconds returns the CPU time of all members.
func (s *site) cpuSeconds() (sum float64) {
	const userField, ticksPerSecond = 13, 100
	for _, m := range s.store.Members {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", m.PID()))
		testenv.Must(s, err)
		for _, field := range strings.Fields(string(stat))[userField : userField+2] {
			ticks, err := strconv.ParseFloat(field, 64)
			testenv.Must(s, err)
			sum += ticks / ticksPerSecond
		}
	}
	return sum
}
