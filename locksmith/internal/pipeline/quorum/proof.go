package quorum

import (
	"context"
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/retry"
)

// prove is the last step before voters go down: it commits a write through each voter that stays, and observes all again. Those
// that fail count as silent. The new observation shows that they have applied the writes, which the local voters may have helped
// to commit. The term must not change meanwhile.
//
// With movesLeader, a local leader first hands over. Otherwise the writes would not show that the others reach each other.
func (s observer) prove(ctx context.Context, o observation, movesLeader bool) (observation, error) {
	const maxAttempts = 4 // the move of the leader takes one
	var failure error
	for range maxAttempts {
		leader, term := o.leader()
		failure = nil
		if movesLeader && slices.Contains(o.local, leader) {
			failure = s.moveLeader(ctx, o, leader)
		}
		o = o.without(s.writeThrough(ctx, o.staying()))
		list, err := listMembers(ctx, s.store)
		if err != nil {
			return o, err
		}
		o.listed = list.Members
		if o, err = s.observe(ctx, o); err != nil || o.whyNotStop() != nil {
			return o, err
		}
		if _, now := o.leader(); now != term {
			failure = errors.New("the leader of the store keeps changing")
		}
		if failure == nil || !retry.Sleep(ctx, roundInterval) {
			break
		}
	}
	return o, failure
}

// leader returns the leader of the latest term that a voter reports.
func (o observation) leader() (id, term uint64) {
	for _, m := range o.voters() {
		if status := m.GetState().GetStatus(); status.GetLeader() != 0 && status.GetRaftTerm() >= term {
			id, term = status.GetLeader(), status.GetRaftTerm()
		}
	}
	return id, term
}

// staying returns the voters that have a leader, and do not go down.
func (o observation) staying() (found []*pb.Member) {
	for _, v := range o.without(o.leaving).voters() {
		if v.GetAnswered() && v.GetState().GetStatus().GetLeader() != 0 && !slices.Contains(o.local, v.GetId()) {
			found = append(found, o.member(v.GetId()))
		}
	}
	return found
}

// member returns a member of the view.
func (o observation) member(id uint64) *pb.Member {
	return o.listed[slices.IndexFunc(o.listed, func(m *pb.Member) bool { return m.ID == id })]
}

// moveLeader asks the leader to hand over to a voter that stays. It is no error if that cannot be asked: a machine behind NAT
// may not reach its own member, and a store with users lets only root move the leader.
func (s observer) moveLeader(ctx context.Context, o observation, leader uint64) error {
	staying := o.staying()
	isReached := slices.ContainsFunc(o.voters(), func(m *coordv1.MemberView) bool { return m.GetId() == leader && m.GetAnswered() })
	if !isReached || len(staying) == 0 {
		return nil
	}
	if err := s.requestMove(ctx, o.member(leader), staying[0].ID); err != nil {
		return fmt.Errorf("move the leader of the store to another machine: %w", err)
	}
	return nil
}

func (s observer) requestMove(ctx context.Context, leader *pb.Member, transferee uint64) error {
	if r, ok := s.relay(); ok {
		return unlessDenied(r.requestMove(ctx, transferee))
	}
	return s.call(ctx, leader, func(ctx context.Context, conn *grpc.ClientConn) error {
		_, err := pb.NewMaintenanceClient(conn).MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: transferee})
		return unlessDenied(err)
	})
}

func unlessDenied(err error) error {
	if storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		return nil
	}
	return err
}

// writeThrough commits a write through each member, and returns the faults of those that fail. The write is a deletion, which a
// full store accepts too.
func (s observer) writeThrough(ctx context.Context, members []*pb.Member) map[uint64]string {
	if r, ok := s.relay(); ok {
		return r.replicate(ctx, members)
	}
	faults := map[uint64]string{}
	for _, m := range members {
		write := func(ctx context.Context, conn *grpc.ClientConn) error {
			response, err := pb.NewKVClient(conn).DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte(s.probeKey)})
			if id := response.GetHeader().GetMemberId(); err == nil && id != m.ID {
				return fmt.Errorf("another member has answered, %x", id)
			}
			return err
		}
		err := s.call(ctx, m, write)
		if err != nil && retry.Sleep(ctx, settleTime) { // a change of the leader drops writes
			err = s.call(ctx, m, write)
		}
		if err != nil {
			faults[m.ID] = "commits no write: " + grpcstatus.Convert(err).Message()
		}
	}
	return faults
}

// call makes a request at one URL of a member after another, until it succeeds.
func (s observer) call(ctx context.Context, m *pb.Member, request func(context.Context, *grpc.ClientConn) error) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	err := errors.New("it has no client URL")
	for _, url := range m.ClientURLs {
		err = connection.WithClientFor(ctx, s.store, url, func(client *clientv3.Client) error {
			conn, err := client.Dial(url)
			if err != nil {
				return err
			}
			defer conn.Close()
			return request(ctx, conn)
		})
		if err == nil {
			break
		}
	}
	return err
}
