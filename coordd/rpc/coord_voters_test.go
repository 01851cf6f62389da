package rpc

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// TestKeepPermissions checks that every user may see the policy for voters, but only root may change it.
func TestKeepPermissions(t *testing.T) {
	r := newAuthRig(t, nil)
	root, alice := r.withAlice(t)
	voters := coordv1.NewVotersClient(r.conn)
	for _, c := range []struct {
		ctx          context.Context
		sees, change error
	}{
		{t.Context(), rpctypes.ErrUserEmpty, rpctypes.ErrUserEmpty},
		{alice, nil, rpctypes.ErrPermissionDenied},
		{root, nil, nil},
	} {
		_, seen := voters.Plan(c.ctx, &coordv1.PlanRequest{})
		_, changed := voters.Keep(c.ctx, &coordv1.KeepRequest{Voters: new(uint32(3))})
		if !errors.Is(rpctypes.Error(seen), c.sees) || !errors.Is(rpctypes.Error(changed), c.change) {
			t.Errorf("Plan: %v, Keep: %v; want %v and %v", seen, changed, c.sees, c.change)
		}
	}
	plan, err := voters.Plan(alice, &coordv1.PlanRequest{})
	if err != nil || plan.GetPolicy().GetVoters() != 3 {
		t.Errorf("alice sees %v, %v, want the policy of root", plan, err)
	}
}

// TestKeepWaitsForUpgrade checks that the first change waits until every member knows the command. Later ones work while
// a member is down: then an operator needs them.
func TestKeepWaitsForUpgrade(t *testing.T) {
	answers := make(chan error, 1)
	r := newRig(t, func(c *Config) {
		c.MaxLearners = 1
		c.Member = func(uint64) coordpb.PeerClient { return silent{answers: answers} }
	})
	if _, err := r.client.MemberAddAsLearner(t.Context(), []string{"http://127.0.0.1:3"}); err != nil {
		t.Fatal(err)
	}
	voters := coordv1.NewVotersClient(r.conn)
	keep := func() codes.Code {
		_, err := voters.Keep(t.Context(), &coordv1.KeepRequest{Voters: new(uint32(3))})
		return status.Code(err)
	}
	answers <- status.Error(codes.Unimplemented, "unknown method")
	if code := keep(); code != codes.FailedPrecondition {
		t.Errorf("with a member of an earlier release, Keep returned %v, want FailedPrecondition", code)
	}
	if _, err := r.node.Propose(t.Context(), &coordv1.KeepRequest{Voters: new(uint32(1))}); err != nil {
		t.Fatal(err)
	}
	if code := keep(); code != codes.OK {
		t.Errorf("with a policy, and a member that does not answer, Keep returned %v, want OK", code)
	}
}

// TestRemovedMachineIsBarred checks that a machine that works does not get its vote back after 'member remove'. One that
// does not answer may vote when it returns.
func TestRemovedMachineIsBarred(t *testing.T) {
	var connected time.Time
	r := newRig(t, func(c *Config) {
		c.MaxLearners = 1
		c.ActiveSince = func(uint64) time.Time { return connected }
	})
	if _, err := r.node.Propose(t.Context(), &coordv1.KeepRequest{Voters: new(uint32(3))}); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name  string
		since time.Time
		want  []string
	}{{"down", time.Time{}, nil}, {"up", time.Now(), []string{"up"}}} {
		added, err := r.client.MemberAddAsLearner(t.Context(), []string{"http://127.0.0.1:3"})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := r.node.Propose(t.Context(), &coordpb.MemberPublishRequest{Id: added.Member.ID, Name: c.name}); err != nil {
			t.Fatal(err)
		}
		connected = c.since
		r.changed()
		if _, err := r.client.MemberRemove(t.Context(), added.Member.ID); err != nil {
			t.Fatal(err)
		}
		if barred := r.store.VoterPolicy().GetBarred(); !slices.Equal(barred, c.want) {
			t.Errorf("after the removal of %q, %q must not vote, want %q", c.name, barred, c.want)
		}
	}
}

// relay is a member that answers for others.
type relay struct {
	coordpb.PeerClient
	knows map[uint64]bool
}

func (r relay) State(_ context.Context, q *coordpb.StateRequest, _ ...grpc.CallOption) (*coordv1.MemberState, error) {
	if !r.knows[q.GetId()] {
		return nil, status.Error(codes.Unavailable, "it is away")
	}
	state := &coordv1.MemberState{Status: &pb.StatusResponse{Header: &pb.ResponseHeader{MemberId: q.GetId()}}}
	return state, nil
}

// TestHeard checks that the other voters are asked about a member that does not answer.
func TestHeard(t *testing.T) {
	r := newRig(t, func(c *Config) {
		c.Member = func(uint64) coordpb.PeerClient { return relay{knows: map[uint64]bool{7: true}} }
	}, 5, 6, 7, 8)
	if heard := r.server.Heard(t.Context(), []uint64{7, 8}); !heard[7] || heard[8] {
		t.Errorf("others hear the members %v, want only 7", heard)
	}
}
