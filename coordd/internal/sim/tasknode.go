package sim

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/maintenance"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore"
)

// taskNode is the node for sequential code: its methods wait for results.
type taskNode struct {
	*raftnode.Stepped // the methods below replace some that block; do not call the others that do
	machine           *machine
	process           *process
}

func (m *machine) nodeFor(p *process) taskNode { return taskNode{m.node, m, p} }

// member returns what a background task of package maintenance needs. After each sleep, goesOn tells it whether to continue.
func (n taskNode) member(goesOn func(context.Context) bool) maintenance.Member {
	m := n.machine
	return maintenance.Member{Node: n, Store: m.store.Store, Now: m.now, Logger: m.world.config.node.Logger, Sleep: func(ctx context.Context, d time.Duration) bool {
		n.process.sleep(d)
		return goesOn(ctx)
	}}
}

func (n taskNode) ReadIndex(ctx context.Context) error {
	begun, err := n.BeginRead()
	return n.wait(ctx, begun, err).Err
}

func (n taskNode) Propose(ctx context.Context, req proto.Message) (proto.Message, error) {
	begun, err := n.BeginPropose(ctx, req)
	r := n.wait(ctx, begun, err)
	return r.Response, r.Err
}

func (n taskNode) propose(req proto.Message) (r kvcore.Result) {
	r.Response, r.Err = n.Propose(context.Background(), proto.CloneOf(req))
	return r
}

func (n taskNode) reconfigure(req proto.Message) kvcore.Result {
	begun, err := n.BeginConfChange(proto.CloneOf(req))
	result := n.wait(context.Background(), begun, err)
	if err == nil {
		_ = n.await(context.Background(), n.BeginFlush()) // a flush that fails ends the member
	}
	return result
}

// wait returns the result of a request, or the error with which it did not begin.
func (n taskNode) wait(ctx context.Context, begun raftnode.Pending, err error) (result kvcore.Result) {
	if err != nil {
		return kvcore.Result{Err: err}
	}
	n.machine.await(n.process, func() bool {
		result.Err = ctx.Err()
		return poll(begun, &result) || result.Err != nil
	})
	return result
}

// await is rpc.Await for a task.
func (n taskNode) await(ctx context.Context, done <-chan struct{}) error {
	n.machine.await(n.process, func() bool { return poll(done, new(struct{})) || ctx.Err() != nil })
	return ctx.Err()
}

// poll receives from a channel if that needs no waiting.
func poll[T any](from <-chan T, to *T) (received bool) {
	select {
	case *to = <-from:
		return true
	default:
		return false
	}
}
