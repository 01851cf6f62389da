//go:build long

package degraded

import (
	"context"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/disks"
	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/internal/network"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/e2e/testenv"
)

var bin = flag.String("bin", "../../bin", "directory with coordd and forgetfs")

func TestMain(m *testing.M) {
	flag.Parse()
	os.Exit(disks.Isolated(m.Run))
}

// need skips a test if this machine cannot run it. In CI, the test fails instead.
func need(t *testing.T) {
	t.Helper()
	_, server := os.Stat(filepath.Join(*bin, "coordd"))
	_, disk := os.Stat(filepath.Join(*bin, "forgetfs"))
	err := errors.Join(disks.Lacking(), network.Lacking(), server, disk)
	if err != nil {
		testenv.Skip(t, "%v (programs are built by: make build disks)", err)
	}
}

// member is a member with its own host.
type member struct {
	*cluster.Member
	host *network.Host
	disk *disks.Lossy // nil: an ordinary directory
}

// fixture is a cluster of three members with TLS and users, and a host for their clients.
type fixture struct {
	cluster *cluster.Cluster
	members []*member
	network *network.Network
	clients *network.Host
}

// startFixture starts a cluster in dir, until the experiment ends. Disks that can fail cost much memory and CPU time.
func startFixture(t *experiment.T, dir string, withDisks bool) *fixture {
	r := &fixture{network: network.New(1)}
	t.Cleanup(r.network.Close)
	r.clients = must.Get(r.network.AddHost("clients"))
	hosts := map[string]*network.Host{}
	r.cluster = must.Get(cluster.Plan(cluster.Spec{
		Program: filepath.Join(*bin, "coordd"), Size: 3, Dir: dir,
		Host: func(name string) (cluster.Host, error) {
			hosts[name] = must.Get(r.network.AddHost(name))
			return cluster.Host{Address: hosts[name].Address, Do: hosts[name].Do}, nil
		},
	}))
	for _, planned := range r.cluster.Members {
		m := &member{Member: planned, host: hosts[planned.Name]}
		if withDisks {
			m.disk = must.Get(disks.NewLossy(filepath.Join(*bin, "forgetfs"), m.DataDir))
			t.Cleanup(func() { m.disk.Close() })
		}
		t.Cleanup(m.Kill)
		if withDisks {
			t.Cleanup(func() { _ = m.disk.Clear() }) // first: a process that hangs cannot be killed
		}
		t.Check(m.Start())
		r.members = append(r.members, m)
	}
	for _, m := range r.members {
		t.Check(m.AwaitReady(t))
	}
	experiment.Step("enable users", r.cluster.EnableUsers(t, grpc.WithContextDialer(r.clients.Dial)))
	return r
}

// connect returns etcd's client with its defaults, until the experiment ends.
func (r *fixture) connect(t *experiment.T, members ...*member) *clientv3.Client {
	return r.connectWith(t, clientv3.New, members...)
}

// newClient is clientv3.New or connection.New.
type newClient func(clientv3.Config) (*clientv3.Client, error)

// connectWith returns a client until the experiment ends. It has no DialKeepAliveTime.
func (r *fixture) connectWith(t *experiment.T, create newClient, members ...*member) *clientv3.Client {
	var endpoints []string
	for _, m := range members {
		endpoints = append(endpoints, m.ClientURL)
	}
	config := cluster.Config(endpoints...)
	config.DialOptions = []grpc.DialOption{grpc.WithContextDialer(r.clients.Dial)}
	client, err := create(config)
	experiment.Step("connect", err)
	t.Cleanup(func() { go client.Close() }) // it may wait for a member that is frozen
	return client
}

// inRole returns the leader, or a follower.
func (r *fixture) inRole(t *experiment.T, leads bool) *member {
	leader := must.Get(r.cluster.Leader(t, r.connect(t, r.members...)))
	return r.members[slices.IndexFunc(r.members, func(m *member) bool { return (m.Member == leader) == leads })]
}

func (r *fixture) others(m *member) []*member {
	return slices.DeleteFunc(slices.Clone(r.members), func(other *member) bool { return other == m })
}

// outcome is the result of a function that runs in the background.
type outcome <-chan error

// begin runs an experiment in the background.
func begin(ctx context.Context, do func(t *experiment.T)) outcome {
	done := make(chan error, 1)
	go func() { done <- experiment.Run(ctx, do) }()
	return done
}

// await waits for the outcome until ctx ends.
func (o outcome) await(ctx context.Context) error {
	if len(o) > 0 {
		return <-o
	}
	select {
	case err := <-o:
		return err
	case <-ctx.Done():
		return errors.New("it still waits")
	}
}

// receive waits for a channel, or ends the experiment.
func receive[V any](t *experiment.T, c <-chan V) (v V) {
	select {
	case v = <-c:
	case <-t.Done():
		t.Check(context.Cause(t))
	}
	return v
}
