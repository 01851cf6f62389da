package keysv2

import (
	"context"
	"net/http"
	"path"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// lookup is the state of a node and of the directories above it at one revision.
type lookup struct {
	*pb.ResponseHeader
	paths    []string // from the top directory to the node
	kvs      []*mvccpb.KeyValue
	children int64  // number of direct children, except for a POST
	queued   string // last name below the node that POST assigned, if a POST has looked for it
}

// lookUp reads the state for a request. If linearizable, it first waits until this member has applied
// everything that was acknowledged, and for a POST it finds the last in-order node. For that the store
// must read all nodes of the directory, so only a POST whose first name was too low does it.
func (h *Handler) lookUp(ctx context.Context, q *request, linearizable bool) (*lookup, error) {
	l := &lookup{paths: pathsTo(q.path)}
	children := directlyBelow(q.path)
	reads := []*pb.RangeRequest{{Key: []byte(children.from), RangeEnd: []byte(children.to), CountOnly: true}}
	if q.method == http.MethodPost && linearizable {
		queue := queueBelow(q.path)
		reads[0] = &pb.RangeRequest{Key: []byte(queue.from), RangeEnd: []byte(queue.to), KeysOnly: true, Limit: 1,
			SortOrder: pb.RangeRequest_DESCEND, SortTarget: pb.RangeRequest_KEY}
	}
	for _, p := range l.paths {
		reads = append(reads, &pb.RangeRequest{Key: []byte(nodeKey(p))})
	}
	txn := &pb.TxnRequest{}
	for _, r := range reads {
		r.Serializable = !linearizable
		txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}})
	}
	response, err := h.kv.Txn(ctx, txn)
	if err != nil {
		return nil, err
	}
	first := response.Responses[0].GetResponseRange()
	l.ResponseHeader, l.children, l.queued = response.Header, first.Count, path.Base(string(firstOf(first).GetKey()))
	for _, answer := range response.Responses[1:] {
		l.kvs = append(l.kvs, firstOf(answer.GetResponseRange()))
	}
	return l, nil
}

// firstOf returns the first key that a range has found, or nil.
func firstOf(r *pb.RangeResponse) *mvccpb.KeyValue {
	if len(r.GetKvs()) == 0 {
		return nil
	}
	return r.Kvs[0]
}

// keyAt returns a key as of a revision, or nil if it did not exist or the store no longer has it.
func (c *call) keyAt(key string, revision int64) *mvccpb.KeyValue {
	r, _ := c.cfg.Store.Range(c.caller, &pb.RangeRequest{Key: []byte(key), Revision: revision})
	return firstOf(r)
}

// directories returns how many of the first n paths are existing directories. It fails if one of
// them is a file.
func (l *lookup) directories(n int) (int, error) {
	for i, p := range l.paths[:n] {
		if l.kvs[i] == nil {
			return i, nil
		}
		if !decode(l.kvs[i]).dir {
			return i, fail(codeNotDirectory, p, l.Revision)
		}
	}
	return n, nil
}

// node returns the requested node, or nil without an error for the root.
func (l *lookup) node() (*stored, error) {
	n := len(l.paths)
	if n == 0 {
		return nil, nil
	}
	i, err := l.directories(n - 1)
	switch {
	case err != nil:
		return nil, err
	case i < n-1 || l.kvs[i] == nil:
		return nil, fail(codeKeyNotFound, l.paths[i], l.Revision)
	}
	return decode(l.kvs[i]), nil
}
