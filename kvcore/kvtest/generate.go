package kvtest

import (
	"encoding/base64"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
)

// Generator draws commands that often conflict: they use few keys, few leases and recent
// revisions. It reads the model to choose them.
type Generator struct {
	*rand.Rand
	Model *Model
	Term  uint64 // term of the entry that will contain the next command
	// FewCompactions omits most compactions, so that a long history remains readable.
	FewCompactions bool
}

// Command draws a command. The store rejects some of them, and Validate would reject a few.
func (g *Generator) Command() proto.Message {
	for {
		req := g.command()
		if kvcore.Validate(req, 128) == nil || g.IntN(20) == 0 {
			return g.onBehalf(req)
		}
	}
}

func (g *Generator) command() proto.Message {
	if (len(g.Model.Alarms) > 0 && g.IntN(16) == 0) || g.IntN(250) == 0 {
		return g.alarm()
	}
	switch n := g.IntN(112); {
	case n >= 110:
		return g.limit()
	case n >= 108:
		return g.raiseEpoch()
	case n >= 100:
		return g.userCommand()
	case n < 45:
		return g.put()
	case n < 55:
		return g.deleteRange()
	case n < 82:
		return g.txn(2)
	case n < 85 && (!g.FewCompactions || g.IntN(20) == 0):
		return &pb.CompactionRequest{Revision: g.revision()}
	case n < 92:
		return &pb.LeaseGrantRequest{ID: g.lease(), TTL: 1 + g.Int64N(60)}
	case n < 95:
		return &pb.LeaseRevokeRequest{ID: g.lease()}
	case n < 96:
		return &coordpb.LeaseCheckpointRequest{Term: g.Term - uint64(g.IntN(2)), Checkpoints: []*coordpb.LeaseCheckpoint{
			{Id: g.lease(), RemainingTtlSeconds: g.Int64N(60)}, {Id: g.lease(), RemainingTtlSeconds: -g.Int64N(2)},
		}}
	case n < 98:
		return &coordpb.LeaseExpireRequest{Term: g.Term - uint64(g.IntN(2)), Ids: []int64{g.lease(), g.lease()}}
	case n < 99:
		return &coordpb.MemberPublishRequest{Id: g.member(), Name: fmt.Sprint("m", g.IntN(9)), ClientUrls: []string{"http://localhost:1"}, LogId: g.Uint64N(3)}
	default:
		return &pb.MemberUpdateRequest{ID: g.member(), PeerURLs: g.peerURLs()}
	}
}

// raiseEpoch draws an epoch request, mostly with the current mod revision of the key.
func (g *Generator) raiseEpoch() *coordpb.EpochRaiseRequest {
	r := &coordpb.EpochRaiseRequest{Epoch: g.Uint64N(1000), ModRevision: g.Model.Now[kvcore.EpochKey].GetModRevision()}
	if g.IntN(3) == 0 {
		r.ModRevision = g.revision()
	}
	return r
}

// limit draws a limit that some writes will exceed, or removes one.
func (g *Generator) limit() *coordpb.LimitRequest {
	r := &coordpb.LimitRequest{Prefix: g.key()[:g.IntN(2)]}
	if g.IntN(3) > 0 {
		r.Keys = new(g.Int64N(5))
	}
	if g.IntN(3) > 0 {
		r.Bytes = new(g.Int64N(2) * g.Int64N(600))
	}
	return r
}

func (g *Generator) key() []byte {
	if g.IntN(60) == 0 {
		return []byte(kvcore.EpochKey)
	}
	key := []byte{"abcdefgh"[g.IntN(8)]}
	if g.IntN(3) == 0 {
		key = append(key, "/\x00\xff"[g.IntN(3)], "xyz"[g.IntN(3)])
	}
	return key
}

func (g *Generator) end(key []byte) []byte {
	switch g.IntN(6) {
	case 0:
		return []byte{0}
	case 1:
		return append(key[:len(key)-1:len(key)-1], key[len(key)-1]+1)
	case 2:
		return g.key()
	}
	return nil
}

func (g *Generator) lease() int64 { return 1 + g.Int64N(6) }

// revision draws a revision: mostly a recent one, sometimes that of the last compaction
// or deletion, rarely 0 or a future one.
func (g *Generator) revision() int64 {
	switch g.IntN(14) {
	case 12:
		return max(0, g.Model.Compact)
	case 13:
		return g.Model.lastDeletion()
	case 0:
		return 0
	case 1:
		return g.Model.Revision + g.Int64N(3)
	case 2:
		return 1 + g.Int64N(g.Model.Revision)
	}
	return max(0, g.Model.Revision-g.Int64N(60))
}

func (g *Generator) value() []byte {
	value := make([]byte, g.IntN(4)*g.IntN(40))
	for i := range value {
		value[i] = byte('a' + g.IntN(26))
	}
	return value
}

func (g *Generator) put() *pb.PutRequest {
	r := &pb.PutRequest{Key: g.key(), PrevKv: g.IntN(3) == 0, IgnoreValue: g.IntN(8) == 0, IgnoreLease: g.IntN(8) == 0}
	if !r.IgnoreValue {
		r.Value = g.value()
	}
	if !r.IgnoreLease && g.IntN(3) == 0 {
		r.Lease = g.lease()
	}
	return r
}

func (g *Generator) deleteRange() *pb.DeleteRangeRequest {
	key := g.key()
	return &pb.DeleteRangeRequest{Key: key, RangeEnd: g.end(key), PrevKv: g.IntN(2) == 0}
}

// Range draws a range request.
func (g *Generator) Range() *pb.RangeRequest {
	key := g.key()
	r := &pb.RangeRequest{Key: key, RangeEnd: g.end(key), Limit: max(0, g.Int64N(8)-4)}
	if g.IntN(2) == 0 {
		r.Revision = g.revision()
	}
	if g.IntN(2) == 0 {
		r.SortOrder = pb.RangeRequest_SortOrder(g.IntN(3))
		r.SortTarget = pb.RangeRequest_SortTarget(g.IntN(5))
	}
	r.KeysOnly, r.CountOnly = g.IntN(5) == 0, g.IntN(8) == 0
	for _, bound := range []*int64{&r.MinModRevision, &r.MaxModRevision, &r.MinCreateRevision, &r.MaxCreateRevision} {
		if g.IntN(8) == 0 {
			*bound = g.revision()
		}
	}
	return r
}

func (g *Generator) txn(depth int) *pb.TxnRequest {
	r := &pb.TxnRequest{}
	for range g.IntN(3) {
		r.Compare = append(r.Compare, g.compare())
	}
	for range g.IntN(4) {
		r.Success = append(r.Success, g.op(depth))
	}
	for range g.IntN(3) {
		r.Failure = append(r.Failure, g.op(depth))
	}
	return r
}

func (g *Generator) op(depth int) *pb.RequestOp {
	switch n := g.IntN(10); {
	case n < 4:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: g.put()}}
	case n < 6:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: g.deleteRange()}}
	case n < 9 || depth == 0:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: g.Range()}}
	}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: g.txn(depth - 1)}}
}

func (g *Generator) compare() *pb.Compare {
	key := g.key()
	c := &pb.Compare{Key: key, Result: pb.Compare_CompareResult(g.IntN(4))}
	if g.IntN(4) == 0 {
		c.RangeEnd = g.end(key)
	}
	switch g.IntN(5) {
	case 0:
		c.Target, c.TargetUnion = pb.Compare_VERSION, &pb.Compare_Version{Version: g.Int64N(4)}
	case 1:
		c.Target, c.TargetUnion = pb.Compare_CREATE, &pb.Compare_CreateRevision{CreateRevision: g.revision()}
	case 2:
		c.Target, c.TargetUnion = pb.Compare_MOD, &pb.Compare_ModRevision{ModRevision: g.revision()}
	case 3:
		c.Target, c.TargetUnion = pb.Compare_VALUE, &pb.Compare_Value{Value: g.value()}
	case 4:
		c.Target, c.TargetUnion = pb.Compare_LEASE, &pb.Compare_Lease{Lease: g.Int64N(7)}
	}
	return c
}

// Watch draws the options of a watch.
func (g *Generator) Watch() kvcore.WatchOptions {
	key := g.key()
	o := kvcore.WatchOptions{Key: key, RangeEnd: g.end(key), PrevKV: g.IntN(3) == 0, NoPut: g.IntN(8) == 0, NoDelete: g.IntN(8) == 0}
	switch g.IntN(8) {
	case 0, 1:
	case 2:
		o.StartRevision = g.Model.Revision + 2 + g.Int64N(20)
	default:
		o.StartRevision = g.revision()
	}
	return o
}

// onBehalf makes most commands requests of a user, or few while authentication is disabled.
func (g *Generator) onBehalf(req proto.Message) proto.Message {
	switch req.(type) {
	case *coordpb.LeaseExpireRequest, *coordpb.MemberPublishRequest:
		return req
	}
	if g.IntN(20) < 18 != g.Model.Users.Enabled {
		return req
	}
	user, revision := "root", g.Model.Users.Revision
	if g.IntN(3) == 0 {
		user = g.userName()
	}
	if g.IntN(20) == 0 {
		revision--
	}
	if r, ok := req.(*coordpb.LimitRequest); ok {
		r.User, r.AuthRevision = user, revision
		return r
	}
	wrapped, err := coordpb.OnBehalf(user, revision, req)
	if err != nil {
		panic(fmt.Sprintf("kvtest: %v", err))
	}
	return wrapped
}

func (g *Generator) userName() string { return []string{"root", "root", "u", "v", ""}[g.IntN(5)] }

func (g *Generator) roleName() string { return []string{"root", "root", "r", "s", ""}[g.IntN(5)] }

func (g *Generator) hashedPassword() string {
	if g.IntN(10) == 0 {
		return "no base64"
	}
	return base64.StdEncoding.EncodeToString(g.value())
}

// userCommand draws a change of users.
func (g *Generator) userCommand() proto.Message {
	switch n := g.IntN(22); {
	case n < 2:
		return &pb.AuthEnableRequest{}
	case n < 3:
		return &pb.AuthDisableRequest{}
	case n < 6:
		return &pb.AuthUserAddRequest{
			Name: g.userName(), HashedPassword: g.hashedPassword(), Options: &authpb.UserAddOptions{NoPassword: g.IntN(4) == 0},
		}
	case n < 7:
		return &pb.AuthUserDeleteRequest{Name: g.userName()}
	case n < 8:
		return &pb.AuthUserChangePasswordRequest{Name: g.userName(), HashedPassword: g.hashedPassword()}
	case n < 12:
		return &pb.AuthUserGrantRoleRequest{User: g.userName(), Role: g.roleName()}
	case n < 13:
		return &pb.AuthUserRevokeRoleRequest{Name: g.userName(), Role: g.roleName()}
	case n < 15:
		return &pb.AuthRoleAddRequest{Name: g.roleName()}
	case n < 16:
		return &pb.AuthRoleDeleteRequest{Role: g.roleName()}
	}
	key := g.key()
	end := g.end(key)
	if g.IntN(3) == 0 {
		role := g.roleName()
		if all := g.Model.Users.Roles[role]; len(all) > 0 && g.IntN(4) > 0 {
			p := all[g.IntN(len(all))]
			key, end = p.Key, p.RangeEnd
		}
		return &pb.AuthRoleRevokePermissionRequest{Role: role, Key: key, RangeEnd: end}
	}
	return &pb.AuthRoleGrantPermissionRequest{Name: g.roleName(), Perm: &authpb.Permission{
		PermType: authpb.Permission_Type(g.IntN(3)), Key: key, RangeEnd: end,
	}}
}

// Change draws a change of the Raft configuration. It must be the only request in its entry.
func (g *Generator) Change() proto.Message {
	switch n := g.IntN(10); {
	case n < 5:
		id := 1 + g.Uint64N(60)
		if gone := slices.Sorted(maps.Keys(g.Model.Removed)); len(gone) > 0 && g.IntN(4) == 0 {
			id = gone[g.IntN(len(gone))]
		}
		return &coordpb.MemberAddRequest{MaxLearners: uint32(g.IntN(3)), Member: &coordpb.Member{
			Id: id, PeerUrls: g.peerURLs(), IsLearner: g.IntN(2) == 0,
		}}
	case n < 7:
		return &pb.MemberRemoveRequest{ID: g.member()}
	default:
		return &pb.MemberPromoteRequest{ID: g.member()}
	}
}

// member draws a member ID, mostly that of an existing member.
func (g *Generator) member() uint64 {
	ids := slices.Sorted(maps.Keys(g.Model.Members))
	if len(ids) == 0 || g.IntN(5) == 0 {
		return 1 + g.Uint64N(60)
	}
	return ids[g.IntN(len(ids))]
}

func (g *Generator) peerURLs() []string {
	return []string{fmt.Sprint("http://localhost:", 1+g.IntN(8))}
}

// alarm draws an alarm request. It mostly lifts active alarms, which block other commands.
func (g *Generator) alarm() *pb.AlarmRequest {
	r := &pb.AlarmRequest{
		Action: pb.AlarmRequest_AlarmAction(g.IntN(3)), MemberID: g.Uint64N(3), Alarm: pb.AlarmType(g.IntN(3)),
	}
	if all := g.Model.sortedAlarms(); len(all) > 0 && g.IntN(3) > 0 {
		a := all[g.IntN(len(all))]
		r.Action, r.MemberID, r.Alarm = pb.AlarmRequest_DEACTIVATE, a.Member, a.Kind
	}
	return r
}
