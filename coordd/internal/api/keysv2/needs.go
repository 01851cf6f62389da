package keysv2

import (
	"context"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/proto/storeerr"
)

// A request for keys is permitted if v3 would permit the caller to read and change the same
// keys. This is checked twice:
//
//   - By the path, before anything is read, so that a rejection does not reveal what exists.
//     As in etcd 3.4, /a means only the node, and /a/ everything below it. The permission for
//     /a/ is enough to list the directory, to create it, and to create nodes in it.
//   - By the change, after it is decided. The permission to write a key includes the creation
//     of the directories above it, but nothing else there.

func reads(r keyRange) proto.Message {
	return &pb.RangeRequest{Key: []byte(r.from), RangeEnd: []byte(r.to)}
}

func writes(r keyRange) proto.Message {
	return &pb.DeleteRangeRequest{Key: []byte(r.from), RangeEnd: []byte(r.to)}
}

// only returns the key of one node; for the root, Root.
func only(p string) keyRange {
	if p == "/" {
		return keyRange{from: Root}
	}
	return keyRange{from: nodeKey(p)}
}

// needs returns what the request reads or writes according to its path and parameters.
func (q *request) needs() []proto.Message {
	kind := writes
	if q.action() == actionGet {
		kind = reads
	}
	var needs []proto.Message
	makesDir := q.method == http.MethodPut && q.dir && q.ttl == nil
	if !q.contents || q.method == http.MethodDelete || q.method == http.MethodPut && !makesDir {
		needs = append(needs, kind(only(q.path)))
	}
	if q.contents || q.recursive {
		needs = append(needs, kind(below(q.path)))
	}
	if a := q.action(); a == actionCompareAndSwap || a == actionCompareAndDelete {
		needs = append(needs, reads(only(q.path))) // the result of a comparison reveals the value
	}
	return needs
}

// covers reports whether the permissions of needs for a read request include reading the node
// p.
func (q *request) covers(p string) bool {
	return p == q.path && !q.contents || isUnder(p, q.path) && (q.contents || q.recursive)
}

// needs returns what the change writes.
func (c *change) needs(q *request) []proto.Message {
	isDir, wasDir := c.node != nil && c.node.dir, c.prev != nil && c.prev.dir
	ends := wasDir && (c.node == nil || !c.prev.expires.IsZero()) || isDir && q.ttl != nil
	switch {
	case ends:
		return []proto.Message{writes(only(c.Path)), writes(below(c.Path))} // everything below ends with the directory
	case isDir && c.prev == nil && c.Path == q.path:
		return nil // the permission for everything below is enough
	}
	return []proto.Message{writes(only(c.Path))}
}

// check fails if the caller may not make these v3 requests.
func (h *Handler) check(ctx context.Context, needs ...proto.Message) error {
	return h.cfg.Permitted(ctx, needs, func(context.Context) error { return nil })
}

// mayRead reports whether the caller may read a node. It is for data that is left out otherwise.
func (c *call) mayRead(p string) (bool, error) {
	err := c.check(c.caller, reads(only(p)))
	if storeerr.Is(err, rpctypes.ErrGRPCPermissionDenied) {
		return false, nil
	}
	return err == nil, err
}

// asMember checks the request by its path, and then calls do, perhaps more than once. do gets a context with the member's
// own permissions, which allow everything.
func (c *call) asMember(do func(member context.Context) error) error {
	ctx, cancel := context.WithTimeout(c.caller, c.cfg.RequestTimeout) // a watch has no timeout of its own
	defer cancel()
	return c.cfg.Permitted(ctx, c.q.needs(), do)
}
