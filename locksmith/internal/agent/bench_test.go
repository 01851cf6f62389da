package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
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
	"github.com/coordd/coordd/locksmith/internal/report"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/connection"
)

// site is a crowd on three members with TLS and users. Each machine has a user and an address of its own.
type site struct {
	*crowd
	store      *cluster.Cluster
	hasConsole bool

	mu       sync.Mutex
	conns    []net.Conn // of the machines
	isCutOff bool
}

// onEachSite runs a benchmark with n idle machines on coordd and on etcd. Run make build and make peers before.
func onEachSite(b *testing.B, n int, run func(*testing.B, *site)) {
	for _, store := range []struct{ name, program string }{{"coordd", "bin/coordd"}, {"etcd", testenv.Etcd}} {
		b.Run(fmt.Sprintf("%s/%d", store.name, n), func(b *testing.B) {
			members, err := cluster.Start(b.Context(), cluster.Spec{Program: "../../../" + store.program, Size: 3, Dir: b.TempDir()})
			testenv.Must(b, err)
			b.Cleanup(members.Kill)
			s := &site{store: members, hasConsole: store.name == "coordd"}
			s.crowd = &crowd{TB: b, webhook: startWebhook(b), configure: s.configOf}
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
	var adding errgroup.Group
	adding.SetLimit(8)
	for i := range n {
		adding.Go(func() error {
			name, password := userOf(i)
			if _, err := root.UserAdd(s.Context(), name, password); err != nil {
				return err
			}
			_, err := root.UserGrantRole(s.Context(), name, role)
			return err
		})
	}
	testenv.Must(s, adding.Wait())
}

func (s *site) configOf(machine int) clientv3.Config {
	root := cluster.Config(s.store.Endpoints()...)
	config, _ := connection.Configure(root.Endpoints, connection.Identity{}) // it reads no file
	config.TLS, config.Username, config.Password, config.DialTimeout = root.TLS, root.Username, root.Password, root.DialTimeout
	if machine >= 0 {
		config.Username, config.Password = userOf(machine)
		from := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 1, byte(machine/250), byte(1+machine%250))}}
		config.DialOptions = append(config.DialOptions, grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return s.dial(ctx, &from, address)
		}))
	}
	return config
}

func (s *site) dial(ctx context.Context, from *net.Dialer, address string) (net.Conn, error) {
	s.mu.Lock()
	isCutOff := s.isCutOff
	s.mu.Unlock()
	if isCutOff {
		return nil, errors.New("the network is down")
	}
	conn, err := from.DialContext(ctx, "tcp", address)
	if err == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.conns = append(s.conns, conn)
	}
	return conn, err
}

// setCutOff takes the network between the machines and the store down, or brings it back.
func (s *site) setCutOff(isCutOff bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, conn := range s.conns {
		conn.Close()
	}
	s.conns, s.isCutOff = nil, isCutOff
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
// The targets at each size are 10 requests, 3 kB and no write for an idle minute, 100 requests and 120 kB for a turn, and
// one second for the status.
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
			began = time.Now()
			_, err := report.NewReader(s.connectOperator(&meter{}), slots.DefaultPrefix).Read(b.Context(), found.rollout)
			testenv.Must(b, err)
			b.ReportMetric(time.Since(began).Seconds(), "s/status")
		})
	}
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

// measureReturn cuts all machines off during an outage, lets them come back at once, and reports the harm.
func (s *site) measureReturn(b *testing.B, name string, leases []clientv3.LeaseID, outage func()) {
	s.setCutOff(true)
	outage()
	client := s.connectOperator(&meter{})
	read := func(part string, options ...clientv3.OpOption) *clientv3.TxnResponse {
		keys := clientv3.OpGet(slots.DefaultPrefix+part, append(options, clientv3.WithPrefix(), clientv3.WithKeysOnly())...)
		resp, err := slots.Txn(b.Context(), client, "measure", nil, keys)
		testenv.Must(b, err)
		return resp
	}
	before, began := read("/missing/").Header, time.Now()
	s.setCutOff(false)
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
