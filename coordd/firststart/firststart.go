// Package firststart finds the cluster of a machine that has no data. All machines of a fleet get the same addresses
// (--join). A machine joins the cluster that runs at one of them. If none runs, the listed machines found a cluster, and
// one of them starts it.
//
// There must never be two clusters. So the machines found one only if all of them answer, have no data, and see the same
// machines at their addresses, however each of them spells these. The machines of a cluster call the addresses too: it
// may run on other machines by now. While one of them calls, nobody founds a cluster.
package firststart

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/member"
	"github.com/coordd/coordd/coordd/peer"
	"github.com/coordd/coordd/coordd/retry"
	"github.com/coordd/coordd/proto/coordpb"
)

// ErrTwoClusters: the addresses belong to different clusters.
var ErrTwoClusters = errors.New("firststart: the addresses of --join belong to different clusters")

// Search is the search of one machine. It answers the other machines that wait: register it with
// [coordpb.RegisterPeerServer] on a server with [ServerOptions]. Every exported field is required.
type Search struct {
	coordpb.UnimplementedPeerServer
	Process uint64   // random; the machine with the lowest one founds the cluster
	URLs    []string // peer URLs of the listed machines
	TLS     peer.ClientTLS
	Logger  *slog.Logger
	// Interval is the time between two rounds of calls. Members of a running cluster call as often.
	Interval time.Duration
	// Quiet is how long all machines must agree before one of them founds the cluster. It is several times Interval, so
	// that a running cluster can make itself known.
	Quiet time.Duration

	mu     sync.Mutex
	meets  []uint64  // the processes at URLs, if all answer
	told   []string  // URLs of the members of a cluster that has called
	called time.Time // when it last did
	reason string    // what the last round has waited for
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

var errWaits = status.Error(codes.Unavailable, "firststart: this machine has no data and waits for its cluster")

// Members answers a machine that waits, or hears from a member where its cluster is.
func (s *Search) Members(_ context.Context, r *coordpb.MembersRequest) (*coordpb.MembersResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(r.GetPeerUrls()) > 0 {
		s.told, s.called = r.GetPeerUrls(), time.Now()
	}
	if !r.GetWaits() {
		return nil, errWaits
	}
	return &coordpb.MembersResponse{Waiting: &coordpb.Waiting{Process: s.Process, Meets: s.meets}}, nil
}

// Run returns the running cluster that this machine must join, or nil if this machine must found one. The server of the
// search must end before that: until the new cluster answers, this machine must not look like one that waits. Run fails
// if ctx ends, and with [ErrTwoClusters].
func (s *Search) Run(ctx context.Context) (*coordpb.MembersResponse, error) {
	var agreed time.Time // since when this machine may found the cluster
	for {
		answers := s.ask(ctx)
		cluster, err := running(answers)
		if cluster != nil || err != nil {
			return cluster, err
		}
		waitsFor := s.judge(answers)
		switch {
		case waitsFor != "":
			agreed = time.Time{}
		case agreed.IsZero():
			agreed = time.Now()
			waitsFor = "all listed machines are here; this one starts the cluster if none runs elsewhere"
		case time.Since(agreed) >= s.Quiet:
			return nil, nil
		}
		if waitsFor != "" {
			s.waitFor(waitsFor)
		}
		if !retry.Sleep(ctx, s.Interval) {
			return nil, context.Cause(ctx)
		}
	}
}

// ask calls all listed addresses, and those that members have told.
func (s *Search) ask(ctx context.Context) []peer.Meeting {
	s.mu.Lock()
	told := s.told
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, max(s.Interval, time.Second))
	defer cancel()
	return peer.Meet(ctx, s.TLS, member.At(slices.Concat(s.URLs, told)), &coordpb.MembersRequest{Waits: true})
}

// running returns the cluster that the answers name, or nil.
func running(answers []peer.Meeting) (cluster *coordpb.MembersResponse, err error) {
	for _, a := range answers {
		switch id := a.Response.GetClusterId(); {
		case id == 0:
		case cluster == nil:
			cluster = a.Response
		case id != cluster.GetClusterId():
			return nil, fmt.Errorf("%w, %x and %x: list machines of one cluster", ErrTwoClusters, cluster.GetClusterId(), id)
		}
	}
	return cluster, nil
}

// judge returns what this machine waits for, or "" if it may found the cluster. It remembers which machines it has met.
func (s *Search) judge(answers []peer.Meeting) (waitsFor string) {
	listed := answers[:len(s.URLs)]
	var meets []uint64
	var silent []string
	for _, a := range listed {
		if a.Err != nil {
			silent = append(silent, fmt.Sprintf("%s (%s)", a.From.Name, status.Convert(a.Err).Message()))
		}
		meets = append(meets, a.Response.GetWaiting().GetProcess())
	}
	slices.Sort(meets)
	meets = slices.Compact(meets)
	s.mu.Lock()
	told, called := s.told, time.Since(s.called) < s.Quiet
	if len(silent) > 0 || called {
		meets = nil
	}
	s.meets = meets
	s.mu.Unlock()
	switch {
	case called:
		return "a machine with the data of a cluster calls, but no member answers at " + strings.Join(told, ", ") +
			". If they are lost, start that machine once with --force-new-cluster"
	case len(silent) > 0:
		return "no answer from " + strings.Join(silent, ", ") + ". If one of them will never come, remove it from --join on all machines"
	case !slices.Contains(meets, s.Process):
		return "it is not in --join, and the listed machines have not started a cluster yet"
	}
	for _, a := range listed {
		if theirs := a.Response.GetWaiting().GetMeets(); !slices.Equal(theirs, meets) {
			return a.From.Name + " has not reached the same machines yet. If that does not change, compare --join on both"
		}
	}
	if meets[0] != s.Process {
		first := slices.IndexFunc(listed, func(a peer.Meeting) bool { return a.Response.GetWaiting().GetProcess() == meets[0] })
		return listed[first].From.Name + " starts the cluster"
	}
	return ""
}
