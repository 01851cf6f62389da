package keysv2

import (
	"fmt"
	"net/http"
	"path"
	"strings"
)

// action returns what a request does, by etcd's rules.
func (q *request) action() string {
	compares := q.prevIndex > 0 || q.prevValue != ""
	switch {
	case q.method == http.MethodGet, q.method == http.MethodHead:
		return actionGet
	case q.method == http.MethodPost, q.method == http.MethodPut && q.prevExist != nil && !*q.prevExist:
		return actionCreate
	case q.method == http.MethodDelete && compares:
		return actionCompareAndDelete
	case q.method == http.MethodDelete:
		return actionDelete
	case compares:
		return actionCompareAndSwap
	case q.prevExist != nil:
		return actionUpdate
	}
	return actionSet
}

// decide returns the change that a request makes to the looked-up state, or the reason for its
// rejection.
func decide(q *request, l *lookup) (*change, error) {
	if q.method == http.MethodPost {
		return decideInOrder(q, l)
	}
	c := &change{record: record{q.action(), q.path}}
	prev, err := l.node()
	makes := c.Action == actionCreate || c.Action == actionSet
	if err != nil && (!makes || q.refresh && c.Action == actionSet || !isCode(err, codeKeyNotFound)) {
		return nil, err
	}
	if prev != nil {
		c.prev, c.before = prev, l.kvs[len(l.kvs)-1]
	}
	isDir := prev != nil && prev.dir
	switch c.Action {
	case actionCreate:
		if prev != nil {
			return nil, fail(codeExists, q.path, l.Revision)
		}
	case actionDelete:
		switch {
		case !isDir || q.recursive:
			return c, nil
		case !q.dir:
			return nil, fail(codeNotFile, q.path, l.Revision)
		case l.children > 0:
			return nil, fail(codeNotEmpty, q.path, l.Revision)
		}
		c.empty = directlyBelow(q.path)
		return c, nil
	default:
		if isDir && (c.Action != actionUpdate || q.value != "") { // an update may change the TTL of a directory
			return nil, fail(codeNotFile, q.path, l.Revision)
		}
	}
	if c.Action == actionCompareAndSwap || c.Action == actionCompareAndDelete {
		if err := compare(q, prev, l.Revision); err != nil || c.Action == actionCompareAndDelete {
			return c, err
		}
	}
	if makes {
		c.node = q.node()
		n, _ := l.directories(len(l.paths) - 1) // no file is among them, or l.node would have failed
		c.parents = l.paths[n : len(l.paths)-1]
		if top := c.topmost(); top != "" {
			c.empty = below(top)
		}
	} else {
		c.node = &stored{dir: isDir, created: prev.created, value: []byte(q.value)}
	}
	if q.refresh && prev != nil {
		c.node.value, c.quiet = prev.value, true
	}
	return c, nil
}

// decideInOrder creates a node below the path, with the next in-order name.
func decideInOrder(q *request, l *lookup) (*change, error) {
	n, err := l.directories(len(l.paths))
	if err != nil {
		return nil, err
	}
	name := l.nextName()
	c := &change{record: record{actionCreate, path.Join(q.path, name)}, node: q.node(), parents: l.paths[n:]}
	c.empty = below(c.topmost())
	if len(c.parents) == 0 {
		// No node may have this name or a later one: earlier nodes have lower names.
		c.empty = keyRange{directlyBelow(q.path).from + name, queueBelow(q.path).to}
	}
	return c, nil
}

// node returns the new node of a request that creates one.
func (q *request) node() *stored {
	if q.dir {
		return &stored{dir: true}
	}
	return &stored{value: []byte(q.value)}
}

// compare fails if the node does not match the request's comparisons.
func compare(q *request, prev *stored, revision int64) error {
	var causes []string
	if q.prevValue != "" && q.prevValue != string(prev.value) {
		causes = append(causes, fmt.Sprintf("[%s != %s]", q.prevValue, prev.value))
	}
	if q.prevIndex != 0 && q.prevIndex != uint64(prev.modified) {
		causes = append(causes, fmt.Sprintf("[%d != %d]", q.prevIndex, prev.modified))
	}
	if len(causes) > 0 {
		return fail(codeCompareFailed, strings.Join(causes, " "), revision)
	}
	return nil
}
