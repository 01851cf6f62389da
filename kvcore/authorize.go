package kvcore

import (
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/kvcore/lease"
)

// Permit checks whether a user may make a request, by the users and roles of table and
// the current leases. It fails with one of package auth's errors.
func (s *Store) Permit(table *auth.Table, id auth.Identity, req proto.Message) error {
	a := authorizer{table: table, leases: s.leases, id: id, exceptions: true}
	return a.check(req)
}

// authorizer decides what one user may do. The hash chain includes the error of a refused
// command, so all members must make these checks in the same order.
type authorizer struct {
	table  *auth.Table
	leases *lease.Table
	id     auth.Identity

	exceptions bool // count too. They never do for a replicated command: see auth.Table.CheckExceptions
}

// check returns why the user may not make a request. Those that it does not list are for administrators.
func (a *authorizer) check(req proto.Message) error {
	switch r := req.(type) {
	case *pb.RangeRequest:
		return a.requireKeys(authpb.Permission_READ, r.Key, r.RangeEnd)
	case *pb.WatchCreateRequest:
		return a.requireKeys(authpb.Permission_READ, r.Key, r.RangeEnd)
	case *pb.PutRequest:
		return a.checkPut(r)
	case *pb.DeleteRangeRequest:
		return a.checkDelete(r)
	case *pb.TxnRequest:
		return a.checkTxn(r)
	case *pb.LeaseGrantRequest:
		if a.leases.Has(lease.ID(r.ID), 0) { // the grant fails later
			return a.requireUser()
		}
		// Keys attached to a missing lease with this ID will end with the new lease.
		return a.requireLease(authpb.Permission_WRITE, r.ID)
	case *pb.LeaseRevokeRequest:
		return a.requireLease(authpb.Permission_WRITE, r.ID)
	case *pb.LeaseKeepAliveRequest:
		return a.requireLease(authpb.Permission_WRITE, r.ID)
	case *pb.LeaseTimeToLiveRequest:
		if r.Keys {
			return a.requireLease(authpb.Permission_READ, r.ID)
		}
		return a.requireUser()
	case *pb.LeaseLeasesRequest:
		return a.checkLeaseList()
	case *pb.StatusRequest, *pb.MemberListRequest:
		return a.requireUser()
	case *pb.AlarmRequest:
		if r.Action == pb.AlarmRequest_GET {
			return a.requireUser()
		}
	case *pb.AuthStatusRequest:
		return nil
	case *pb.AuthUserGetRequest:
		if r.Name == a.id.User {
			return nil
		}
	case *pb.AuthRoleGetRequest:
		if roles, err := a.table.RolesOf(a.id.User); err == nil && slices.Contains(roles, r.Role) {
			return nil
		}
	}
	return a.requireAdmin()
}

func (a *authorizer) checkPut(r *pb.PutRequest) error {
	if err := a.requireKeys(authpb.Permission_WRITE, r.Key, nil); err != nil {
		return err
	}
	if r.Lease != 0 { // otherwise the user could not revoke the lease of the key
		if err := a.requireLease(authpb.Permission_WRITE, r.Lease); err != nil {
			return err
		}
	}
	if r.PrevKv {
		return a.requireKeys(authpb.Permission_READ, r.Key, nil)
	}
	return nil
}

func (a *authorizer) checkDelete(r *pb.DeleteRangeRequest) error {
	if err := a.requireKeys(authpb.Permission_WRITE, r.Key, r.RangeEnd); err != nil {
		return err
	}
	if r.PrevKv {
		return a.requireKeys(authpb.Permission_READ, r.Key, r.RangeEnd)
	}
	return nil
}

// checkTxn checks both branches, not only the one that will be taken.
func (a *authorizer) checkTxn(r *pb.TxnRequest) error {
	for _, c := range r.GetCompare() {
		if err := a.requireKeys(authpb.Permission_READ, c.GetKey(), c.GetRangeEnd()); err != nil {
			return err
		}
	}
	for _, ops := range [...][]*pb.RequestOp{r.GetSuccess(), r.GetFailure()} {
		for _, op := range ops {
			req := requestOf(op)
			if req == nil { // an empty operation is refused later
				continue
			}
			if err := a.check(req); err != nil {
				return err
			}
		}
	}
	return nil
}

func (a *authorizer) checkLeaseList() error {
	if err := a.requireUser(); err != nil {
		return err
	}
	for _, id := range a.leases.List() {
		if err := a.requireLease(authpb.Permission_READ, int64(id)); err != nil {
			return err
		}
	}
	return nil
}

func (a *authorizer) requireUser() error { return a.table.CheckKnown(a.id) }

func (a *authorizer) requireAdmin() error { return a.table.CheckAdmin(a.id) }

func (a *authorizer) requireKeys(kind authpb.Permission_Type, key, rangeEnd []byte) error {
	if err := a.table.Permit(a.id, kind, key, rangeEnd); err != nil || !a.exceptions || kind != authpb.Permission_WRITE {
		return err
	}
	return a.table.CheckExceptions(a.id, key, rangeEnd)
}

// requireLease requires an administrator, or a user with this permission for all keys of the lease.
func (a *authorizer) requireLease(kind authpb.Permission_Type, id int64) error {
	if err := a.requireUser(); err != nil {
		return err
	}
	if a.requireAdmin() == nil {
		return nil
	}

	// One key stands for all in its range of the user's permissions, so the cost does not grow with the keys of the lease.
	for from, more := "", true; more; {
		key, found := a.leases.KeyFrom(lease.ID(id), from)
		if !found {
			break
		}
		if err := a.requireKeys(kind, []byte(key), nil); err != nil {
			return err
		}
		from, more = a.table.NextToCheck(a.id, kind, key)
	}
	return nil
}
