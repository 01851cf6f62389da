package keysv2

import (
	"bytes"
	"fmt"
	"path"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// Node is the JSON form of a node.
type Node struct {
	Key           string     `json:"key,omitempty"`
	Value         *string    `json:"value,omitempty"`
	Dir           bool       `json:"dir,omitempty"`
	Expiration    *time.Time `json:"expiration,omitempty"`
	TTL           int64      `json:"ttl,omitempty"` // seconds, rounded up
	Nodes         []*Node    `json:"nodes,omitempty"`
	ModifiedIndex int64      `json:"modifiedIndex,omitempty"`
	CreatedIndex  int64      `json:"createdIndex,omitempty"`
}

// Event is the JSON form of a request's result and of a watch event.
type Event struct {
	Action   string `json:"action"`
	Node     *Node  `json:"node,omitempty"`
	PrevNode *Node  `json:"prevNode,omitempty"`
}

// Actions, with etcd's names.
const (
	actionGet              = "get"
	actionSet              = "set"
	actionCreate           = "create"
	actionUpdate           = "update"
	actionCompareAndSwap   = "compareAndSwap"
	actionDelete           = "delete"
	actionCompareAndDelete = "compareAndDelete"
	actionExpire           = "expire"
)

// shown returns the JSON form of a node at the time now.
func shown(p string, s *stored, now time.Time) *Node {
	n := &Node{Key: p, Dir: s.dir, ModifiedIndex: s.modified, CreatedIndex: s.created}
	if !s.dir {
		n.Value = new(string(s.value))
	}
	if !s.expires.IsZero() {
		n.Expiration = new(s.expires.UTC())
		n.TTL = max(0, int64((s.expires.Sub(now)+time.Second-1)/time.Second))
	}
	return n
}

// listing adds nodes to the tree below top, which is the directory dir. It leaves out hidden nodes
// and those whose directory has expired. kvs is sorted, so the nodes of each directory are too.
func listing(top *Node, dir string, kvs []*mvccpb.KeyValue, now time.Time) {
	dirs, children := map[string]*Node{dir: top}, map[string][]*Node{}
	for _, kv := range kvs {
		if p, ok := nodePath(string(kv.Key)); ok && !hiddenFrom(dir, p) {
			n, parent := shown(p, decode(kv), now), path.Dir(p)
			children[parent] = append(children[parent], n)
			if n.Dir {
				dirs[p] = n
			}
		}
	}
	for p, n := range dirs {
		n.Nodes = children[p]
	}
}

// stored is a node as its key holds it. The key's value is normally the node's value, so that v3
// tools can show and write it. If the node needs more data, a line comes first:
//
//	#v2 dir
//	#v2 created=17 expires=2026-11-22T01:00:12.696434945Z
//	the value
//
// Without created, the node was created by its last modification.
type stored struct {
	dir      bool
	created  int64
	modified int64
	expires  time.Time // zero: never
	lease    int64     // the node's own lease, if it expires; 0: none
	value    []byte
}

const headline = "#v2"

// decode never fails: without a valid first line, everything is the value.
func decode(kv *mvccpb.KeyValue) *stored {
	s := &stored{created: kv.ModRevision, modified: kv.ModRevision, value: kv.Value}
	line, value, ok := bytes.Cut(kv.Value, []byte("\n"))
	if first, _, _ := bytes.Cut(line, []byte(" ")); !ok || string(first) != headline {
		return s
	}
	d := &stored{created: s.created, modified: s.modified, value: value}
	for _, word := range strings.Split(string(line), " ")[1:] {
		name, text, _ := strings.Cut(word, "=")
		var err error
		switch name {
		case "dir":
			d.dir = true
		case "created":
			d.created, err = strconv.ParseInt(text, 10, 64)
		case "expires":
			d.expires, err = time.Parse(time.RFC3339Nano, text)
		default:
			return s
		}
		if err != nil {
			return s
		}
	}
	if !d.expires.IsZero() { // without an expiry, the lease belongs to a v3 client
		d.lease = kv.Lease
	}
	if d.dir {
		d.modified = d.created // as in etcd, a new TTL does not change the index
	}
	return d
}

// encode is the inverse of decode. created must be 0 if this write creates the node.
func (s *stored) encode() []byte {
	var b bytes.Buffer
	if s.dir {
		b.WriteString(" dir")
	}
	if s.created != 0 {
		fmt.Fprintf(&b, " created=%d", s.created)
	}
	if !s.expires.IsZero() {
		fmt.Fprintf(&b, " expires=%s", s.expires.Format(time.RFC3339Nano))
	}
	if b.Len() == 0 && !bytes.HasPrefix(s.value, []byte(headline)) {
		return s.value
	}
	return append([]byte(headline+b.String()+"\n"), s.value...)
}
