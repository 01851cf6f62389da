package keysv2

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// record is stored at Root by each write and tells watchers what it did to which node. A change
// without a record is an expiry or a write through v3.
type record struct {
	Action string `json:"action"` // "": watchers get no event
	Path   string `json:"key"`
}

func (r record) put() *pb.RequestOp {
	value, _ := json.Marshal(r) // text cannot fail
	return putOp(Root, value, 0)
}

// change is a write that is valid in one state.
type change struct {
	record
	node    *stored  // new node; nil: delete the node
	parents []string // directories to create
	prev    *stored
	before  *mvccpb.KeyValue // prev as its key holds it
	quiet   bool             // watchers get no event

	empty keyRange // range without keys, as a condition of the write; none if from is ""
}

// txn makes the change if the state is still that of l.
func (c *change) txn(l *lookup, lease int64) *pb.TxnRequest {
	txn := &pb.TxnRequest{Compare: l.unchanged(), Success: c.ops(lease)}
	if c.empty.from != "" {
		txn.Compare = append(txn.Compare, &pb.Compare{
			Key: []byte(c.empty.from), RangeEnd: []byte(c.empty.to),
			Target: pb.Compare_CREATE, TargetUnion: &pb.Compare_CreateRevision{CreateRevision: 0},
		})
	}
	return txn
}

// unchanged returns comparisons that hold while the node and the directories above it have not
// changed.
func (l *lookup) unchanged() []*pb.Compare {
	compares := make([]*pb.Compare, len(l.paths))
	for i, p := range l.paths {
		compares[i] = &pb.Compare{Key: []byte(nodeKey(p)), Target: pb.Compare_MOD,
			TargetUnion: &pb.Compare_ModRevision{ModRevision: l.kvs[i].GetModRevision()}}
	}
	return compares
}

// topmost returns the highest directory that the change creates.
func (c *change) topmost() string {
	switch {
	case len(c.parents) > 0:
		return c.parents[0]
	case c.node != nil && c.node.dir && (c.prev == nil || !c.prev.dir):
		return c.Path
	}
	return ""
}

// ops returns the store operations of the change.
func (c *change) ops(lease int64) []*pb.RequestOp {
	ops := []*pb.RequestOp{c.record.put()}
	if c.quiet {
		ops[0] = record{Path: c.Path}.put()
	}
	dir := &stored{dir: true}
	for _, p := range c.parents {
		ops = append(ops, putOp(nodeKey(p), dir.encode(), 0))
	}
	if c.node != nil {
		return append(ops, putOp(nodeKey(c.Path), c.node.encode(), lease))
	}
	ops = append(ops, deleteOp(only(c.Path)))
	if c.prev.dir {
		ops = append(ops, deleteOp(below(c.Path)))
	}
	return ops
}

func putOp(key string, value []byte, lease int64) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: value, Lease: lease}}}
}

func deleteOp(r keyRange) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte(r.from), RangeEnd: []byte(r.to)}}}
}

// queueDigits is the number of digits in a name that POST assigns.
const queueDigits = 20

func queueName(n int64) string { return fmt.Sprintf("%0*d", queueDigits, n) }

// queueBelow returns the range with all names that POST assigned in a directory; it may contain a
// few others.
func queueBelow(dir string) keyRange {
	from := directlyBelow(dir).from
	return keyRange{from + queueName(0), from + "99999999999999999999"}
}

// nextName returns a name after all names that POST assigned.
func (l *lookup) nextName() string {
	last, err := strconv.ParseInt(l.queued, 10, 64)
	if err != nil { // no such name, or one that POST did not assign
		last = 0
	}
	return queueName(max(l.Revision+1, last+1))
}

// result is what a write has done.
type result struct {
	Event
	created bool // the node did not exist before
	header  *pb.ResponseHeader
}

// result returns the result of the change at a revision. It has the event that watchers get.
func (c *change) result(revision int64, header *pb.ResponseHeader, now time.Time) *result {
	made := &mvccpb.Event{Type: mvccpb.Event_DELETE, Kv: &mvccpb.KeyValue{ModRevision: revision}, PrevKv: c.before}
	if c.node != nil {
		made.Type, made.Kv.Value = mvccpb.Event_PUT, c.node.encode()
	}
	return &result{*c.event(made, now), c.prev == nil, header}
}

// write changes a node if the caller has the permission. A rejected request leaves no changes.
func (c *call) write() (done *result, err error) {
	err = c.asMember(func(member context.Context) (err error) {
		done, err = c.run(member)
		return err
	})
	if isRefusal(err) {
		c.revoke(c.lease)
	}
	return done, err
}

// run reads the state, decides on a change and commits it. If the state has changed meanwhile, it
// decides again.
func (c *call) run(member context.Context) (*result, error) {
	if c.q.path == "/" && c.q.method != http.MethodPost {
		return nil, fail(codeRootReadOnly, "/", c.cfg.Store.Revision())
	}
	top := "" // the directory that the last try could not create
	for again := false; ; again = true {
		l, err := c.lookUp(member, c.q, again)
		if err == nil && top != "" {
			err = c.sweep(member, l, top)
		}
		if err != nil {
			return nil, err
		}
		decided, err := decide(c.q, l)
		if err == nil {
			err = c.check(c.caller, decided.needs(c.q)...)
		}
		switch {
		case err == nil:
			if done, err := c.commit(member, l, decided); done != nil || err != nil {
				return done, err
			}
			top = decided.topmost()
		case again: // else this member may lag
			return nil, err
		}
	}
}

// commit writes a change. It returns nil without an error if the store has changed since l was read.
func (c *call) commit(member context.Context, l *lookup, decided *change) (_ *result, err error) {
	// This is still true when the change is made: the transaction fails if users have changed since.
	readable := true
	if decided.prev != nil {
		readable, err = c.mayRead(decided.Path)
	}
	if err == nil && c.q.ttl != nil && decided.node != nil {
		err = c.grant()
		decided.node.expires = c.expires
	}
	if err != nil {
		return nil, err
	}
	response, err := c.kv.Txn(member, decided.txn(l, c.lease))
	if err != nil || !response.Succeeded {
		return nil, err
	}
	done := decided.result(response.Header.Revision, response.Header, c.cfg.Now())
	if !readable {
		done.PrevNode = nil
		if c.q.refresh { // the value is the previous one
			done.Node.Value = nil
		}
	}
	if decided.prev != nil {
		c.revoke(decided.prev.lease) // do not wait for its expiry, which can be years away
	}
	return done, nil
}

// grant creates the lease for a node with a TTL, once per request.
func (c *call) grant() error {
	if c.lease != 0 {
		return nil
	}
	c.expires = c.cfg.Now().Add(*c.q.ttl).UTC()
	granted, err := c.leases.LeaseGrant(c.caller, &pb.LeaseGrantRequest{TTL: max(1, int64(*c.q.ttl/time.Second))})
	c.lease = granted.GetID()
	return err
}

// revoke ends a lease without a node. If that fails, the lease expires by itself.
func (c *call) revoke(lease int64) {
	if lease != 0 {
		_, _ = c.leases.LeaseRevoke(c.caller, &pb.LeaseRevokeRequest{ID: lease})
	}
}

// sweep removes the nodes that remain after a directory has expired, unless the directory exists
// again. They remain because only the directory's own key has the lease.
func (c *call) sweep(member context.Context, l *lookup, dir string) error {
	if i := slices.Index(l.paths, dir); i >= 0 && holdsDir(l.kvs[i]) {
		return nil
	}
	left := below(dir)
	found, err := c.kv.Range(member, &pb.RangeRequest{Key: []byte(left.from), RangeEnd: []byte(left.to), KeysOnly: true, Serializable: true,
		Limit: 1, SortTarget: pb.RangeRequest_MOD, SortOrder: pb.RangeRequest_DESCEND})
	if err != nil || len(found.Kvs) == 0 {
		return err
	}
	// Nodes that were written below a directory ended with it. Keys that a v3 client wrote without a directory did not.
	newest := found.Kvs[0].ModRevision
	if !holdsDir(c.keyAt(nodeKey(dir), newest)) {
		if err := c.check(c.caller, writes(left)); err != nil {
			return err
		}
	}
	_, err = c.kv.Txn(member, &pb.TxnRequest{
		Compare: append(l.unchanged(), &pb.Compare{Key: []byte(left.from), RangeEnd: []byte(left.to),
			Result: pb.Compare_LESS, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: newest + 1}}),
		Success: []*pb.RequestOp{deleteOp(left), record{Path: dir}.put()},
	})
	return err
}

func holdsDir(kv *mvccpb.KeyValue) bool { return kv != nil && decode(kv).dir }
