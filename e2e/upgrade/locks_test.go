//go:build long

package upgrade

import (
	"context"
	"path/filepath"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
)

// lockUsers are the clients of a cluster in which one member is upgraded.
type lockUsers struct {
	*testing.T
	client *clientv3.Client
	// coordctl is that of the last release.
	coordctl string
	// earlier and upgraded are members as Python and Node call them, with one session.
	earlier, upgraded coordv1.SessionsClient
	session           string
}

func (u lockUsers) open(member coordv1.SessionsClient) string {
	return harness.Retry(u.T, func(ctx context.Context) (*coordv1.OpenSessionResponse, error) {
		return member.Open(ctx, &coordv1.OpenSessionRequest{TtlSeconds: 3600})
	}).GetSession()
}

// acquire begins or continues an attempt. It returns nil if the attempt waits.
func (u lockUsers) acquire(member coordv1.SessionsClient, name string) *coordv1.Granted {
	return harness.Retry(u.T, func(ctx context.Context) (*coordv1.AcquireResponse, error) {
		return member.Acquire(ctx, u.request(name))
	}).GetGranted()
}

func (u lockUsers) request(name string) *coordv1.AcquireRequest {
	return &coordv1.AcquireRequest{Session: u.session, Attempt: name, Name: &coordv1.AcquireRequest_Lock{Lock: name}, KeepPlace: true}
}

func (u lockUsers) release(member coordv1.SessionsClient, name string) {
	request := &coordv1.ReleaseAttemptRequest{Session: u.session, Attempt: name, Name: &coordv1.ReleaseAttemptRequest_Lock{Lock: name}}
	harness.Retry(u.T, func(ctx context.Context) (*coordv1.ReleaseAttemptResponse, error) {
		return member.Release(ctx, request)
	})
}

// lock takes a lock with the Go library.
func (u lockUsers) lock(name string, layout recipes.Layout) (*recipes.Session, *recipes.Hold) {
	session, err := recipes.NewSession(harness.Context(u), u.client, &recipes.SessionOptions{TTLSeconds: 3600})
	testenv.Must(u, err)
	u.Cleanup(session.Detach)
	hold, err := recipes.NewMutex(session, name, layout.Mutex(recipes.MutexOptions{})).Lock(harness.Context(u))
	testenv.Must(u, err)
	return session, hold
}

func (u lockUsers) deleteData(name string) {
	harness.Retry(u.T, func(ctx context.Context) (*clientv3.DeleteResponse, error) {
		return u.client.Delete(ctx, name+"/", clientv3.WithPrefix())
	})
}

// withEndpoint adds the cluster to the arguments of coordctl.
func (u lockUsers) withEndpoint(args ...string) []string {
	return append([]string{"--endpoints", u.client.Endpoints()[0]}, args...)
}

// TestLocksBesideTheLastRelease lets old and new clients wait for, release and break each other's locks, at old and new members.
func TestLocksBesideTheLastRelease(t *testing.T) {
	t.Parallel()
	c := harness.StartSpec(t, cluster.Spec{Program: harness.Released, Size: 3})
	harness.Upgrade(t, c.Members[0])
	u := lockUsers{T: t, client: harness.NewClient(t, c.Members[0].ClientURL), coordctl: filepath.Dir(harness.Released) + "/coordctl"}
	u.upgraded = coordv1.NewSessionsClient(u.client.ActiveConnection())
	u.earlier = coordv1.NewSessionsClient(harness.NewClient(t, c.Members[1].ClientURL).ActiveConnection())
	u.session = u.open(u.upgraded)

	u.checkEarlierClientsWait()
	u.checkBreaks()
	u.checkAttemptMoves("back", u.upgraded, u.earlier)
	u.checkAttemptMoves("forth", u.earlier, u.upgraded)
	u.checkRecordedRelease()
	u.checkFeaturesStayOn()

	u.session = u.open(u.earlier)
	u.checkAttemptMoves("earlier-session", u.earlier, u.upgraded)
	u.checkCandidacyMoves("vote-back", u.upgraded, u.earlier)
	u.checkCandidacyMoves("vote-forth", u.earlier, u.upgraded)
}

// checkFeaturesStayOn checks that the upgraded member withholds nothing beside the last release.
func (u lockUsers) checkFeaturesStayOn() {
	holds := []*coordv1.HeldToken{{Token: u.acquire(u.upgraded, "mixed-lock").GetToken()}}
	u.deleteData("mixed-lock")
	renewed := harness.Retry(u.T, func(ctx context.Context) (*coordv1.RenewSessionResponse, error) {
		return u.upgraded.Renew(ctx, &coordv1.RenewSessionRequest{Session: u.session, Holds: holds})
	})
	if len(renewed.GetLost()) > 0 {
		u.Error("a member's locks end with the data below their name")
	}

	if !u.leadsWithEtcdKey("mixed-election") {
		u.Error("a member's leaders get no key below their name")
	}
	if !u.releaseReports("mixed-release") {
		u.Error("clients must renew before a release")
	}
}

// releaseReports takes a lock at the upgraded member, and returns that field of the response.
func (u lockUsers) releaseReports(name string) bool {
	return harness.Retry(u.T, func(ctx context.Context) (*coordv1.AcquireResponse, error) {
		return u.upgraded.Acquire(ctx, u.request(name))
	}).GetReleaseReports()
}

// checkRecordedRelease has a late Acquire at an earlier member, after the upgraded one has recorded the release.
func (u lockUsers) checkRecordedRelease() {
	u.acquire(u.upgraded, "recorded")
	u.release(u.upgraded, "recorded")
	u.release(u.earlier, "recorded")

	code := harness.Retry(u.T, func(ctx context.Context) (codes.Code, error) {
		_, err := u.earlier.Acquire(ctx, u.request("recorded"))
		if harness.IsTransient(err) {
			return 0, err
		}
		return status.Code(err), nil
	})
	if code != codes.AlreadyExists {
		u.Errorf("an earlier member answers a released attempt with %v", code)
	}
}

// leadsWithEtcdKey wins an election at the upgraded member, and reports whether that has put a key below the name.
func (u lockUsers) leadsWithEtcdKey(name string) bool {
	request := &coordv1.AcquireRequest{Session: u.session, Attempt: name, Name: &coordv1.AcquireRequest_Election{Election: name}}
	harness.Retry(u.T, func(ctx context.Context) (*coordv1.AcquireResponse, error) { return u.upgraded.Acquire(ctx, request) })

	return harness.Retry(u.T, func(ctx context.Context) (*clientv3.GetResponse, error) {
		return u.client.Get(ctx, name+"/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	}).Count > 0
}

// checkEarlierClientsWait has a new holder that deletes the data below its name.
func (u lockUsers) checkEarlierClientsWait() {
	_, hold := u.lock("prices", recipes.LayoutBoth)
	u.deleteData("prices")
	waiter := harness.Command(u.T, u.coordctl, u.withEndpoint("run", "--lock", "prices", "--", "true")...)
	testenv.Must(u, waiter.Start())
	harness.AwaitKeys(u.T, u.client, "prices/", 1)
	if u.acquire(u.earlier, "prices") != nil {
		u.Error("an earlier member has granted a lock that is held")
	}
	testenv.Must(u, hold.Unlock(harness.Context(u))) // which fails if a waiter has deleted the hold
	testenv.Must(u, waiter.Wait())
	if u.acquire(u.earlier, "prices") == nil {
		u.Error("an earlier member does not grant a lock that was released")
	}
}

func (u lockUsers) checkBreaks() {
	breakAndRun := func(name, breaker, next string) {
		harness.MustRun(u.T, breaker, u.withEndpoint("locks", "break", name, "--force", "--reason", "stuck")...)
		harness.MustRun(u.T, next, u.withEndpoint("run", "--lock", name, "--", "true")...)
		harness.AwaitKeys(u.T, u.client, name+"/", 0)
	}
	u.lock("hung", recipes.LayoutBoth)
	breakAndRun("hung", u.coordctl, u.coordctl)

	session, _ := u.lock("dead", recipes.LayoutBoth)
	session.Detach()
	breakAndRun("dead", u.coordctl, harness.Coordctl)

	u.acquire(u.earlier, "earlier")
	breakAndRun("earlier", harness.Coordctl, u.coordctl)
}

// checkAttemptMoves has a client that waits behind one of etcd's tools, and continues at another member.
func (u lockUsers) checkAttemptMoves(name string, from, to coordv1.SessionsClient) {
	_, hold := u.lock(name, recipes.LayoutEtcd)
	if u.acquire(from, name) != nil || u.acquire(to, name) != nil {
		u.Errorf("%s: the lock has two holders", name)
	}
	testenv.Must(u, hold.Unlock(harness.Context(u)))
	if u.acquire(to, name) == nil {
		u.Errorf("%s: the free lock is not granted", name)
	}
	u.release(to, name)
	harness.WantKeys(u.T, u.client, name+"/", 0)
}

// checkCandidacyMoves has a candidate that waits behind a leader of etcd's library, and continues at another member.
func (u lockUsers) checkCandidacyMoves(name string, from, to coordv1.SessionsClient) {
	session, err := concurrency.NewSession(u.client, concurrency.WithTTL(3600))
	testenv.Must(u, err)
	defer session.Orphan()
	leader := concurrency.NewElection(session, name)
	testenv.Must(u, leader.Campaign(harness.Context(u), "etcd"))

	request := &coordv1.AcquireRequest{Session: u.session, Attempt: name, Name: &coordv1.AcquireRequest_Election{Election: name}, KeepPlace: true}
	leads := func(member coordv1.SessionsClient) bool {
		return harness.Retry(u.T, func(ctx context.Context) (*coordv1.AcquireResponse, error) {
			return member.Acquire(ctx, request)
		}).GetGranted() != nil
	}
	if leads(from) || leads(to) {
		u.Errorf("%s: the election has two leaders", name)
	}

	testenv.Must(u, leader.Resign(harness.Context(u)))
	harness.Await(u.T, name+": the only candidate does not lead", func() bool { return leads(to) })
}
