package keysv2

import (
	"context"
	"encoding/json"
	"net/http"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/proto/storeerr"
)

// call serves one request for keys.
type call struct {
	*Handler
	q      *request
	w      http.ResponseWriter
	caller context.Context // for v3 calls with the caller's own permissions

	lease   int64     // for a node with a TTL; 0 until it is granted
	expires time.Time // set together with lease
}

// bodyFactor is the maximum ratio between the sizes of a form and its value: a form can encode one byte
// as three.
const bodyFactor = 3

func (h *Handler) serveKeys(w http.ResponseWriter, r *http.Request) {
	if !allow(w, r, http.MethodHead, http.MethodGet, http.MethodPut, http.MethodPost, http.MethodDelete) {
		return
	}
	r.Body = http.MaxBytesReader(w, r.Body, int64(bodyFactor*h.cfg.MaxRequestBytes))
	q, err := parse(r, h.cfg.MaxRequestBytes)
	c := &call{Handler: h, q: q, w: w}
	if err == nil {
		if err = c.serve(r); err != nil {
			c.count(false)
		}
	}
	if err != nil {
		e := errorOf(err)
		w.Header().Set("X-Etcd-Index", strconv.FormatInt(e.Index, 10))
		_ = c.send(e.status, e) // text and numbers cannot fail
	}
}

func (c *call) serve(r *http.Request) (err error) {
	if c.caller, err = c.asUser(r); err != nil {
		return err
	}
	if c.q.wait {
		return c.watch()
	}
	var cancel context.CancelFunc
	c.caller, cancel = context.WithTimeout(c.caller, c.cfg.RequestTimeout)
	defer cancel()
	write := c.write
	switch {
	case !c.concernsSemaphores():
	case c.q.method == http.MethodPut:
		write = c.putSemaphore
	case c.q.method == http.MethodDelete:
		write = c.deleteSemaphores
	default:
		if _, err := c.mirrorSemaphores(); err != nil {
			return err
		}
	}
	if c.q.action() == actionGet {
		return c.get()
	}
	done, err := write()
	if err != nil {
		return err
	}
	return c.reply(done)
}

// reply sends the result of a write.
func (c *call) reply(done *result) error {
	status := http.StatusOK
	if done.created {
		status = http.StatusCreated
	}
	if c.q.noValue {
		done.Node, done.PrevNode = nil, nil
	}
	c.count(true)
	c.setIndex(done.header)
	_ = c.cfg.Reserve(c.w, 0) // one node needs no reserved memory
	return c.send(status, done.Event)
}

// setIndex sets the headers with the store's revision and the log's index and term.
func (c *call) setIndex(at *pb.ResponseHeader) {
	c.w.Header().Set("X-Etcd-Index", strconv.FormatInt(at.Revision, 10))
	c.w.Header().Set("X-Raft-Index", strconv.FormatUint(c.cfg.Node.Status().Applied, 10))
	c.w.Header().Set("X-Raft-Term", strconv.FormatUint(at.RaftTerm, 10))
}

func (c *call) send(status int, answer any) error {
	body, err := json.Marshal(answer)
	if err != nil {
		return err
	}
	c.w.Header().Set("Content-Type", "application/json")
	c.w.Header().Set("Content-Length", strconv.Itoa(len(body)+1))
	c.w.WriteHeader(status)
	c.w.Write(append(body, '\n'))
	return nil
}

// get answers with a node and its children at one revision. If a compaction removes that revision
// meanwhile, it starts again.
func (c *call) get() error {
	for {
		if err := c.asMember(c.getOnce); !storeerr.Is(err, rpctypes.ErrGRPCCompacted) {
			return err
		}
	}
}

// getOnce reads the node and the directories above it with the member's own permissions. It reads
// the content of a directory with the caller's.
func (c *call) getOnce(member context.Context) error {
	q := c.q
	l, err := c.lookUp(member, q, q.quorum)
	if err != nil {
		return err
	}
	s, err := l.node()
	if err != nil {
		return err
	}
	now := c.cfg.Now()
	node, content := &Node{Dir: true}, new(pb.RangeResponse) // the root has no name or index
	if s != nil {
		node = shown(q.path, s, now)
	}
	if node.Dir {
		in := directlyBelow(q.path)
		if q.recursive {
			in = below(q.path)
		}
		content, err = c.kv.Range(c.caller, &pb.RangeRequest{Key: []byte(in.from), RangeEnd: []byte(in.to), Revision: l.Revision, Serializable: true})
	} else if !q.covers(q.path) {
		err = c.check(c.caller, reads(only(q.path)))
	}
	if err == nil {
		err = c.cfg.Reserve(c.w, proto.Size(content))
	}
	if err != nil {
		return err
	}
	listing(node, q.path, content.Kvs, now)
	c.count(true)
	c.setIndex(l.ResponseHeader)
	return c.send(http.StatusOK, &Event{Action: actionGet, Node: node})
}
