package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/internal/network"
	"github.com/coordd/coordd/e2e/internal/wire"
	"github.com/coordd/coordd/e2e/must"
)

// system is one of the compared programs, with the servers that clients call.
type system struct {
	name, program    string
	duration         time.Duration // of one measurement
	*cluster.Cluster               // nil before a start
	dialer           wire.Dialer
	hold             time.Duration // how long WithLock and the workers keep each lock
	clientHost       *network.Host // where etcd's clients and the workers run; nil: on this machine
}

// user is the name, password and role of all clients if the cluster has users.
const user = "bench"

// start returns the system with a new cluster, which ends with the experiment.
func (s system) start(t *experiment.T, spec cluster.Spec) *system {
	spec.Program, spec.Dir = s.program, t.TempDir()
	spec.Flags = append(spec.Flags, "--quota-backend-bytes", fmt.Sprint(16<<30))
	s.Cluster = must.Get(cluster.Start(t, spec))
	t.Cleanup(s.Kill)
	if !spec.Plain {
		s.addUser(t)
	}
	return &s
}

// fresh returns a measurement on a new cluster without TLS and users.
func fresh(members int, m measure) measure { return setup{members: members}.fresh(m) }

// addUser creates the user of the clients, and logs in for the lean ones.
func (s *system) addUser(t *experiment.T) {
	admin := must.Get(clientv3.New(cluster.Config(s.Endpoints()...)))
	defer admin.Close()
	createUser(t, admin)
	s.dialer = wire.Dialer{TLS: cluster.TLS(), Token: must.Get(admin.Authenticate(t, user, user)).Token}
	for _, m := range s.Members { // with this, each member has applied the login before
		must.Get(cluster.Login(t, m.ClientURL))
	}
}

// createUser creates the user of the clients, who may use the keys of the workloads.
func createUser(t *experiment.T, admin *clientv3.Client) {
	must.Get(admin.RoleAdd(t, user))
	for _, prefix := range []string{"bench/", "/coordd/"} {
		must.Get(admin.RoleGrantPermission(t, user, prefix, clientv3.GetPrefixRangeEnd(prefix), clientv3.PermissionType(clientv3.PermReadWrite)))
	}
	must.Get(admin.UserAdd(t, user, user))
	must.Get(admin.UserGrantRole(t, user, user))
}

// dialOptions returns the options with which a client connects from its host.
func (s *system) dialOptions() []grpc.DialOption {
	if s.clientHost == nil {
		return nil
	}
	return []grpc.DialOption{grpc.WithContextDialer(s.clientHost.Dial)}
}

// startClient starts a process on the host of the clients.
func (s *system) startClient(cmd *exec.Cmd) error {
	if s.clientHost == nil {
		return cmd.Start()
	}
	return s.clientHost.Do(cmd.Start)
}

// only returns the system for clients that call these servers.
func (s system) only(servers ...*cluster.Member) *system {
	s.Cluster = &cluster.Cluster{Members: servers}
	return &s
}

// fronts starts n servers in front of the members: observers, or etcd's gRPC proxies. They end with the experiment.
func (s *system) fronts(t *experiment.T, n int, flags ...string) *system {
	add, fronts := s.Observer, s.only()
	if s.name == "etcd" {
		add = s.Proxy
	}
	t.Cleanup(fronts.Kill)
	for range n {
		m := must.Get(add(flags...))
		fronts.Members = append(fronts.Members, m)
		launch(t, m)
	}
	return fronts
}

// launch starts a server and waits until it is ready.
func launch(t *experiment.T, m *cluster.Member) {
	t.Check(m.Start())
	t.Check(m.AwaitReady(t))
}

// leader returns the leader once the members agree on it.
func (s *system) leader(t *experiment.T) *cluster.Member {
	return must.Get(s.Leader(t, s.client(t)))
}

// followers returns the members that do not lead.
func (s *system) followers(t *experiment.T) []*cluster.Member {
	leader := slices.Index(s.Members, s.leader(t))
	return slices.Delete(slices.Clone(s.Members), leader, leader+1)
}

// server returns the server for the i-th of many connections.
func (s *system) server(i int) *cluster.Member { return s.Members[i%len(s.Members)] }

// client returns a client, which ends with the experiment.
func (s *system) client(t *experiment.T) *clientv3.Client {
	config := cluster.Config(s.Endpoints()...)
	config.DialOptions = s.dialOptions()
	if config.Username != "" {
		config.Username, config.Password = user, user
	}
	client := must.Get(clientv3.New(config))
	t.Cleanup(func() { client.Close() })
	return client
}

// admin returns a client of the first member that may do maintenance. It ends with the experiment.
func (s *system) admin(t *experiment.T) *clientv3.Client {
	config := cluster.Config(s.Members[0].ClientURL)
	config.DialOptions = s.dialOptions()
	client := must.Get(clientv3.New(config))
	t.Cleanup(func() { client.Close() })
	return client
}

// clients returns n clients that call the members in turn. Each has one member: a login on etcd is valid at other members
// only later.
func (s *system) clients(t *experiment.T, n int) []*clientv3.Client {
	clients := make([]*clientv3.Client, n)
	for i := range clients {
		clients[i] = s.only(s.server(i)).client(t)
	}
	return clients
}

// dial returns the i-th of many connections, which ends with the experiment.
func (s *system) dial(t *experiment.T, i int) *wire.Conn {
	dialer := s.dialer
	dialer.From = net.IPv4(127, 0, 0, byte(1+i%4)) // coordd accepts no more than half of its connections from one address
	conn := must.Get(dialer.Dial(s.server(i).ClientURL))
	context.AfterFunc(t, func() { conn.Close() })
	return conn
}

// httpGet returns a page of a member.
func httpGet(t *experiment.T, url string) []byte { return httpGetWith(t, url, cluster.TLS()) }

// httpGetWith is httpGet for members with other certificates.
func httpGetWith(t *experiment.T, url string, config *tls.Config) []byte {
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: config}}
	defer client.CloseIdleConnections()
	response := must.Get(client.Do(must.Get(http.NewRequestWithContext(t, http.MethodGet, url, nil))))
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s", url, response.Status)
	}
	return must.Get(io.ReadAll(response.Body))
}
