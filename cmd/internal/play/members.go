package play

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/retry"
)

// process is the state of a member's process.
type process string

const (
	running process = "running"
	frozen  process = "frozen" // stopped by SIGSTOP: it exists but does nothing
	stopped process = "stopped"
	wiped   process = "wiped" // stopped, and its data are deleted
)

// exists reports whether there is a process.
func (p process) exists() bool { return p == running || p == frozen }

// cannotSlowDisk is the delay of a disk on a system that cannot slow it down.
const cannotSlowDisk = -1

// node is one member with its disk and state.
type node struct {
	local.Server
	ctx        context.Context // its end kills the member
	cancel     context.CancelFunc
	diskMillis atomic.Int64 // delay of each flush, or cannotSlowDisk

	acting sync.Mutex // held during an action; allows one at a time
	// Guarded by acting.
	proxy *local.Proxy // of the last process; nil before the first start
	empty bool         // its data were deleted once

	// Guarded by Playground.mu.
	view     MemberView // Process is what the last action has left; see currentView
	observed observation
}

// startMembers starts a cluster.
func (p *Playground) startMembers() (err error) {
	for range p.config.Members {
		n, err := p.newNode()
		if err != nil {
			return err
		}
		p.nodes = append(p.nodes, n)
	}
	for _, n := range p.nodes {
		n.Flags = n.MemberFlags(p.servers(), clusterToken, "new")
		p.spawn(func() { p.watch(n) })
		if err := p.start(n); err != nil {
			return err
		}
	}
	p.client, err = newClient(p.endpoints()...)
	return err
}

const clusterToken = "playground"

// newNode returns a member with a new name and its ports. Its Flags are still missing.
func (p *Playground) newNode() (*node, error) {
	at, err := local.TakePorts(3)
	if err != nil {
		return nil, fmt.Errorf("playground: %w", err)
	}
	p.named++
	name := fmt.Sprintf("n%d", p.named)
	url := func(port int) string { return fmt.Sprintf("http://127.0.0.1:%d", port) }
	n := &node{Server: local.Server{
		Name: name, Program: p.config.Coordd, ClientURL: url(at[0]), PeerListen: url(at[1]), PeerURL: url(at[2]),
		DataDir: filepath.Join(p.dir.Name(), name), LogFile: filepath.Join(p.dir.Name(), name+".log"),
	}}
	n.view = MemberView{Name: name, URL: n.ClientURL, Process: stopped}
	n.ctx, n.cancel = context.WithCancel(p.ctx)
	return n, nil
}

func newClient(endpoints ...string) (*clientv3.Client, error) {
	c, err := connection.Open(context.Background(), endpoints, connection.Identity{})
	if err != nil {
		return nil, fmt.Errorf("connect to %v: %w", endpoints, err)
	}
	return c, nil
}

// updateEndpoints directs the playground's own client to the voters that have a leader. Without any, it takes those that respond.
func (p *Playground) updateEndpoints(all view) {
	answer := all.urlsOf(leader, follower)
	if len(answer) == 0 {
		answer = all.urlsOf(candidate, alone, observer) // a learner refuses most calls
	}

	if len(answer) > 0 && !slices.Equal(answer, p.client.Endpoints()) {
		// The first call of etcd's client reads the endpoints without a lock. Connect does that now, or waits for it.
		p.client.ActiveConnection().Connect()
		p.client.SetEndpoints(answer...)
	}
}

// urlsOf returns the client URLs of the members that have one of these roles.
func (v view) urlsOf(roles ...role) (urls []string) {
	for _, m := range v {
		if slices.Contains(roles, m.Role) {
			urls = append(urls, m.URL)
		}
	}
	return urls
}

// start starts a member that is not running.
func (p *Playground) start(n *node) error {
	flags := []string{"--log-format", "text"}
	others := slices.DeleteFunc(p.servers(), func(s *local.Server) bool { return s == &n.Server })
	switch {
	case n.empty && len(others) == 0: // nobody has a copy, so it bootstraps a new cluster
		n.Flags, n.empty = n.MemberFlags(p.servers(), clusterToken, "new"), false
	case p.hasAutopilot() && len(others) > 0: // the cluster decides what the machine is, with or without data
		n.Flags, n.empty = n.JoinFlags(others), false
	case n.empty:
		// The flags of the first member name no other, if the cluster has grown from it.
		n.Flags = n.MemberFlags(p.servers(), clusterToken, "existing")
		flags = append(flags, "--rebuild-from-peers") // no effect if the data are complete
	}
	if n.proxy != nil {
		n.proxy.Close() // frees its port, if the end of the last process has not yet
	}
	proxy, err := p.open(n)
	if err != nil {
		return err
	}
	life, ended := context.WithCancel(n.ctx)
	p.attachDisk(life, n)
	if err := n.Start(flags...); err != nil {
		ended()
		proxy.Close()
		return fmt.Errorf("playground: %w", err)
	}
	n.proxy = proxy
	p.setProcess(n, running)
	exited := n.Exited()
	p.spawn(func() {
		defer ended()
		defer proxy.Close() // it must refuse connections like an ended process, so that the others notice at once
		select {
		case <-exited:
		case <-n.ctx.Done():
			n.Kill()
		}
	})
	return nil
}

func (p *Playground) setProcess(n *node, to process) { p.locked(func() { n.view.Process = to }) }

// find returns the member with this name.
func (p *Playground) find(name string) (*node, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, n := range p.nodes {
		if n.Name == name {
			return n, nil
		}
	}
	return nil, fmt.Errorf("there is no member %q", name)
}

// add starts another member, after admit has prepared the cluster for it.
func (p *Playground) add(admit func(*node) error) (name string, err error) {
	p.changing.Lock()
	defer p.changing.Unlock()
	if len(p.servers()) >= MaxMembers {
		return "", fmt.Errorf("the playground has room for %d members: remove one first", MaxMembers)
	}
	n, err := p.newNode()
	if err != nil {
		return "", err
	}
	if err := admit(n); err != nil {
		n.cancel()
		return "", err
	}
	n.acting.Lock()
	defer n.acting.Unlock()
	p.locked(func() { p.nodes = append(p.nodes, n) })
	p.spawn(func() { p.watch(n) })
	return n.Name, p.start(n)
}

// addVoter adds a member as an operator does with 'member add'.
func (p *Playground) addVoter(ctx context.Context) (name string, err error) {
	return p.add(func(n *node) error {
		if p.hasAutopilot() {
			return errors.New("the cluster chooses its voters itself: add a spare machine")
		}
		n.Flags = n.MemberFlags(append(p.servers(), &n.Server), clusterToken, "existing")
		if err := whenHealthy(ctx, p.client.MemberAdd, []string{n.PeerURL}); err != nil {
			return fmt.Errorf("the cluster accepts no new member: %w", err)
		}
		return nil
	})
}

// remove removes a member from the cluster permanently.
func (p *Playground) remove(ctx context.Context, n *node) error {
	p.changing.Lock()
	defer p.changing.Unlock()
	list, err := p.client.MemberList(ctx)
	if err != nil {
		return fmt.Errorf("the cluster does not answer: %w", err)
	}
	if member := n.in(list); member != nil {
		if err := whenHealthy(ctx, p.client.MemberRemove, member.ID); err != nil {
			return fmt.Errorf("the cluster keeps %s: %w", n.Name, err)
		}
	}
	n.cancel()
	p.locked(func() { p.nodes = slices.DeleteFunc(p.nodes, func(other *node) bool { return other == n }) })
	return nil
}

// in returns the member with the address of this machine, or nil.
func (n *node) in(list *clientv3.MemberListResponse) *pb.Member {
	for _, member := range list.Members {
		if slices.Contains(member.PeerURLs, n.PeerURL) {
			return member
		}
	}
	return nil
}

// whenHealthy repeats a membership change while the cluster refuses it because some member has been connected for only
// a few seconds.
func whenHealthy[M, R any](ctx context.Context, change func(context.Context, M) (R, error), member M) error {
	for end := time.Now().Add(unhealthyWait); ; retry.Sleep(ctx, pollInterval) {
		if _, err := change(ctx, member); !storeerr.Is(err, rpctypes.ErrUnhealthy) || time.Now().After(end) {
			return err
		}
	}
}

// servers returns all members.
func (p *Playground) servers() (all []*local.Server) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, n := range p.nodes {
		all = append(all, &n.Server)
	}
	return all
}

// endpoints returns the client URLs of the members.
func (p *Playground) endpoints() []string { return local.Endpoints(p.servers()) }
