//go:build long

package authz

import (
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
)

const (
	waitTimeout = time.Minute // for one reply, also on a busy machine
	// quota is the size limit of the store. A request of that size is valid, but the store never has room for it.
	quota = 500_000
	// fleetLockToken is the token in the file that FleetLock reads.
	fleetLockToken = "token-of-the-machines"
)

// Names and passwords of the callers. The impostor claims to be root.
var (
	users     = [callers]string{impostor: "root", reader: "reader", writer: "writer", root: "root"}
	passwords = [callers]string{impostor: "wrong", reader: "reader's", writer: "writer's", root: "root's"}
)

// member is a member's process with a connection to it.
type member struct {
	*cluster.Member
	role string
	conn *grpc.ClientConn
}

// fixture is one cluster with authentication, shared by all tests here.
type fixture struct {
	cluster *cluster.Cluster
	fronts  []*local.Proxy // proxies in front of the peer URLs of joining members

	leader   *member
	follower *member
	returned *member // a follower that was down when authentication was enabled
	joining  *member // gets no log entries until the last test

	admin  *clientv3.Client // connected to the leader as root
	web    *http.Client
	tokens [callers]string

	users, passwords [callers]string

	names  map[string]string // values of $x in the table
	number atomic.Int64      // the last $n
	state  state             // expected

	oldWatches []*watch // opened before authentication was enabled
	spies      []*spy   // connected to members that started later
}

func (r *fixture) ready() []*member { return []*member{r.leader, r.follower, r.returned} }

// front puts a proxy in front of each joining member's peer URL, so that the test can cut its connections.
func (r *fixture) front(t *testing.T, listen string) string {
	t.Helper()
	if r.leader == nil {
		return listen
	}
	p, err := local.StartProxy(strings.TrimPrefix(listen, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	r.fronts = append(r.fronts, p)
	return "http://" + p.Address()
}

// start runs a cluster with all APIs until the test ends.
func start(t *testing.T, size int, flags ...string) *fixture {
	t.Helper()
	r := launch(t, cluster.Spec{Size: size, Plain: true, Flags: flags})
	r.findRoles(t)
	return r
}

// launch is start without connections.
func launch(t *testing.T, spec cluster.Spec) *fixture {
	t.Helper()
	tokens := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(tokens, []byte(fleetLockToken), 0o600); err != nil {
		t.Fatal(err)
	}
	spec.Flags = append(spec.Flags, "--enable-v2", "--enable-pprof", "--fleet-lock", "--fleet-lock-token-file", tokens, "--fleet-lock-user", "machines",
		"--strict-reconfig-check=false", "--max-learners", "5", "--quota-backend-bytes", strconv.Itoa(quota), "--bcrypt-cost", "4")
	r := &fixture{web: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: atOnce}}, names: map[string]string{}, users: users, passwords: passwords}
	t.Cleanup(r.web.CloseIdleConnections)
	program := testenv.Program(t, "coordd")
	spec.Program, spec.Dir, spec.PeerFront = program, t.TempDir(), func(listen string) string { return r.front(t, listen) }
	var err error
	r.cluster, err = cluster.Start(harness.WithTimeout(t, waitTimeout), spec)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		r.cluster.Kill()
		for _, p := range r.fronts {
			p.Close()
		}
		for _, m := range r.cluster.Members {
			if log, err := os.ReadFile(m.LogFile); t.Failed() && err == nil {
				t.Logf("log of %s:\n%s", m.Name, log[max(0, len(log)-2048):])
			}
		}
	})
	return r
}

// findRoles finds the leader and the followers.
func (r *fixture) findRoles(t *testing.T) {
	t.Helper()
	for _, m := range r.cluster.Members {
		at := connect(t, m)
		status, err := pb.NewMaintenanceClient(at.conn).Status(harness.WithTimeout(t, waitTimeout), &pb.StatusRequest{})
		switch {
		case err != nil:
			t.Fatal(err)
		case status.Leader == status.Header.MemberId:
			at.role, r.leader = "the leader", at
		case r.follower == nil:
			at.role, r.follower = "a follower", at
		default:
			at.role, r.returned = "a member that was down", at
		}
	}
	if r.leader == nil {
		t.Fatal("no member leads")
	}
}

// connect dials a member. The member may start later.
func connect(t *testing.T, m *cluster.Member) *member {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+strings.TrimPrefix(m.ClientURL, "http://"),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		// Reconnect quickly when a member starts.
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{BaseDelay: time.Millisecond, Multiplier: 1, MaxDelay: time.Millisecond}, MinConnectTimeout: waitTimeout,
		}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return &member{Member: m, conn: conn}
}

// restart starts the member that was down.
func (r *fixture) restart(t *testing.T) {
	t.Helper()
	r.spies = append(r.spies, r.returned.spy(t))
	err := r.returned.Start()
	if err == nil {
		err = r.returned.AwaitReady(harness.WithTimeout(t, waitTimeout))
	}
	if err != nil {
		t.Fatal(err)
	}
	r.returned.awaitConnection(t)
}

// awaitConnection waits until calls reach the member.
func (m *member) awaitConnection(t *testing.T) {
	t.Helper()
	health := grpc_health_v1.NewHealthClient(m.conn)
	if _, err := health.Check(harness.WithTimeout(t, waitTimeout), &grpc_health_v1.HealthCheckRequest{}, grpc.WaitForReady(true)); err != nil {
		t.Fatal(err)
	}
}

// join adds a member that answers clients but cannot receive from the other members.
func (r *fixture) join(t *testing.T) {
	t.Helper()
	m, err := r.cluster.Prepare()
	if err != nil {
		t.Fatal(err)
	}
	r.fronts[0].Hold(local.Requests)
	r.add(t, m, false)
	r.joining = connect(t, m)
	r.joining.role = "a joining member"
	r.spies = append(r.spies, r.joining.spy(t))
	if err := m.Start(); err != nil {
		t.Fatal(err)
	}
	r.joining.awaitConnection(t)
}

// add adds a member to the cluster and returns its ID.
func (r *fixture) add(t *testing.T, m *cluster.Member, learner bool) uint64 {
	t.Helper()
	add := r.admin.MemberAdd
	if learner {
		add = r.admin.MemberAddAsLearner
	}
	added, err := add(harness.WithTimeout(t, waitTimeout), []string{m.PeerURL})
	if err != nil {
		t.Fatal(err)
	}
	return added.Member.ID
}
