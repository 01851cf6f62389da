package main

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/proto/coordv1"
)

const (
	// maxConfirmWait is the longest time that a member gets to catch up. One without a leader answers at once.
	maxConfirmWait = 5 * time.Second
	// maxConfirms bounds the search for one member behind a balancer.
	maxConfirms = 16
)

// readLocal runs a read that a member answers from its own state, and warns unless that very member has proved before that
// it is current. read returns the ID of the member, or 0 if its answer has none. It may run more than once, because a
// balancer can send the proof and the read to different members.
//
// The result is what the member has said about itself, or nil. Only the read can fail.
func (r request) readLocal(read func() (memberID uint64, err error)) (*coordv1.ConfirmResponse, error) {
	known := map[uint64]*coordv1.ConfirmResponse{}
	left := maxConfirms
	find := func(id uint64) {
		for ; known[id] == nil && left > 0; left-- {
			member, err := r.confirm()
			if err != nil {
				return
			}
			known[member.GetMemberId()], known[anyMember] = member, member
		}
	}
	find(anyMember)
	for {
		id, err := read()
		if err != nil {
			return nil, err
		}
		if known[id].GetCurrent() {
			return known[id], nil
		}
		if find(id); !known[id].GetCurrent() {
			r.warnOfAge(id, known[id])
			return known[id], nil
		}
	}
}

// anyMember stands for the member of an answer that names none.
const anyMember = 0

// askLocal is readLocal for a call whose response has a header.
func askLocal[R response](r request, call func() (R, error)) (resp R, member *coordv1.ConfirmResponse, err error) {
	member, err = r.readLocal(func() (_ uint64, err error) {
		resp, err = call()
		return resp.GetHeader().GetMemberId(), err
	})
	return resp, member, err
}

// askLocalIf is askLocal for a call that needs no proof unless it is serializable.
func askLocalIf[R response](r request, serializable bool, call func() (R, error)) (R, error) {
	if !serializable {
		return call()
	}
	resp, _, err := askLocal(r, call)
	return resp, err
}

// confirm asks one member whether it is current. It leaves a part of the command's time to the command.
func (r request) confirm() (*coordv1.ConfirmResponse, error) {
	wait := maxConfirmWait
	if deadline, ok := r.ctx.Deadline(); ok {
		wait = max(min(wait, time.Until(deadline)/2), time.Millisecond)
	}
	defer r.within(wait + wait/2)()
	member, err := coordv1.NewFreshnessClient(r.ActiveConnection()).Confirm(r.ctx,
		&coordv1.ConfirmRequest{TimeoutMillis: uint32(wait.Milliseconds())}, grpc.WaitForReady(true))
	if status.Code(err) == codes.Unimplemented {
		return r.confirmByRead(wait)
	}
	return member, err
}

// confirmByRead is confirm for etcd and earlier releases of coordd. Its linearizable read is the list of members, which
// every user gets, also during an alarm. Their learners refuse it, and so have no proof.
func (r request) confirmByRead(wait time.Duration) (*coordv1.ConfirmResponse, error) {
	ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(r.ctx), wait)
	defer cancel()
	conn := r.ActiveConnection() // the client itself would repeat a refused read
	if list, err := pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{Linearizable: true}); err == nil {
		return &coordv1.ConfirmResponse{MemberId: list.GetHeader().GetMemberId(), Current: true, HasLeader: true}, nil
	}
	s, err := pb.NewMaintenanceClient(conn).Status(r.ctx, &pb.StatusRequest{})
	if err != nil {
		return nil, err
	}
	return &coordv1.ConfirmResponse{MemberId: s.GetHeader().GetMemberId(), Revision: s.GetHeader().GetRevision(), HasLeader: s.GetLeader() != 0}, nil
}

// connectedMember returns a client that ignores the endpoint of a call, and uses the connection of the request. A new
// connection to a balancer may lead to another member.
func (r request) connectedMember() clientv3.Maintenance {
	return clientv3.NewMaintenanceFromMaintenanceClient(clientv3.RetryMaintenanceClient(r.Client, r.ActiveConnection()), r.Client)
}

// localStatus returns the status of the connected member, as askLocal does.
func (r request) localStatus() (*pb.StatusResponse, *coordv1.ConfirmResponse, error) {
	return askLocal(r, func() (*pb.StatusResponse, error) {
		resp, err := r.connectedMember().Status(r.ctx, "")
		return (*pb.StatusResponse)(resp), err
	})
}
