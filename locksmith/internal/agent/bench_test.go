package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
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
	"github.com/coordd/coordd/locksmith/internal/rollout"
	"github.com/coordd/coordd/locksmith/reason"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/connection"
)

// site is a crowd on three members with TLS and users. Each machine has a user and an address of its own.
type site struct {
	*crowd
	store      *cluster.Cluster
	hasConsole bool
	isBalanced bool // each machine knows one member, as behind a load balancer: one process cannot drive 15,000 connections

	mu      sync.Mutex
	conns   []net.Conn    // of the machines
	network chan struct{} // closed when the network is back; nil before the first outage
}

func newSite(b *testing.B, program string) *site {
	members, err := cluster.Start(b.Context(), cluster.Spec{Program: program, Size: 3, Dir: b.TempDir()})
	testenv.Must(b, err)
	b.Cleanup(members.Kill)
	s := &site{store: members}
	s.crowd = &crowd{TB: b, webhook: startWebhook(b), configure: s.configOf}
	return s
}

// onEachSite runs a benchmark with n idle machines on coordd and on etcd. Run make test-programs before.
func onEachSite(b *testing.B, n int, run func(*testing.B, *site)) {
	for _, store := range []struct{ name, program string }{{"coordd", "bin/coordd"}, {"etcd", testenv.Etcd}} {
		b.Run(fmt.Sprintf("%s/%d", store.name, n), func(b *testing.B) {
			defer debug.SetGCPercent(debug.SetGCPercent(200)) // a collection delays all machines at once
			s := newSite(b, "../../../"+store.program)
			s.hasConsole, s.isBalanced = store.name == "coordd", n > 1000
			s.addUsers(n)
			s.start(n)
			run(b, s)
			b.ReportMetric(0, "ns/op")
		})
	}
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
	root := cluster.Config(s.store.Endpoints()...)
	config, _ := connection.Configure(root.Endpoints, connection.Identity{}) // it reads no file
	config.TLS, config.Username, config.Password, config.DialTimeout = root.TLS, root.Username, root.Password, root.DialTimeout
	if machine >= 0 {
		config.Username, config.Password = userOf(machine)
		if s.isBalanced {
			config.Endpoints = config.Endpoints[machine%len(config.Endpoints):][:1]
		}
		config.DialKeepAliveTimeout = time.Minute // the machines wait for each other's CPU time, and would blame the members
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

// cutOff takes the network between the machines and the store down. heal brings it back for all at once.
func (s *site) cutOff() (heal func()) {
	network := make(chan struct{})
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, conn := range s.conns {
		conn.Close()
	}
	s.conns, s.network = nil, network
	return func() { close(network) }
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

// BenchmarkRollout measures in real time what an idle fleet and a rollout cost: see [costs]. Each run takes 20 minutes.
//
// The targets at each size are 10 requests, 3 kB and no write for an idle minute, and 100 requests and 120 kB for a turn.
func BenchmarkRollout(b *testing.B) {
	for _, n := range []int{50, 500, 5000} {
		onEachSite(b, n, func(b *testing.B, s *site) {
			cpu, began := s.cpuSeconds(), time.Now()
			if s.hasConsole {
				s.openConsole()
			}
			found := s.measure()
			b.ReportMetric((s.cpuSeconds()-cpu)/time.Since(began).Seconds(), "store-cores")
			for unit, c := range map[string]cost{"idle-minute": found.idle, "join": found.join, "turn": found.turn, "console": found.console} {
				b.ReportMetric(c.requests, "requests/"+unit)
				b.ReportMetric(c.kB, "kB/"+unit)
				b.ReportMetric(c.writes, "writes/"+unit)
			}
		})
	}
}

// BenchmarkStatus runs 'locksmithctl rollout status' while 5,000 machines wait, beside the last release. The target is one second.
func BenchmarkStatus(b *testing.B) {
	for name, dir := range map[string]string{"now": "../../../bin/", "released": "../../../bin/released/"} {
		b.Run(name, func(b *testing.B) {
			s := newSite(b, dir+"coordd")
			s.start(0)
			s.writeRollout(5000)
			environ, err := cluster.Environ(b.TempDir())
			testenv.Must(b, err)
			for b.Loop() {
				status := exec.Command(dir+"locksmithctl", "--endpoint", s.store.Endpoints()[0], "rollout", "status")
				status.Env = environ
				if out, _ := status.CombinedOutput(); !strings.Contains(string(out), "5000") { // its exit code says that the rollout goes on
					b.Fatalf("the status is %s", out)
				}
			}
		})
	}
}

// writeRollout writes the keys of n machines that wait in the queue for a rollout.
func (s *site) writeRollout(n int) {
	ctx := s.Context()
	lease, err := s.operator.Grant(ctx, 3600)
	testenv.Must(s, err)
	s.forEach(n, func(i int) error {
		r, why := recordOf(i), reason.List{{Code: reason.LongQueue, Subject: crowdGroup}}
		return errors.Join(s.group.Enqueue(ctx, lease.ID, r), s.group.Report(ctx, lease.ID, slots.Status{
			ID: r.ID, Hostname: r.Hostname, Zone: r.Zone, Stage: r.Stage, BootID: r.ID, State: Queued.String(), Since: time.Now(), Wanted: "a new kernel",
			Kernel: oldRelease.Kernel, OS: oldRelease.OS, Reasons: why, Blocked: why.Sentences(), Rollouts: &slots.Consent{Reboot: true},
		}))
	})
	s.startRollout()
	s.forEach(n, func(i int) error {
		r, inbox := recordOf(i), rollout.NewStore(s.operator, slots.DefaultPrefix).Inbox(crowdGroup)
		own, _, err := inbox.Read(ctx, func(string) *rollout.Target { return &rollout.Target{ID: r.ID, Hostname: r.Hostname} })
		if err == nil {
			_, err = inbox.Report(ctx, &own[0], rollout.Progress{Attempt: 1, State: rollout.Waiting, Waiting: time.Now(), BootID: r.ID})
		}
		return err
	})
}

// BenchmarkOutage measures how long all machines need to connect, log in and report after an outage that has outlasted their
// leases: first of the network, and then of all members. The targets are no election, no lost lease of an application, and no
// machine that is marked as missing.
func BenchmarkOutage(b *testing.B) {
	const outage = 75 * time.Second
	for _, n := range []int{500, 5000} {
		onEachSite(b, n, func(b *testing.B, s *site) {
			leases := s.startApplications()
			s.measureReturn(b, "network", leases, func() { time.Sleep(outage) })
			s.measureReturn(b, "members", leases, func() {
				for _, m := range s.store.Members {
					m.Kill()
				}
				time.Sleep(outage)
				for _, m := range s.store.Members {
					testenv.Must(b, m.Start())
				}
				for _, m := range s.store.Members {
					testenv.Must(b, m.AwaitReady(b.Context()))
				}
			})
		})
	}
}

// measureReturn cuts all machines off during an outage, lets them come back, and reports the harm.
func (s *site) measureReturn(b *testing.B, name string, leases []clientv3.LeaseID, outage func()) {
	heal := s.cutOff()
	outage()
	client := s.connectOperator(&meter{})
	read := func(part string, options ...clientv3.OpOption) *clientv3.TxnResponse {
		keys := clientv3.OpGet(slots.DefaultPrefix+part, append(options, clientv3.WithPrefix(), clientv3.WithKeysOnly())...)
		resp, err := slots.Txn(b.Context(), client, "measure", nil, keys)
		testenv.Must(b, err)
		return resp
	}
	before, began := read("/missing/").Header, time.Now()
	heal()
	missing := 0
	s.await("come back", func() bool {
		missing = max(missing, len(read("/missing/").Responses[0].GetResponseRange().Kvs))
		back := len(read("/agents/", clientv3.WithMinModRev(before.Revision+1)).Responses[0].GetResponseRange().Kvs)
		if testing.Verbose() {
			var sent cost
			for _, m := range s.machines {
				sent = sent.plus(m.take())
			}
			b.Logf("%s: %d machines are back after %.0f s and another %v", name, back, time.Since(began).Seconds(), sent)
		}
		return back == len(s.machines)
	})
	b.ReportMetric(time.Since(began).Seconds(), "s/"+name)
	time.Sleep(3 * applicationTTLSeconds * time.Second)
	lost := 0
	for _, lease := range leases {
		left, err := client.TimeToLive(b.Context(), lease)
		testenv.Must(b, err)
		lost += int(number(left.TTL < 0))
	}
	b.ReportMetric(float64(lost), "lost-leases/"+name)
	b.ReportMetric(float64(missing), "missing/"+name)
	b.ReportMetric(float64(read("/missing/").Header.RaftTerm-before.RaftTerm), "elections/"+name)
}

const applicationTTLSeconds = recipes.DefaultTTLSeconds

// startApplications keeps one lease alive at each member. They need processes of their own: this one is busy with the machines.
func (s *site) startApplications() (leases []clientv3.LeaseID) {
	environ, err := cluster.Environ(s.TempDir())
	testenv.Must(s, err)
	for _, endpoint := range s.store.Endpoints() {
		lease, err := s.operator.Grant(s.Context(), applicationTTLSeconds)
		testenv.Must(s, err)
		leases = append(leases, lease.ID)
		s.running.Go(func() {
			for ; s.Context().Err() == nil; time.Sleep(time.Second) {
				keep := exec.CommandContext(s.Context(), "../../../bin/coordctl", "--endpoints", endpoint, "lease", "keep-alive", fmt.Sprintf("%x", lease.ID))
				keep.Env = environ
				_ = keep.Run() // it ends in an outage
			}
		})
	}
	return leases
}
