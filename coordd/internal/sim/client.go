package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore"
)

// client does one operation after another, on any machine, and remembers the answers.
type client struct {
	world  *world
	id     int
	random *rand.Rand
	writes int     // number of tags used
	leases []int64 // granted to this client
}

// Errors of calls without an answer.
var (
	errRefused = errors.New("sim: nobody is there") // certainly not executed
	errLost    = errors.New("sim: no answer")
)

func (w *world) newClient(id int, purpose string) *client {
	return &client{world: w, id: id, random: w.stream(purpose)}
}

// startClient starts a client that works until the faults end.
func (w *world) startClient(id int) {
	c := w.newClient(id, fmt.Sprint("client", id))
	w.spawn(func(p *process) {
		for !w.healed {
			p.sleep(time.Duration(c.random.ExpFloat64() * float64(w.config.think)))
			oneOf(c.random, w.config.Operations...).run(c, p)
		}
	})
}

// call lets a machine serve a call and returns the result. It returns errRefused or errLost if no
// answer came.
func (c *client) call(p *process, m *machine, serve func(n taskNode) kvcore.Result) (result kvcore.Result) {
	w := c.world
	result.Err = errLost
	answer := func(r kvcore.Result, resume func()) {
		w.after(w.network.delay(), func() {
			if w.network.clients[m.site] == 0 {
				result = r
				resume()
			}
		})
	}
	p.wait(func(resume func()) {
		w.after(w.config.callTimeout, resume)
		w.after(w.network.delay(), func() {
			switch {
			case w.network.clients[m.site] > 0: // the call is lost
			case m.node == nil:
				answer(kvcore.Result{Err: errRefused}, resume)
			default:
				m.task(func(p *process) { answer(serve(m.nodeFor(p)), resume) })
			}
		})
	})
	return result
}

// propose replicates a request. The answer must not have an older revision than those acknowledged
// before the call.
func (c *client) propose(p *process, req proto.Message) (kvcore.Result, bool) {
	floor := c.world.acknowledged
	r := c.call(p, c.anyMachine(), func(n taskNode) kvcore.Result { return n.propose(req) })
	return r, c.check(fmt.Sprintf("%T", req), r, floor)
}

// anyMachine returns the machine of a member or an observer.
func (c *client) anyMachine() *machine { return oneOf(c.random, c.world.hosts()...) }

// withHeader is a response with a header.
type withHeader interface{ GetHeader() *pb.ResponseHeader }

// check counts the outcome of an operation and reports whether it has a response. The response's
// revision must be at least floor, the newest revision that was acknowledged before the operation
// began.
func (c *client) check(what string, r kvcore.Result, floor int64) bool {
	w := c.world
	outcome := outcomeOf(r.Err)
	w.counts["operations "+outcome]++
	w.note(what+" "+outcome, uint64(c.id))
	response, ok := r.Response.(withHeader)
	if r.Err != nil || !ok {
		return r.Err == nil
	}
	rev := response.GetHeader().GetRevision()
	w.require(rev >= floor, "%s of client %d is of revision %d, but %d was acknowledged before it began", what, c.id, rev, floor)
	w.acknowledged = max(w.acknowledged, rev)
	return true
}

// outcomeOf classifies an error. After "done" and "refused" the outcome is certain; after "unknown"
// the request may have been applied.
func outcomeOf(err error) string {
	is := func(target error) bool { return errors.Is(err, target) }
	switch {
	case is(errLost), is(raftnode.ErrTimeout), is(raftnode.ErrLeaderChanged), is(raftnode.ErrStopped):
		return "unknown"
	case is(errRefused), is(raftnode.ErrNoLeader), is(raftnode.ErrTooManyRequests), is(raftnode.ErrTooLarge):
		return "refused"
	}
	return "done" // the state machine's own errors are answers
}

// tag returns a unique value for a write.
func (c *client) tag() string {
	c.writes++
	return fmt.Sprintf("c%d.%d", c.id, c.writes) + strings.Repeat(".", c.random.IntN(c.world.config.valueBytes+1))
}

// settled checks that the fate of a tagged write matches the client's answer.
func (c *client) settled(tag string, r kvcore.Result, wrote bool) {
	w := c.world
	rev, written := w.oracle.tags[tag]
	switch outcome := outcomeOf(r.Err); {
	case outcome == "refused" || outcome == "done" && !wrote:
		w.oracle.refused[tag] = true
		w.require(!written, "client %d was told that %s is not written (%v), but it is, at revision %d", c.id, tag, r.Err, rev)
	case outcome == "done":
		told := r.Response.(withHeader).GetHeader().GetRevision()
		w.require(written && rev == told, "client %d was told that %s is written at revision %d: it is at %d", c.id, tag, told, rev)
	}
}

// read sends a range request to a machine and checks the response.
func (c *client) read(p *process, req *pb.RangeRequest) {
	w := c.world
	floor := w.acknowledged
	if req.Serializable {
		floor = 0
	}
	r := c.call(p, c.anyMachine(), func(n taskNode) kvcore.Result {
		if !req.Serializable {
			if err := n.ReadIndex(context.Background()); err != nil {
				return kvcore.Result{Err: err}
			}
		}
		response, err := n.machine.store.Range(context.Background(), req)
		return kvcore.Result{Response: response, Err: err}
	})
	if c.check("range", r, floor) {
		c.compareRange(req, r.Response.(*pb.RangeResponse))
	}
}

// compareRange compares a response with the model at the response's revision.
func (c *client) compareRange(req *pb.RangeRequest, got *pb.RangeResponse) {
	w := c.world
	req = proto.CloneOf(req)
	req.Revision = cmp.Or(req.Revision, got.Header.Revision)
	if req.Revision < w.oracle.model.Compact {
		return // the model has compacted this revision
	}
	want, err := w.oracle.model.Range(req)
	w.require(err == nil, "client %d has a range at revision %d, where the model says %v", c.id, req.Revision, err)
	want.Header.Revision = got.Header.Revision
	w.require(proto.Equal(got, want), "client %d reads at revision %d\n%v\nand not\n%v", c.id, req.Revision, got, want)
}

// leader returns a machine that believes it is the leader, or any machine if there is none.
func (c *client) leader() *machine { return c.world.leaderOr(c.random, c.anyMachine()) }
