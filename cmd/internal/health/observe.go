package health

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/cmd/internal/plain"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/connection"
)

// memberView is the state of all members, as one of them sees it. Its message is nil if none has answered.
type memberView struct {
	*coordv1.ObserveMembersResponse
	// isEtcd says that the members were asked from here, and have told only their status and alarms.
	isEtcd bool
	// running has the IDs of the machines that have answered the caller at an endpoint, whether or not they answer in this view.
	running []uint64
	// inPod says that the check runs in Kubernetes. It is set even if no member has answered.
	inPod bool
	// undoSource is that of coordv1.HistoryReach. Only the check of the space sets it.
	undoSource int64
}

// member returns nil if no member has the ID.
func (v memberView) member(id uint64) *coordv1.MemberView {
	for _, m := range v.GetMembers() {
		if m.GetId() == id {
			return m
		}
	}
	return nil
}

func (v memberView) isHealthy(m *coordv1.MemberView) bool {
	fault, _ := v.FaultOf(m)
	return fault == coordv1.FaultNone
}

// revision returns the newest revision of any member.
func (v memberView) revision() (newest int64) {
	for _, m := range v.GetMembers() {
		newest = max(newest, statusOf(m).GetHeader().GetRevision())
	}
	return newest
}

func (v memberView) answeringVoters() (n int) {
	for _, m := range v.Voters() {
		if m.GetAnswered() {
			n++
		}
	}
	return n
}

// silent returns the names of the members that do not answer.
func (v memberView) silent() (names []string) {
	for _, m := range sortedMembers(v) {
		if !m.GetAnswered() {
			names = append(names, m.Label())
		}
	}
	return names
}

func (v memberView) hasMajority() bool { return v.answeringVoters() >= v.Quorum() }

// mayServe reports whether a linearizable read may succeed. The members of etcd may only be out of this caller's reach.
func (v memberView) mayServe() bool { return v.isEtcd || v.hasMajority() }

// showsElection reports whether a member that answers does not follow the newest leader.
func (v memberView) showsElection() bool {
	return v.Leader() == nil || slices.ContainsFunc(v.Voters(), func(m *coordv1.MemberView) bool {
		fault, _ := v.FaultOf(m)
		return fault == coordv1.FaultNoLeader
	})
}

// errUnsettled comes with a view that another member, or a later one, may improve on.
var errUnsettled = errors.New("the member sees no majority with a leader")

// unreachableError says why each endpoint has not answered.
type unreachableError struct {
	reasons []string
	waits   string // that of the first machine that waits for its cluster
}

func (e *unreachableError) add(endpoint string, err error) {
	reason := endpoint + ": " + whyNoAnswer(storeerr.Status(err).Message())
	if e.reasons = append(e.reasons, reason); e.waits == "" && storeerr.KindOf(err) == storeerr.Joining {
		e.waits = endpoint + ": " + plain.Text(storeerr.Status(err).Message())
	}
}

func (e *unreachableError) Error() string { return strings.Join(e.reasons, "; ") }

// compareTimeout is how long the other endpoints get after one has answered. A member waits a second for a silent peer.
const compareTimeout = 1500 * time.Millisecond

// observe asks each endpoint for its view of the members. It probes the members' client ports as soon as it knows them.
func (f *facts) observe(ctx context.Context, c Cluster, routes []*route) {
	asking, stopAsking := context.WithCancel(ctx)
	defer stopAsking()
	limitWait := sync.OnceFunc(func() { time.AfterFunc(compareTimeout, stopAsking) })
	var probing sync.WaitGroup
	defer probing.Wait()
	mayProbe := c.Probe != nil

	attempts := askAll(asking, routes, observeOrDiagnose)
	var all []attempt[memberView]
	for range routes {
		a := <-attempts
		all = append(all, a)
		if mayProbe && a.value.hasMajority() && !a.value.isEtcd { // those were asked at their client URLs
			mayProbe = false
			probing.Go(func() { f.closedPorts = probePorts(ctx, a.value, c.Probe) })
		}
		if a.err != nil && !storeerr.IsAccess(a.err) {
			continue
		}
		if len(c.Endpoints) == 1 {
			break
		}
		limitWait()
	}
	slices.SortFunc(all, func(a, b attempt[memberView]) int {
		return slices.Index(routes, a.route) - slices.Index(routes, b.route)
	})
	f.members = factOf(chooseView(all))
	if len(c.Endpoints) > 1 {
		f.failedEndpoints = slices.DeleteFunc(all, hasView)
	}
}

func hasView(a attempt[memberView]) bool { return a.value.ObserveMembersResponse != nil }

// chooseView returns the view in which most voters answer. Among those, it prefers one in which all follow the leader.
func chooseView(all []attempt[memberView]) (memberView, error) {
	views := slices.DeleteFunc(slices.Clone(all), func(a attempt[memberView]) bool { return !hasView(a) })
	if err := findSplit(views); err != nil {
		return memberView{}, err
	}
	if len(views) > 0 {
		best := views[0]
		for _, a := range views[1:] {
			more := a.value.answeringVoters() - best.value.answeringVoters()
			if more > 0 || (more == 0 && a.err == nil && best.err != nil) {
				best = a
			}
		}
		for _, a := range views {
			best.value.running = append(best.value.running, a.value.GetAskedId())
		}
		return best.value, nil
	}
	unreachable := &unreachableError{}
	for _, a := range all {
		if storeerr.IsAccess(a.err) {
			return a.value, a.err
		}
		if a.route.delay == 0 {
			unreachable.add(a.route.endpoint, a.err)
		}
	}
	return memberView{}, unreachable
}

// observeOrDiagnose is observeAt, and marks an error of TLS with [errRejected]. gRPC reports it like a closed port.
func observeOrDiagnose(ctx context.Context, r *route) (memberView, error) {
	view, err := observeAt(ctx, r)
	if view.ObserveMembersResponse == nil && len(r.Endpoints) > 1 && r.Rejects != nil && r.Rejects(ctx, r.endpoint) {
		return view, fmt.Errorf("%w: %w", errRejected, err)
	}
	return view, err
}

// observeAt asks one member. It sends the password with the request, because a login needs a majority.
func observeAt(ctx context.Context, r *route) (memberView, error) {
	member, err := r.anonymous()
	if err != nil {
		return memberView{}, err
	}
	question := &coordv1.ObserveMembersRequest{}
	if r.Password != "" {
		question.User, question.Password = r.User, r.Password
	}
	view, err := awaitLeader(ctx, member.Conn, question)
	isEtcd := storeerr.KindOf(err) == storeerr.Unsupported
	isEarlierRelease := r.Password != "" && storeerr.Is(err, rpctypes.ErrUserEmpty)
	if !isEtcd && !isEarlierRelease {
		return view, err
	}
	if member, err = r.loggedIn(); storeerr.IsTransient(err) {
		return memberView{}, errors.New("the member runs, but a login needs a majority of the members, and has not finished")
	} else if err != nil {
		return memberView{}, err
	}
	if isEtcd {
		return observeEtcd(ctx, member.Client, r.endpoint, r.etcdTimeout())
	}
	return awaitLeader(ctx, member.Conn, &coordv1.ObserveMembersRequest{})
}

// reconnectTime is how long a broken link between members gets to heal. It covers the next view, which comes after a second.
const reconnectTime = 1200 * time.Millisecond

// awaitLeader follows the views of a member until an election has ended, or cannot begin. It looks at a broken link twice, because
// the others need a moment to connect to a member that has just started.
func awaitLeader(ctx context.Context, conn grpc.ClientConnInterface, question *coordv1.ObserveMembersRequest) (last memberView, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := coordv1.NewMembersClient(conn).Observe(ctx, question)
	if err != nil {
		return last, err
	}
	awaitsLinks := false
	for {
		view, err := stream.Recv()
		if err != nil && awaitsLinks { // a member sends no view that is unchanged
			return last, nil
		}
		if err != nil {
			return last, err
		}
		if last = (memberView{ObserveMembersResponse: view}); !last.hasMajority() {
			return last, errUnsettled
		}
		if last.showsElection() {
			continue
		}
		if awaitsLinks || len(last.brokenLinks()) == 0 {
			return last, nil
		}
		awaitsLinks = true
		time.AfterFunc(reconnectTime, cancel)
	}
}

// etcdTimeout returns the time for each step with the members of etcd: 700 ms by default.
func (c Cluster) etcdTimeout() time.Duration { return max(c.Timeout, DefaultTimeout) * 28 / 100 }

// observeEtcd asks each member of etcd itself. Some releases tell their status only to root.
func observeEtcd(ctx context.Context, c *clientv3.Client, endpoint string, stepTimeout time.Duration) (memberView, error) {
	view := memberView{isEtcd: true}
	if _, err := c.Status(ctx, endpoint); err != nil {
		return view, err
	}
	list, err := c.MemberList(ctx, clientv3.WithSerializable())
	if err != nil {
		return view, err
	}
	view.ObserveMembersResponse = connection.AskMembers(ctx, c, list.Members, stepTimeout)
	view.AskedId = list.Header.GetMemberId()
	leader := view.Leader()
	if leader == nil || !view.hasMajority() {
		return view, errUnsettled
	}
	if len(leader.GetState().GetStatus().GetErrors()) > 0 { // the list of alarms costs a write
		alarms, err := c.AlarmList(ctx)
		if err != nil {
			return memberView{isEtcd: true}, err
		}
		leader.State.Alarms = alarms.Alarms
	}
	return view, nil
}

// whyNoAnswer shortens gRPC's text of a failed call for people. Nothing depends on the result.
func whyNoAnswer(text string) string {
	if refused := syscall.ECONNREFUSED.Error(); strings.Contains(text, refused) {
		return refused
	}
	const dialing, handshake = "Error while dialing: ", "authentication handshake failed: "
	for _, mark := range []string{dialing, handshake} {
		if _, cause, ok := strings.Cut(text, mark); ok {
			return strings.TrimSuffix(cause, `"`)
		}
	}
	if strings.Contains(text, context.DeadlineExceeded.Error()) {
		return "no answer in time: it hangs, or the network drops its packets"
	}
	return text
}
