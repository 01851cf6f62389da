package sim

import (
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
)

// operation is a kind of client operation.
type operation struct {
	name string
	run  func(c *client, p *process)
}

func (o operation) String() string { return o.name }

var allOperations = []operation{
	{"put", (*client).put},
	{"put with lease", (*client).putWithLease},
	{"delete", (*client).delete},
	{"compare and put", (*client).compareAndPut},
	{"move", (*client).move},
	{"get", func(c *client, p *process) { c.read(p, &pb.RangeRequest{Key: c.key()}) }},
	{"get serializable", func(c *client, p *process) { c.read(p, &pb.RangeRequest{Key: c.key(), Serializable: true}) }},
	{"list", func(c *client, p *process) { c.read(p, everything(false)) }},
	{"list serializable", func(c *client, p *process) { c.read(p, everything(true)) }},
	{"get old", (*client).getOld},
	{"lease", (*client).lease},
	{"keep alive", (*client).keepOneAlive},
	{"revoke", (*client).revoke},
	{"compact", (*client).compact},
	{"transfer", (*client).transfer},
}

func everything(serializable bool) *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Serializable: serializable}
}

func (c *client) key() []byte { return fmt.Appendf(nil, "k%02d", c.random.IntN(c.world.config.keys)) }

// write proposes a request that writes a tag, unless it is a transaction whose comparison fails.
func (c *client) write(p *process, tag string, req proto.Message) {
	r, wrote := c.propose(p, req)
	if txn, ok := r.Response.(*pb.TxnResponse); ok && wrote {
		wrote = txn.Succeeded
	}
	c.settled(tag, r, wrote)
}

func (c *client) put(p *process) {
	tag := c.tag()
	c.write(p, tag, &pb.PutRequest{Key: c.key(), Value: []byte(tag), PrevKv: c.random.IntN(4) == 0})
}

func (c *client) putWithLease(p *process) {
	if len(c.leases) == 0 {
		c.lease(p)
		return
	}
	tag := c.tag()
	c.write(p, tag, &pb.PutRequest{Key: c.key(), Value: []byte(tag), Lease: oneOf(c.random, c.leases...)})
}

func (c *client) delete(p *process) {
	req := &pb.DeleteRangeRequest{Key: c.key(), PrevKv: true}
	if c.random.IntN(4) == 0 {
		req.RangeEnd = []byte("k05")
	}
	c.propose(p, req)
}

// compareAndPut replaces a key if its revision has not changed.
func (c *client) compareAndPut(p *process) {
	key := c.key()
	var rev int64
	if kv := c.world.oracle.model.Now[string(key)]; kv != nil && c.random.IntN(4) > 0 {
		rev = kv.ModRevision
	}
	tag := c.tag()
	c.write(p, tag, &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: key, Target: pb.Compare_MOD, Result: pb.Compare_EQUAL, TargetUnion: &pb.Compare_ModRevision{ModRevision: rev}}},
		Success: []*pb.RequestOp{putOp(key, tag)},
		Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}}},
	})
}

// move writes up to two keys and reads all keys in one transaction. Some of these use the reserve, so that members have loans.
func (c *client) move(p *process) {
	tag := c.tag()
	ops := []*pb.RequestOp{putOp([]byte("k00"), tag), {Request: &pb.RequestOp_RequestRange{RequestRange: everything(false)}}}
	if c.world.config.keys > 1 {
		ops = append(ops, putOp([]byte("k01"), tag))
	}
	var req proto.Message = &pb.TxnRequest{Success: ops}
	if c.world.oracle.model.Revision%4 == 0 {
		wrapped, err := coordpb.OnBehalf("", 0, req)
		c.world.require(err == nil, "encode a transaction: %v", err)
		req = &coordpb.ReserveRequest{Request: wrapped, HistoryBytes: 1 << 40, HistoryFull: true}
	}
	c.write(p, tag, req)
}

func putOp(key []byte, value string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: []byte(value)}}}
}

func (c *client) getOld(p *process) {
	model := c.world.oracle.model
	low := max(model.Compact, 1)
	c.read(p, &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Revision: low + c.random.Int64N(model.Revision-low+2)})
}

func (c *client) lease(p *process) {
	sent := c.world.now
	id := c.random.Int64N(1<<62) + 1
	r, done := c.propose(p, &pb.LeaseGrantRequest{ID: id, TTL: 1 + c.random.Int64N(15)})
	if done {
		c.world.oracle.promise(id, r.Response.(*pb.LeaseGrantResponse).TTL, sent)
		c.leases = append(c.leases, id)
	}
}

func (c *client) keepOneAlive(p *process) {
	if len(c.leases) == 0 {
		c.lease(p)
		return
	}
	id := oneOf(c.random, c.leases...)
	if _, ended := c.world.oracle.ended[id]; ended && c.random.IntN(4) > 0 {
		c.leases = slices.DeleteFunc(c.leases, func(l int64) bool { return l == id })
	}

	// A client with many sessions renews them together.
	ids := []int64{id}
	if c.random.IntN(3) == 0 {
		ids = append(ids, c.leases...)
	}
	c.keepAlive(p, oneOf(c.random, c.leader(), c.anyMachine()), ids...)
}

func (c *client) revoke(p *process) {
	if len(c.leases) > 0 && c.random.IntN(4) == 0 {
		c.propose(p, &pb.LeaseRevokeRequest{ID: oneOf(c.random, c.leases...)})
	}
}

func (c *client) compact(p *process) {
	if c.random.IntN(8) == 0 {
		rev := c.world.oracle.model.Revision - c.random.Int64N(50)
		c.propose(p, &pb.CompactionRequest{Revision: max(rev, 1)})
	}
}

// transfer asks a machine that leads, or any other one, to transfer leadership.
func (c *client) transfer(p *process) {
	if c.random.IntN(8) > 0 {
		return
	}
	to := oneOf(c.random, c.world.machines...).id
	c.call(p, c.leader(), func(n taskNode) kvcore.Result {
		n.machine.heard.transfers()
		n.BeginTransfer(to)
		return kvcore.Result{}
	})
}
