package quorum

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
)

// trio is a store of three processes. Machine i runs member i, and has its name as id.
type trio struct {
	*testing.T
	*cluster.Cluster
	store     *clientv3.Client
	misroutes atomic.Bool // another member answers each deletion
}

func forEachStore(t *testing.T, test func(*trio)) {
	testenv.Slow(t)
	t.Run("coordd", func(t *testing.T) { test(startTrio(t, testenv.Program(t, "coordd"))) })
	t.Run("etcd", func(t *testing.T) { test(startTrio(t, testenv.NeedBuilt(t, testenv.Etcd))) })
}

func startTrio(t *testing.T, program string) *trio {
	c, err := cluster.Start(t.Context(), cluster.Spec{Program: program, Size: 3, Dir: t.TempDir()})
	testenv.Must(t, err)
	t.Cleanup(c.Kill)
	s, settings := &trio{T: t, Cluster: c}, cluster.Config(c.Endpoints()...)
	settings.DialOptions = append(settings.DialOptions, grpc.WithChainUnaryInterceptor(s.intercept))
	s.store, err = clientv3.New(settings)
	testenv.Must(t, err)
	t.Cleanup(func() { s.store.Close() })
	return s
}

func (s *trio) intercept(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	err := invoke(ctx, method, req, reply, conn, opts...)
	if r, ok := reply.(*pb.DeleteRangeResponse); ok && err == nil && s.misroutes.Load() {
		r.Header.MemberId++
	}
	return err
}

func (s *trio) status(i int) *clientv3.StatusResponse {
	status, err := s.store.Status(s.Context(), s.Members[i].ClientURL)
	testenv.Must(s.T, err)
	return status
}

func (s *trio) leads(i int) bool {
	status := s.status(i)
	return status.Leader == status.Header.MemberId
}

// take takes a slot for a restart of member i.
func (s *trio) take(i int) *slots.Slot {
	name := s.Members[i].Name
	group, err := slots.NewGroup(s.store, slots.DefaultPrefix, name)
	testenv.Must(s.T, err)
	slot, err := group.Acquire(s.Context(), slots.Request{ID: name, Member: name, TakenBy: slots.TakenByRestart})
	testenv.Must(s.T, err)
	return slot
}

// await repeats the check for a restart of member i until its reasons contain want or, with "", until there are none.
func (s *trio) await(i int, want string) {
	s.Helper()
	name := s.Members[i].Name
	g := &Guard{Store: s.store, Prefix: slots.DefaultPrefix, Machine: slots.Request{ID: name}, Unit: "store.service", Stops: name}
	var got string
	for range 5 {
		if got = g.Check(s.Context()).String(); strings.Contains(got, want) && (want != "" || got == "") {
			return
		}
	}
	s.Fatalf("the reasons of %s are %q, want %q", name, got, want)
}

func TestProof(t *testing.T) {
	forEachStore(t, func(s *trio) {
		s.await(0, "")
		leader := max(0, slices.IndexFunc([]int{0, 1, 2}, s.leads))
		s.misroutes.Store(true)
		s.await(leader, "") // without a slot it writes nothing
		s.take(leader)
		s.await(leader, "commits no write: another member has answered")
		s.misroutes.Store(false)

		full := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 7, Alarm: pb.AlarmType_NOSPACE}
		_, err := pb.NewMaintenanceClient(s.store.ActiveConnection()).Alarm(s.Context(), full)
		testenv.Must(s.T, err)
		other := (leader + 1) % 3
		index := s.status(other).RaftIndex
		s.await(leader, "")
		if s.leads(leader) {
			s.Error("the member may stop while it leads")
		}
		if now := s.status(other).RaftIndex; now < index+2 {
			s.Errorf("the log has grown from %d to %d, want a write through each other voter", index, now)
		}
	})
}

// TestProofWithoutRoot: a user who may not move the leader must not wait for ever.
func TestProofWithoutRoot(t *testing.T) {
	forEachStore(t, func(s *trio) {
		s.await(0, "")
		leader := max(0, slices.IndexFunc([]int{0, 1, 2}, s.leads))
		ctx, keys := s.Context(), slots.DefaultPrefix+"/"
		do := func(_ any, err error) { testenv.Must(s.T, err) }
		do(s.store.RoleAdd(ctx, "agent"))
		do(s.store.UserAdd(ctx, "agent", "secret"))
		do(s.store.UserGrantRole(ctx, "agent", "agent"))
		do(s.store.RoleGrantPermission(ctx, "agent", keys, clientv3.GetPrefixRangeEnd(keys), clientv3.PermissionType(clientv3.PermReadWrite)))
		settings := cluster.Config(s.Endpoints()...)
		settings.Username, settings.Password = "agent", "secret"
		agent, err := clientv3.New(settings)
		testenv.Must(s.T, err)
		s.store.Close()
		s.store = agent
		s.take(leader)
		s.await(leader, "")
	})
}

// TestOnlyADeadMemberPassesAFailedRestart: the failed restart may be repeated at any moment.
func TestOnlyADeadMemberPassesAFailedRestart(t *testing.T) {
	forEachStore(t, func(s *trio) {
		testenv.Must(s.T, s.take(0).Fail(s.Context(), "its check fails", time.Now()))
		s.await(0, "")
		s.await(2, s.Members[0].Name+" holds a slot")
		s.take(2)
		s.await(2, s.Members[0].Name+" holds a slot")
		s.await(0, s.Members[2].Name+" holds a slot")
		s.Members[2].Kill()
		s.await(2, "")
	})
}

// TestRemoteMachine: the store runs on this machine, which says nothing about another one.
func TestRemoteMachine(t *testing.T) {
	store, err := slots.NewClient(slots.ClientConfig{Endpoints: []string{coorddtest.Start(t)}})
	testenv.Must(t, err)
	defer store.Close()
	own := Guard{Store: store, Prefix: slots.DefaultPrefix, Machine: slots.Request{ID: "m1"}, Strict: true}
	remote := own
	remote.IsRemote = true
	if why := remote.Check(t.Context()); why != nil {
		t.Errorf("a machine without a claim must wait: %s", why)
	}
	p, err := own.Locate(t.Context())
	testenv.Must(t, err)
	testenv.Must(t, own.Renew(t.Context(), p))
	if why := remote.Check(t.Context()); !strings.Contains(why.String(), "no quorum") {
		t.Errorf("for the machine of the only voter, the reasons are %q", why)
	}
}

// TestProofDuringAMove: only the member of this machine has the secret, and the agent uses it.
func TestProofDuringAMove(t *testing.T) {
	testenv.Slow(t)
	c, err := cluster.Start(t.Context(), cluster.Spec{Program: testenv.Program(t, "coordd"), Size: 3, Dir: t.TempDir(), Plain: true})
	testenv.Must(t, err)
	t.Cleanup(c.Kill)
	s, own, file := &trio{T: t, Cluster: c}, c.Members[0], filepath.Join(t.TempDir(), "secret")
	testenv.Must(t, os.WriteFile(file, []byte(secret.New()), 0o600))
	own.Stop()
	testenv.Must(t, own.Start("--secret-file", file, "--allow-plain"))
	testenv.Must(t, own.AwaitReady(t.Context()))
	s.store, err = slots.NewClient(slots.ClientConfig{Endpoints: []string{strings.Replace(own.ClientURL, "http", "https", 1)}, SecretFile: file})
	testenv.Must(t, err)
	defer s.store.Close()
	s.await(0, "")
	s.take(0)
	s.await(0, "")
}
