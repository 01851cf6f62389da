//go:build long

package api

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
)

// A late copy of an Acquire can reach a member that has not heard of the release.
func TestMemberThatIsBehindRepeatsNoGrant(t *testing.T) {
	var links []*local.Proxy // to the members, in their order
	front := func(listen string) string {
		link := must.Get(local.StartProxy(strings.TrimPrefix(listen, "http://")))
		t.Cleanup(link.Close)
		links = append(links, link)
		return "http://" + link.Address()
	}

	// With this timeout, the member does not notice meanwhile that it is cut off.
	c := harness.StartSpec(t, cluster.Spec{Size: 3, Plain: true, PeerFront: front, Flags: []string{"--election-timeout", "5000"}})
	leader, followers := harness.SplitLeader(t, c)
	current := coordv1.NewSessionsClient(harness.NewClient(t, leader.ClientURL).ActiveConnection())
	behind := coordv1.NewSessionsClient(harness.NewClient(t, followers[0].ClientURL).ActiveConnection())

	session := must.Get(current.Open(t.Context(), &coordv1.OpenSessionRequest{TtlSeconds: 600})).GetSession()
	acquire := &coordv1.AcquireRequest{
		Session: session, Attempt: "1", Limit: 1, Name: &coordv1.AcquireRequest_Semaphore{Semaphore: "n"},
	}
	if got := must.Get(behind.Acquire(t.Context(), acquire)); got.GetGranted() == nil {
		t.Fatalf("a free semaphore is not granted: %v", got)
	}

	links[slices.Index(c.Members, followers[0])].Hold(local.Requests)
	release := &coordv1.ReleaseAttemptRequest{Session: session, Attempt: "1", Name: &coordv1.ReleaseAttemptRequest_Semaphore{Semaphore: "n"}}
	must.Get(current.Release(t.Context(), release))

	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if got, _ := behind.Acquire(ctx, acquire); got.GetGranted() != nil {
		t.Errorf("after the release, the attempt is granted again: %v", got)
	}
}

// laggingMember is a cluster with users, in which a follower can be kept from hearing the leader.
type laggingMember struct {
	*testing.T
	root            *clientv3.Client       // of the leader
	current, behind coordv1.SessionsClient // of the user app, at the leader and at the follower
	link            *local.Proxy           // to the follower
}

// startLagging starts the cluster. The user app may lock all names, but has no keys in etcd's layout.
func startLagging(t *testing.T) *laggingMember {
	t.Helper()
	var links []*local.Proxy
	front := func(listen string) string {
		link := must.Get(local.StartProxy(strings.TrimPrefix(listen, "https://")))
		t.Cleanup(link.Close)
		links = append(links, link)
		return "https://" + link.Address()
	}

	c := harness.StartSpec(t, cluster.Spec{Size: 3, PeerFront: front, Flags: []string{"--election-timeout", "5000"}})
	leader, followers := harness.SplitLeader(t, c)
	m := &laggingMember{T: t, root: harness.NewClient(t, leader.ClientURL), link: links[slices.Index(c.Members, followers[0])]}
	harness.AddUser(t, m.root, "app", "/coordd/", authpb.READWRITE)
	m.current = coordv1.NewSessionsClient(harness.Login(t, "app", "app", leader.ClientURL).ActiveConnection())
	m.behind = coordv1.NewSessionsClient(harness.Login(t, "app", "app", followers[0].ClientURL).ActiveConnection())
	return m
}

// open returns a session. The follower then has all earlier writes.
func (m *laggingMember) open() string {
	return must.Get(m.behind.Open(m.Context(), &coordv1.OpenSessionRequest{TtlSeconds: 600})).GetSession()
}

// miss makes a change of which the follower hears only later. A call that begins now has time to answer from the old state.
func (m *laggingMember) miss(change func()) {
	m.link.Hold(local.Requests)
	change()

	healed := make(chan struct{})
	time.AfterFunc(300*time.Millisecond, func() {
		m.link.Heal()
		close(healed)
	})
	m.Cleanup(func() { <-healed })
}

func (m *laggingMember) acquire(at coordv1.SessionsClient, session, name string, waitMs uint32) (*coordv1.Granted, error) {
	request := &coordv1.AcquireRequest{Session: session, Attempt: "1", WaitMs: waitMs, Name: &coordv1.AcquireRequest_Lock{Lock: name}}
	response, err := at.Acquire(harness.Context(m), request)
	return response.GetGranted(), err
}

func (m *laggingMember) release(at coordv1.SessionsClient, session, name string) (*coordv1.ReleaseAttemptResponse, error) {
	request := &coordv1.ReleaseAttemptRequest{Session: session, Attempt: "1", Name: &coordv1.ReleaseAttemptRequest_Lock{Lock: name}}
	return at.Release(harness.Context(m), request)
}

// permit lets app read and write the keys with a prefix.
func (m *laggingMember) permit(prefix string) {
	must.Get(m.root.RoleGrantPermission(m.Context(), "app", prefix, clientv3.GetPrefixRangeEnd(prefix), clientv3.PermissionType(authpb.READWRITE)))
}

func (m *laggingMember) forbid(prefix string) {
	must.Get(m.root.RoleRevokePermission(m.Context(), "app", prefix, clientv3.GetPrefixRangeEnd(prefix)))
}

func (m *laggingMember) wantCode(err error, want codes.Code) {
	m.Helper()
	if status.Code(err) != want {
		m.Errorf("the follower answers %v, want %v", err, want)
	}
}

func (m *laggingMember) wantHeld(session, name string, revision int64) {
	m.Helper()
	got, err := m.release(m.behind, session, name)
	if err != nil || got.HeldRevision == nil || got.GetHeldRevision() != revision {
		m.Errorf("the follower answers %v, %v; want held_revision %d", got, err, revision)
	}
}

// lagScenarios have a lock and a session of their own. waitMs is that of the call at the follower.
var lagScenarios = map[string]func(m *laggingMember, session, name string, waitMs uint32){
	"lock was taken": func(m *laggingMember, session, name string, waitMs uint32) {
		other := m.open()
		m.miss(func() { must.Get(m.acquire(m.current, other, name, 0)) })
		_, err := m.acquire(m.behind, session, name, waitMs)
		m.wantCode(err, codes.AlreadyExists)
	},
	"lock was freed": func(m *laggingMember, session, name string, waitMs uint32) {
		other := m.open()
		must.Get(m.acquire(m.behind, other, name, 0))
		m.miss(func() { must.Get(m.release(m.current, other, name)) })
		_, err := m.acquire(m.behind, session, name, waitMs)
		m.wantCode(err, codes.OK)
	},
	"lock in both layouts was freed": func(m *laggingMember, session, name string, waitMs uint32) {
		m.permit(name + "/")
		other := m.open()
		must.Get(m.acquire(m.behind, other, name, 0))
		m.miss(func() { must.Get(m.release(m.current, other, name)) })
		_, err := m.acquire(m.behind, session, name, waitMs)
		m.wantCode(err, codes.OK)
	},
	"attempt was released": func(m *laggingMember, session, name string, waitMs uint32) {
		must.Get(m.acquire(m.behind, session, name, 0))
		m.miss(func() { must.Get(m.release(m.current, session, name)) })
		_, err := m.acquire(m.behind, session, name, waitMs)
		m.wantCode(err, codes.AlreadyExists)
	},
	"session was opened": func(m *laggingMember, session, name string, waitMs uint32) {
		m.miss(func() {
			session = must.Get(m.current.Open(m.Context(), &coordv1.OpenSessionRequest{TtlSeconds: 600})).GetSession()
		})
		_, err := m.acquire(m.behind, session, name, waitMs)
		m.wantCode(err, codes.OK)
	},
	"session was closed": func(m *laggingMember, session, name string, waitMs uint32) {
		m.miss(func() { must.Get(m.current.Close(m.Context(), &coordv1.CloseSessionRequest{Session: session})) })
		_, err := m.acquire(m.behind, session, name, waitMs)
		m.wantCode(err, codes.Aborted)
	},
	"key in etcd's layout was permitted": func(m *laggingMember, session, name string, waitMs uint32) {
		m.miss(func() { m.permit(name + "/") })
		must.Get(m.acquire(m.behind, session, name, waitMs))
		harness.WantKeys(m.T, m.root, name+"/", 1)
	},
	"key in etcd's layout was forbidden": func(m *laggingMember, _, name string, waitMs uint32) {
		m.permit(name + "/")
		session := m.open()
		m.miss(func() { m.forbid(name + "/") })
		must.Get(m.acquire(m.behind, session, name, waitMs))
		harness.WantKeys(m.T, m.root, name+"/", 0)
	},
	"lock was forbidden": func(m *laggingMember, session, name string, waitMs uint32) {
		m.miss(func() { m.forbid("/coordd/") })
		defer m.permit("/coordd/")
		_, err := m.acquire(m.behind, session, name, waitMs)
		m.wantCode(err, codes.PermissionDenied)
	},
	"release of an unknown grant": func(m *laggingMember, session, name string, waitMs uint32) {
		var granted *coordv1.Granted
		m.miss(func() { granted = must.Get(m.acquire(m.current, session, name, waitMs)) })
		m.wantHeld(session, name, granted.GetCreateRevision())
	},
	"release after a release": func(m *laggingMember, session, name string, waitMs uint32) {
		granted := must.Get(m.acquire(m.behind, session, name, waitMs))
		m.miss(func() { must.Get(m.release(m.current, session, name)) })
		m.wantHeld(session, name, granted.GetCreateRevision())
	},
	"release after a deletion": func(m *laggingMember, session, name string, waitMs uint32) {
		granted := must.Get(m.acquire(m.behind, session, name, waitMs))
		m.miss(func() { must.Get(m.root.Delete(m.Context(), granted.GetKey())) })
		m.wantHeld(session, name, 0)
	},
	"release in a new epoch": func(m *laggingMember, session, name string, waitMs uint32) {
		granted := must.Get(m.acquire(m.behind, session, name, waitMs))
		m.miss(func() { harness.Put(m.T, m.root, recipes.EpochKey, fmt.Sprint(granted.GetCreateRevision())) })
		_, err := m.release(m.behind, session, name)
		m.wantCode(err, codes.Aborted)
	},
	"session of a new epoch": func(m *laggingMember, session, name string, waitMs uint32) {
		m.miss(func() {
			revision := harness.Put(m.T, m.root, "revision", "")
			harness.Put(m.T, m.root, recipes.EpochKey, fmt.Sprint(revision))
			session = must.Get(m.current.Open(m.Context(), &coordv1.OpenSessionRequest{TtlSeconds: 600})).GetSession()
		})
		_, err := m.acquire(m.behind, session, name, waitMs)
		m.wantCode(err, codes.OK)
	},
}

// A lock and its release begin without a read index. Their answers must not show it.
func TestMemberThatIsBehindAnswersLikeTheLeader(t *testing.T) {
	shared, locks := startLagging(t), 0
	for name, scenario := range lagScenarios {
		for _, waitMs := range []uint32{0, 1} {
			t.Run(fmt.Sprintf("%s, wait_ms %d", name, waitMs), func(t *testing.T) {
				m := *shared
				m.T = t
				locks++
				scenario(&m, m.open(), fmt.Sprint("lock-", locks), waitMs)
			})
		}
	}
}

// A follower that hears nothing gets no read index, but it can still forward a proposal.
func TestFreeLockAndItsReleaseNeedNoReadIndex(t *testing.T) {
	m := startLagging(t)
	m.permit("n/")
	session := m.open()

	commitsUnheard := func(keysAfter int, call func() error) {
		m.link.Hold(local.Requests)
		answered := make(chan error, 1)
		go func() { answered <- call() }()
		harness.AwaitKeys(t, m.root, "n/", keysAfter)

		m.link.Heal()
		if err := <-answered; err != nil && !harness.IsTransient(err) {
			t.Fatal(err)
		}
		m.open() // the follower catches up
	}

	commitsUnheard(1, func() error {
		_, err := m.acquire(m.behind, session, "n", 0)
		return err
	})
	commitsUnheard(0, func() error {
		_, err := m.release(m.behind, session, "n")
		return err
	})
}
