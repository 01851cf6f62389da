package health

import (
	"context"
	"errors"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/cmd/internal/safety"
	"github.com/coordd/coordd/cmd/internal/secrets"
	"github.com/coordd/coordd/locksmith/overview"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/retry"
	"github.com/coordd/coordd/recipes/services"
)

// DefaultTimeout lets a program answer within three seconds.
const DefaultTimeout = 2500 * time.Millisecond

// Cluster says how to reach the members.
type Cluster struct {
	Endpoints []string
	// Connect returns a new connection to one endpoint, which closes when ctx ends. A login needs a majority of the members, so
	// Connect must leave it out unless logIn is set.
	Connect func(ctx context.Context, endpoint string, logIn bool) (Connection, error)
	// User and Password are those of the login, if there is one.
	User, Password string
	// Probe returns nil if a client URL answers from here. A member that checks its own cluster has none.
	Probe func(ctx context.Context, url string) error
	// Rejects reports whether an endpoint answers, and disagrees with the caller about TLS. It may be nil.
	Rejects func(ctx context.Context, endpoint string) bool
	// Timeout is how long the check may take, if that is longer than DefaultTimeout.
	Timeout time.Duration

	LocksmithPrefix string
	InPod           bool // remedies use kubectl instead of systemd's commands
}

// Connection leads to one member.
type Connection struct {
	Client *clientv3.Client // has at least KV, Lease, Cluster and Auth
	Conn   grpc.ClientConnInterface
}

// facts is all that the members have said.
type facts struct {
	now             time.Time
	members         fact[memberView]
	closedPorts     []closedPort
	failedEndpoints []attempt[memberView] // those of several endpoints that have given no view

	readErr  error                 // nil if a member has proved that it is current; otherwise also the error of each fact below
	secrets  fact[*secrets.Report] // without its machines
	locks    fact[lockFacts]
	jobs     fact[visible[recipes.Job]]
	services fact[visible[services.Service]]
	fleet    fact[*overview.Overview]
	claims   fact[[]slots.MemberClaim]
	limits   []*coordv1.Folder     // nil unless the user may read all keys
	reach    *coordv1.HistoryReach // nil if it is not known
}

// fact is an answer, or why there is none.
type fact[T any] struct {
	value T
	err   error
}

func factOf[T any](value T, err error) fact[T] { return fact[T]{value, err} }

// Check returns the report about a cluster, at the latest when ctx ends. It fails only if the cluster refuses the caller.
func Check(ctx context.Context, c Cluster) (*Report, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	f, routes := &facts{}, routesTo(ctx, c)
	var reading sync.WaitGroup
	reading.Go(func() { f.read(ctx, routes, c.LocksmithPrefix) })
	f.observe(ctx, c, routes)
	if !f.members.value.mayServe() {
		cancel()
	}
	reading.Wait()
	if split, ok := errors.AsType[*splitError](f.members.err); ok {
		f.failReads(split)
	}
	if storeerr.IsAccess(f.members.err) && f.readErr != nil {
		return nil, f.members.err
	}
	f.now = time.Now()
	f.members.value.inPod = c.InPod
	return judge(f), nil
}

// read reads keys from the first member that proves to be current.
func (f *facts) read(ctx context.Context, routes []*route, locksmithPrefix string) {
	member, failures := first(ctx, routes, confirm)
	if failures != nil {
		f.failReads(errors.Join(errNotCurrent, failures[0].err))
		return
	}
	c := member.Client
	var reading sync.WaitGroup
	reading.Go(func() {
		report := &secrets.Report{}
		f.secrets = factOf(report, report.AskCluster(ctx, c))
	})
	reading.Go(func() { f.limits = readLimits(ctx, member) })
	reading.Go(func() { f.reach = readReach(ctx, member) })
	reading.Go(func() { f.locks = factOf(readLocks(ctx, member)) })
	reading.Go(func() { f.jobs = factOf(readVisible(ctx, c, recipes.DefaultLockPrefix, recipes.ListJobs)) })
	reading.Go(func() { f.services = factOf(readVisible(ctx, c, recipes.DefaultElectionPrefix, services.List)) })
	reading.Go(func() { f.fleet = factOf(overview.Read(ctx, c, locksmithPrefix, time.Now())) })
	reading.Go(func() { f.claims = factOf(readClaims(ctx, c, locksmithPrefix)) })
	reading.Wait()
}

// failReads makes all facts unknown that come from keys.
func (f *facts) failReads(err error) {
	f.readErr = err
	f.secrets.err = err
	f.locks.err = err
	f.jobs.err = err
	f.services.err = err
	f.fleet.err = err
	f.claims.err = err
}

// rollingRestart judges a restart of all members.
func (f *facts) rollingRestart() safety.RollingRestart {
	return safety.PlanRollingRestart(f.members.value.ObserveMembersResponse, f.now)
}

var errNotCurrent = errors.New("no member has confirmed that its data is current")

// confirmInterval is the pause before a member without a leader is asked again.
const confirmInterval = 100 * time.Millisecond

// confirm returns a connection to a member that has answered a linearizable read. Every user may read the list of members, also
// during an alarm.
func confirm(ctx context.Context, r *route) (Connection, error) {
	for {
		member, err := r.loggedIn()
		if err != nil {
			return Connection{}, err
		}
		_, err = pb.NewClusterClient(member.Conn).MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
		if !storeerr.IsTransient(err) || storeerr.IsAccess(err) || !retry.Sleep(ctx, confirmInterval) {
			return member, err
		}
	}
}

// unknown returns the status of an area whose facts could not be read.
func unknown(err error) (State, string) {
	switch {
	case errors.Is(err, errNotCurrent):
		return Unknown, errNotCurrent.Error()
	case storeerr.IsAccess(err):
		return Unknown, needsRole
	case storeerr.KindOf(err) == storeerr.Unanswered:
		return Unknown, "no answer in time"
	}
	return Unknown, storeerr.Status(err).Message()
}
