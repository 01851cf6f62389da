package kvtest

import (
	"encoding/base64"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/e2e/must"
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

// weighted is a choice that is drawn in proportion to its weight.
type weighted[T any] struct {
	weight int
	choice T
}

func draw[T any](g *Generator, choices []weighted[T]) (drawn T) {
	total := 0
	for _, c := range choices {
		if total += c.weight; g.IntN(total) < c.weight {
			drawn = c.choice
		}
	}
	return drawn
}

func oneOf[T any](g *Generator, choices ...T) T { return choices[g.IntN(len(choices))] }

// compactions returns the weight of a compaction.
func (g *Generator) compactions(weight int) int {
	if g.FewCompactions && g.IntN(20) > 0 {
		return 0
	}
	return weight
}

func (g *Generator) command() proto.Message {
	if (len(g.Model.Alarms) > 0 && g.IntN(16) == 0) || g.IntN(250) == 0 {
		return g.alarm()
	}
	term, epoch := g.Term-g.Uint64N(2), g.Model.Now[kvcore.EpochKey].GetModRevision()
	return draw(g, []weighted[proto.Message]{
		{45, g.put()},
		{10, g.deleteRange()},
		{27, g.txn(2)},
		{12, g.reserve()},
		{8, g.userCommand()},
		{g.compactions(3), &pb.CompactionRequest{Revision: g.revision()}},
		{8, &pb.LeaseGrantRequest{ID: g.lease(), TTL: 1 + g.Int64N(60)}},
		{3, &pb.LeaseRevokeRequest{ID: g.lease()}},
		{2, &coordpb.LeaseExpireRequest{Term: term, Ids: []int64{g.lease(), g.lease()}}},
		{1, &coordpb.LeaseCheckpointRequest{Term: term, Checkpoints: []*coordpb.LeaseCheckpoint{
			{Id: g.lease(), RemainingTtlSeconds: g.Int64N(60)}, {Id: g.lease(), RemainingTtlSeconds: -g.Int64N(2)},
		}}},
		{2, g.limit()},
		{2, &coordpb.EpochRaiseRequest{Epoch: g.Uint64N(1000), ModRevision: oneOf(g, epoch, epoch, g.revision())}},
		{1, &coordpb.MemberPublishRequest{Id: g.member(), Name: fmt.Sprint("m", g.IntN(9)), ClientUrls: g.urls(), LogId: g.Uint64N(3)}},
		{1, &pb.MemberUpdateRequest{ID: g.member(), PeerURLs: g.urls()}},
	})
}

// limit draws a limit that some writes will exceed, or removes one.
func (g *Generator) limit() *coordpb.LimitRequest {
	keys, bytes := g.Int64N(5), g.Int64N(2)*g.Int64N(600)
	return &coordpb.LimitRequest{Prefix: g.key()[:g.IntN(2)], Keys: oneOf(g, nil, &keys, &keys), Bytes: oneOf(g, nil, &bytes, &bytes)}
}

// reserve draws a request for the reserve. That of history is so small that some are refused.
func (g *Generator) reserve() *coordpb.ReserveRequest {
	req := draw(g, []weighted[proto.Message]{{20, g.txn(1)}, {2, &pb.LeaseGrantRequest{ID: g.lease(), TTL: 9}}, {1, g.put()}})
	return &coordpb.ReserveRequest{
		Request:      must.Get(coordpb.OnBehalf(g.userName(), g.Model.Users.Revision, req)),
		HistoryBytes: g.Int64N(4000), HistoryFull: g.IntN(3) == 0, Consumer: g.IntN(2) == 0,
	}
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

// keys draws a key and a range end.
func (g *Generator) keys() (key, end []byte) {
	key = g.key()
	_, ofPrefix := kvcore.PrefixRange(key)
	return key, oneOf(g, nil, nil, nil, []byte{0}, ofPrefix, g.key())
}

func (g *Generator) lease() int64 { return 1 + g.Int64N(6) }

// revision draws a revision: mostly a recent one, sometimes that of the last compaction
// or deletion, rarely 0 or a future one.
func (g *Generator) revision() int64 {
	m, deletion := g.Model, int64(0)
	for i := len(m.Log) - 1; i >= 0 && deletion == 0; i-- {
		if m.Log[i].Type == mvccpb.Event_DELETE {
			deletion = m.Log[i].Kv.ModRevision
		}
	}
	return draw(g, []weighted[int64]{
		{9, max(0, m.Revision-g.Int64N(60))},
		{5, oneOf(g, max(0, m.Compact), deletion, 0, m.Revision+g.Int64N(3), 1+g.Int64N(m.Revision))},
	})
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
	key, end := g.keys()
	return &pb.DeleteRangeRequest{Key: key, RangeEnd: end, PrevKv: g.IntN(2) == 0}
}

// Range draws a range request.
func (g *Generator) Range() *pb.RangeRequest {
	key, end := g.keys()
	r := &pb.RangeRequest{Key: key, RangeEnd: end, Limit: max(0, g.Int64N(8)-4), Revision: oneOf(g, 0, g.revision())}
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
	key, end := g.keys()
	c := &pb.Compare{Key: key, RangeEnd: oneOf(g, nil, nil, nil, end), Result: pb.Compare_CompareResult(g.IntN(4))}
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

// watch draws the options of a watch.
func (g *Generator) watch() kvcore.WatchOptions {
	key, end := g.keys()
	return kvcore.WatchOptions{
		Key: key, RangeEnd: end, PrevKV: g.IntN(3) == 0, NoPut: g.IntN(8) == 0, NoDelete: g.IntN(8) == 0,
		StartRevision: draw(g, []weighted[int64]{{5, g.revision()}, {2, 0}, {1, g.Model.Revision + 2 + g.Int64N(20)}}),
	}
}

// onBehalf makes most commands requests of a user, or few while authentication is disabled.
func (g *Generator) onBehalf(req proto.Message) proto.Message {
	switch req.(type) {
	case *coordpb.LeaseExpireRequest, *coordpb.MemberPublishRequest, *coordpb.ReserveRequest:
		return req
	}
	if g.IntN(20) < 18 != g.Model.Users.Enabled {
		return req
	}
	user, revision := oneOf(g, "root", "root", g.userName()), g.Model.Users.Revision
	if g.IntN(20) == 0 {
		revision--
	}
	if r, ok := req.(*coordpb.LimitRequest); ok {
		r.User, r.AuthRevision = user, revision
		return r
	}
	return must.Get(coordpb.OnBehalf(user, revision, req))
}

func (g *Generator) userName() string { return oneOf(g, "root", "root", "u", "v", "") }

// userCommand draws a change of users.
func (g *Generator) userCommand() proto.Message {
	user, role := g.userName(), oneOf(g, "root", "root", "r", "s", "")
	hash := draw(g, []weighted[string]{{9, base64.StdEncoding.EncodeToString(g.value())}, {1, "no base64"}})
	key, end := g.keys()
	granted := &authpb.Permission{PermType: authpb.Permission_Type(g.IntN(3)), Key: key, RangeEnd: end}
	revoked := granted
	if all := g.Model.Users.Roles[role]; len(all) > 0 && g.IntN(4) > 0 {
		revoked = oneOf(g, all...)
	}
	return draw(g, []weighted[proto.Message]{
		{2, &pb.AuthEnableRequest{}},
		{1, &pb.AuthDisableRequest{}},
		{3, &pb.AuthUserAddRequest{Name: user, HashedPassword: hash, Options: &authpb.UserAddOptions{NoPassword: g.IntN(4) == 0}}},
		{1, &pb.AuthUserDeleteRequest{Name: user}},
		{1, &pb.AuthUserChangePasswordRequest{Name: user, HashedPassword: hash}},
		{4, &pb.AuthUserGrantRoleRequest{User: user, Role: role}},
		{1, &pb.AuthUserRevokeRoleRequest{Name: user, Role: role}},
		{2, &pb.AuthRoleAddRequest{Name: role}},
		{1, &pb.AuthRoleDeleteRequest{Role: role}},
		{4, &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: granted}},
		{2, &pb.AuthRoleRevokePermissionRequest{Role: role, Key: revoked.Key, RangeEnd: revoked.RangeEnd}},
	})
}

// maxMembers is the highest ID of a member.
const maxMembers = 60

// change draws a change of the Raft configuration. It must be the only request in its entry.
func (g *Generator) change() proto.Message {
	added := &coordpb.Member{Id: 1 + g.Uint64N(maxMembers), PeerUrls: g.urls(), IsLearner: g.IntN(2) == 0}
	if len(g.Model.Removed) > 0 && g.IntN(4) == 0 {
		added.Id = oneOf(g, slices.Sorted(maps.Keys(g.Model.Removed))...)
	}
	return draw(g, []weighted[proto.Message]{
		{5, &coordpb.MemberAddRequest{MaxLearners: g.Uint32N(3), Member: added}},
		{2, &pb.MemberRemoveRequest{ID: g.member()}},
		{3, &pb.MemberPromoteRequest{ID: g.member()}},
	})
}

// member draws a member ID, mostly that of an existing member.
func (g *Generator) member() uint64 {
	if len(g.Model.Members) == 0 || g.IntN(5) == 0 {
		return 1 + g.Uint64N(maxMembers)
	}
	return oneOf(g, slices.Sorted(maps.Keys(g.Model.Members))...)
}

func (g *Generator) urls() []string { return []string{fmt.Sprint("http://localhost:", 1+g.IntN(8))} }

// alarm draws an alarm request. It mostly lifts active alarms, which block other commands.
func (g *Generator) alarm() *pb.AlarmRequest {
	if len(g.Model.Alarms) > 0 && g.IntN(3) > 0 {
		a := oneOf(g, g.Model.Alarms...)
		return &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: a.MemberID, Alarm: a.Alarm}
	}
	return &pb.AlarmRequest{Action: pb.AlarmRequest_AlarmAction(g.IntN(3)), MemberID: g.Uint64N(3), Alarm: pb.AlarmType(g.IntN(3))}
}
