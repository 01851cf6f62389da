// Package bootstrap finds the cluster of a machine that has no data. All machines of a fleet get the same addresses
// (--join). A machine joins the cluster that runs at one of them. If none runs, the listed machines found a cluster, and
// one of them starts it.
//
// There must never be two clusters. So the machines found one only if all of them answer, have no data, and see the same
// machines at their addresses, however each of them spells these. The machines of a cluster call the addresses too: it
// may run on other machines by now. A machine that has seen data, in a call or in an answer, stores that. It then
// bootstraps no cluster until the machines that had the data answer without them, or an operator empties its own directory.
package bootstrap

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/cluster/address"
	"github.com/coordd/coordd/coordd/internal/cluster/identity"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/retry"
)

// ErrTwoClusters says that the addresses belong to different clusters. A search then waits, with this in its reason.
var ErrTwoClusters = errors.New("the addresses of --join belong to different clusters")

// dnsQuiets is how many times Search.Quiet an answer of DNS may be incomplete: a minute by default, which outlasts usual
// caches.
const dnsQuiets = 6

// minRedundant is the smallest cluster that survives the loss of a machine. Fewer wait for DNS to list more.
const minRedundant = 3

// Search is the search of one machine. It answers the other machines that wait: register it with
// [coordpb.RegisterPeerServer] on a server with [ServerOptions]. Every exported field is required, up to Quiet.
type Search struct {
	coordpb.UnimplementedPeerServer
	Process uint64   // random; the machine with the lowest one bootstraps the cluster
	URLs    []string // peer URLs of the listed machines
	TLS     peer.ClientTLS
	Logger  *slog.Logger
	Memory  Memory
	// Interval is the time between two rounds of calls. Members of a running cluster call as often.
	Interval time.Duration
	// Quiet is how long all machines must agree before one of them bootstraps the cluster. It is several times Interval, so
	// that a running cluster can make itself known.
	Quiet time.Duration

	Advertised, Listen []string        // the peer URLs of this machine; without them, it finds itself by calling
	Network            address.Network // nil: that of the operating system

	// OtherSecret returns the last call of a machine that has data and another secret, or nil. The function may be nil.
	OtherSecret func() *identity.Sighting

	// A simulation sets these. nil stands for [peer.Handshake] and for [retry.Sleep].
	Meet  func(ctx context.Context, urls []string, r *coordpb.MembersRequest) []peer.HandshakeResult
	Sleep func(ctx context.Context, interval time.Duration) bool

	seen     map[string]time.Time // when DNS last gave a URL; owned by Run
	lastCall identity.Sighting    // the latest one of a machine with data; owned by Run
	callers  identity.Callers

	mu     sync.Mutex
	meets  []uint64           // the processes at URLs, if all answer
	told   []string           // URLs of the members of a cluster that has called
	calls  identity.Sightings // the calls that Run has not seen yet
	reason string             // what the last round has waited for
}

// Reason returns what this machine waits for. It is "" until a round of calls has found no cluster.
func (s *Search) Reason() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.reason
}

// waitFor records the reason, and logs it if it is new.
func (s *Search) waitFor(reason string) {
	s.mu.Lock()
	isNew := reason != s.reason
	s.reason = reason
	s.mu.Unlock()
	if isNew {
		s.Logger.Info("this machine has no data and waits for its cluster", "reason", reason)
	}
}

// ServerOptions returns the options of the gRPC server for a [Search].
func ServerOptions() []grpc.ServerOption { return peer.OnlyMembers(errWaits) }

var errWaits = status.Error(codes.Unavailable, "bootstrap: this machine has no data and waits for its cluster")

// Members answers a machine that waits, or hears from a member where its cluster is.
func (s *Search) Members(_ context.Context, r *coordpb.MembersRequest) (*coordpb.MembersResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(r.GetPeerUrls()) > 0 {
		s.told, s.calls = r.GetPeerUrls(), s.calls.With(sightingOfCall(r))
	}
	callers := s.callers.Exchange(time.Now(), r.GetCaller())
	if !r.GetWaits() {
		return nil, errWaits
	}
	return &coordpb.MembersResponse{Waiting: &coordpb.Waiting{Process: s.Process, Meets: s.meets}, Callers: callers}, nil
}

// Run returns the running cluster that this machine must join, or nil if this machine must bootstrap one. The server of the
// search must end before that: until the new cluster answers, this machine must not look like one that waits. Run fails
// if ctx ends.
func (s *Search) Run(ctx context.Context) (*coordpb.MembersResponse, error) {
	sleep := s.Sleep
	if sleep == nil {
		sleep = retry.Sleep
	}
	var agreed time.Time // since when this machine may bootstrap the cluster
	var with []uint64    // and with which processes
	for {
		listed := s.resolve(ctx)
		responses, replies := s.ask(ctx, listed)
		found := withData(responses)
		cluster, waitsFor := running(found)
		if cluster != nil {
			return cluster, nil
		}
		obstacle, err := s.obstacle(found, replies)
		waitsFor = cmp.Or(waitsFor, obstacle)
		if err != nil {
			waitsFor = err.Error()
		}
		meets, waitsFor := s.evaluate(listed.Self, responses[:len(listed.Others)], waitsFor)
		quiet := s.Quiet
		if listed.MayGrow && len(meets) < minRedundant {
			quiet *= dnsQuiets
		}
		switch {
		case waitsFor != "":
			agreed = time.Time{}
		case agreed.IsZero() || !slices.Equal(meets, with):
			agreed, with = time.Now(), meets
			waitsFor = fmt.Sprintf("all listed machines are here (%d); this one starts the cluster in %v if none runs elsewhere",
				len(meets), human.Duration(quiet))
		case time.Since(agreed) >= quiet:
			return nil, nil
		}
		if waitsFor != "" {
			s.waitFor(waitsFor)
		}
		if !sleep(ctx, s.Interval) {
			return nil, context.Cause(ctx)
		}
	}
}

// resolve returns the listed machines. One that a name has stood for lately stays listed: an answer may have only some.
func (s *Search) resolve(ctx context.Context) address.Resolved {
	ctx, cancel := context.WithTimeout(ctx, address.ResolveTimeout)
	defer cancel()
	listed := address.List{URLs: s.URLs, Advertised: s.Advertised, Listen: s.Listen, Network: s.Network}.Resolve(ctx)
	if s.seen == nil {
		s.seen = map[string]time.Time{}
	}
	maps.DeleteFunc(s.seen, func(url string, at time.Time) bool {
		return slices.Contains(s.URLs, url) || time.Since(at) > dnsQuiets*s.Quiet
	})
	for _, url := range listed.Others {
		s.seen[url] = time.Now()
	}
	listed.Others = slices.Sorted(maps.Keys(s.seen))
	return listed
}

// ask calls the other listed machines, and those that members have told. The answers of the listed ones come first. replies also
// covers the machines of earlier sightings, whose cluster this machine must not join if its list was corrected since.
func (s *Search) ask(ctx context.Context, listed address.Resolved) (_ []peer.HandshakeResult, replies identity.Replies) {
	s.mu.Lock()
	told := s.told
	s.mu.Unlock()
	urls := slices.Concat(listed.Others, listed.Shared, told, s.callers.Exchange(time.Now(), nil))
	all := slices.Concat(urls, s.Memory.Sightings().Unlisted(urls))
	responses := s.meet(ctx, all)
	for i, a := range responses {
		replies.Note(all[i], a.Response, s.Process)
	}
	return responses[:len(urls)], replies
}

func (s *Search) meet(ctx context.Context, urls []string) []peer.HandshakeResult {
	ctx, cancel := context.WithTimeout(ctx, max(s.Interval, time.Second))
	defer cancel()
	request := &coordpb.MembersRequest{Waits: true}
	if s.Meet != nil {
		return s.Meet(ctx, urls, request)
	}
	return peer.Handshake(ctx, s.TLS, member.At(urls), request)
}

// withData returns the answers of the machines that have data.
func withData(results []peer.HandshakeResult) (found []identity.Response) {
	for _, a := range results {
		if a.Response.GetClusterId() != 0 {
			found = append(found, identity.Response{MembersResponse: a.Response, URL: a.From.GetName()})
		}
	}
	return found
}

// running returns the cluster to join. If machines with data answer, but none can be joined, it returns why.
func running(found []identity.Response) (cluster *coordpb.MembersResponse, waitsFor string) {
	var runs *coordpb.MembersResponse
	where := map[uint64]string{}                 // a machine of each cluster
	led := map[uint64]*coordpb.MembersResponse{} // those that may have a leader, or will soon: an earlier release does not say
	for _, a := range found {
		id, machine := a.GetClusterId(), a.GetMachine()
		if where[id] == "" {
			where[id] = fmt.Sprintf("%s has cluster %x", a.URL, id)
		}
		if !machine.GetWaits() {
			runs = a.MembersResponse
		}
		if machine == nil || machine.GetHasLeader() || identity.MajorityRuns(found, id) {
			led[id] = a.MembersResponse
		}
	}
	clusters := strings.Join(slices.Sorted(maps.Values(where)), ", ")
	switch {
	case len(led) == 1:
		return slices.Collect(maps.Values(led))[0], ""
	case len(where) > 1:
		return nil, fmt.Sprintf("%v: %s. Stop the machines of the wrong one, or correct --join", ErrTwoClusters, clusters)
	case len(where) == 1 && runs == nil:
		return nil, clusters + ", but waits too. Ask that machine why"
	}
	return runs, ""
}

// evaluate returns the listed processes, and what this machine waits for, or "" if it may bootstrap the cluster. blockedBy is a
// reason that is known already. From now on, the others learn which processes this machine has met.
func (s *Search) evaluate(self bool, others []peer.HandshakeResult, blockedBy string) (meets []uint64, waitsFor string) {
	if self {
		meets = append(meets, s.Process)
	}
	var unreachable []string
	advice := ". If one of them will never come, remove it from --join on all machines"
	for _, a := range others {
		if a.Err != nil {
			unreachable = append(unreachable, fmt.Sprintf("%s (%s)", a.From.Name, explain(a.Err)))
		}
		if peer.TLSFailure(a.Err) != "" { // a cluster may run there
			advice = ""
		}
		meets = append(meets, a.Response.GetWaiting().GetProcess())
	}
	slices.Sort(meets)
	meets = slices.Compact(meets)
	s.mu.Lock()
	if len(unreachable) > 0 || blockedBy != "" {
		meets = nil
	}
	s.meets = meets
	s.mu.Unlock()
	switch {
	case blockedBy != "":
		return nil, blockedBy
	case len(unreachable) > 0:
		return nil, "no answer from " + strings.Join(unreachable, ", ") + advice
	case !slices.Contains(meets, s.Process):
		return nil, "it is not in --join, and the listed machines have not started a cluster yet"
	}
	for _, a := range others {
		if remote := a.Response.GetWaiting().GetMeets(); !slices.Equal(remote, meets) {
			return nil, a.From.Name + " has not reached the same machines yet. If that does not change, ask it why it waits, and compare --join on both"
		}
	}
	if meets[0] != s.Process {
		first := slices.IndexFunc(others, func(a peer.HandshakeResult) bool { return a.Response.GetWaiting().GetProcess() == meets[0] })
		return nil, others[first].From.Name + " starts the cluster"
	}
	return meets, ""
}

// explain returns why a listed machine gave no answer.
func explain(err error) string {
	if status.Code(err) == codes.Unimplemented {
		return "this is a port for clients; --join takes the peer port, usually 2380"
	}
	if why := peer.TLSFailure(err); why != "" {
		return why
	}
	return status.Convert(err).Message()
}
