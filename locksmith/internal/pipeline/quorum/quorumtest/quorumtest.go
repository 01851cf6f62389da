// Package quorumtest makes a store of one member look like several voters to package quorum. It works in a synctest
// bubble. The keys stay available however many voters are dead, so a test must count the living ones itself.
package quorumtest

import (
	"context"
	"math"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/locksmith/internal/pipeline/quorum"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
)

// State is the health of a voter.
type State int

// The states.
const (
	Healthy State = iota
	Dead          // it does not answer
	Stalled       // it answers and looks healthy, but applies no writes
)

// Voters are simulated voters. They may be used concurrently.
type Voters struct {
	Names []string
	State func(name string) State // called for each voter whenever a guard looks, on the guard's goroutine

	mu     sync.Mutex
	leader uint64 // guarded by mu; the ID of a voter is its position in Names, from 1
	term   uint64 // guarded by mu
}

// Attach makes a client show the voters. Call it before the client is used.
func (v *Voters) Attach(client *clientv3.Client) {
	client.Cluster = cluster{Cluster: client.Cluster, voters: v}
}

// Claim is 'locksmithctl members claim' through an attached client.
func Claim(ctx context.Context, client *clientv3.Client, prefix, member, machineID string) error {
	roster, err := quorum.ReadRoster(ctx, client, slots.NewFleet(client, prefix))
	if err != nil {
		return err
	}
	_, err = roster.Claim(ctx, member, machineID)
	return err
}

// view returns what the voters report. If the leader is not healthy, the first healthy voter takes over.
func (v *Voters) view() *coordv1.ObserveMembersResponse {
	var states []State
	for _, name := range v.Names {
		states = append(states, v.State(name))
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.leader == 0 || states[v.leader-1] != Healthy {
		v.leader = uint64(slices.Index(states, Healthy) + 1)
		v.term++
	}
	view := &coordv1.ObserveMembersResponse{}
	for i, state := range states {
		m := &coordv1.MemberView{Id: uint64(i + 1), Name: v.Names[i], Answered: state != Dead}
		if m.Answered {
			m.State = &coordv1.MemberState{Status: &pb.StatusResponse{Leader: v.leader, RaftTerm: v.term}}
		}
		if state == Healthy {
			m.State.Status.Header = &pb.ResponseHeader{Revision: math.MaxInt64}
		}
		view.Members = append(view.Members, m)
	}
	return view
}

// cluster is like the Cluster of a client inside a member of coordd.
type cluster struct {
	clientv3.Cluster
	coordv1.MembersClient
	voters *Voters
}

func (c cluster) MemberList(context.Context, ...clientv3.OpOption) (*clientv3.MemberListResponse, error) {
	list := &clientv3.MemberListResponse{}
	for i, name := range c.voters.Names {
		list.Members = append(list.Members, &pb.Member{ID: uint64(i + 1), Name: name})
	}
	return list, nil
}

func (c cluster) MoveLeader(
	_ context.Context, r *coordv1.MoveLeaderRequest, _ ...grpc.CallOption,
) (*coordv1.MoveLeaderResponse, error) {
	c.voters.mu.Lock()
	defer c.voters.mu.Unlock()
	c.voters.leader = r.GetTargetId()
	c.voters.term++
	return &coordv1.MoveLeaderResponse{}, nil
}

func (c cluster) Observe(
	context.Context, *coordv1.ObserveMembersRequest, ...grpc.CallOption,
) (grpc.ServerStreamingClient[coordv1.ObserveMembersResponse], error) {
	return stream{voters: c.voters}, nil
}

type stream struct {
	grpc.ClientStream
	voters *Voters
}

func (s stream) Recv() (*coordv1.ObserveMembersResponse, error) { return s.voters.view(), nil }
