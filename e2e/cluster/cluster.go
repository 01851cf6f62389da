// Package cluster runs real server processes on loopback: coordd, or etcd, which has the same
// flags. Tests, benchmarks and the demo use it.
package cluster

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/local"
	"github.com/coordd/coordd/cmd/local/ports"
)

// Spec describes the cluster to run.
type Spec struct {
	Program string   // the server's executable
	Size    int      // members; at least 1
	Dir     string   // for data and logs; must exist
	Flags   []string // additional flags for every member
	Join    int      // the members get --join with so many of them, and the cluster chooses its voters; 0: --initial-cluster

	// Members verify the certificates of clients and of each other, and clients need a user, unless a spec asks for
	// less. [Config] returns what clients need.
	Plain   bool // neither TLS nor users, as members without flags
	NoUsers bool // the test creates its own ones
	// Schemes of the URLs if Flags name other certificates or none. Another ClientScheme implies NoUsers.
	ClientScheme, PeerScheme string

	// PeerFront returns the URL at which other members reach the one that listens at a URL, for
	// example through a proxy. nil: the URL itself.
	PeerFront func(listen string) string

	// Host returns where a member runs. nil: on loopback, at free ports.
	Host func(name string) (Host, error)
}

// Host is where a member runs.
type Host struct {
	Address string                   // IPv4 address of only this member; empty: loopback, at free ports
	Do      func(func() error) error // calls a function; the processes that it starts run on this host
}

// The ports of a member with its own address.
const clientPort, peerPort = 2379, 2380

// Cluster is a set of members that know each other. Methods of different members may be called
// concurrently.
type Cluster struct {
	Members []*Member

	spec   Spec
	placed int // number of members that ever got a name
}

// Start starts a new cluster and waits until every member is ready.
func Start(ctx context.Context, spec Spec) (*Cluster, error) {
	if _, err := os.Stat(spec.Program); err != nil {
		return nil, fmt.Errorf("cluster: %w; build it first with 'make build peers'", err)
	}
	c, err := Plan(spec)
	if err != nil {
		return nil, err
	}
	for _, m := range c.Members {
		if err := m.Start(); err != nil {
			c.Kill()
			return nil, err
		}
	}
	for _, m := range c.Members {
		if err := m.AwaitReady(ctx); err != nil {
			c.Kill()
			return nil, err
		}
	}
	if err := c.EnableUsers(ctx); err != nil {
		c.Kill()
		return nil, err
	}
	return c, nil
}

// Plan assigns each member its name, addresses, directory and flags, but starts none.
func Plan(spec Spec) (*Cluster, error) {
	if !spec.Plain {
		spec.Flags = append([]string{"--bcrypt-cost", "4"}, spec.Flags...) // the minimum, because clients log in often
	}
	if spec.Plain || os.Getenv(Plainly) != "" {
		spec.ClientScheme, spec.PeerScheme = cmp.Or(spec.ClientScheme, "http"), cmp.Or(spec.PeerScheme, "http")
	}
	spec.NoUsers = spec.NoUsers || spec.ClientScheme != ""
	c := &Cluster{spec: spec}
	for range spec.Size {
		m, err := c.newMember()
		if err != nil {
			return nil, err
		}
		c.Members = append(c.Members, m)
	}
	for _, m := range c.Members {
		m.Flags = c.flags(m, "new")
	}
	return c, nil
}

// Prepare adds a member that will join the existing ones, but does not start it. Before the start,
// add it to the running cluster with its PeerURL.
func (c *Cluster) Prepare() (*Member, error) {
	m, err := c.newMember()
	if err != nil {
		return nil, err
	}
	c.Members = append(c.Members, m)
	m.Flags = c.flags(m, "existing")
	return m, nil
}

// Joiner returns a machine that joins all members with --join, but does not start it. It is not among Members.
func (c *Cluster) Joiner() (*Member, error) {
	m, err := c.newMember()
	if err != nil {
		return nil, err
	}
	m.Flags = slices.Concat(m.JoinFlags(c.servers()), c.spec.certFlags(m.files), c.spec.Flags)
	return m, nil
}

// Observer returns an observer of all members with additional flags, but does not start it. It is not among Members.
// Its copy is in memory, unless the flags include --data-dir.
func (c *Cluster) Observer(flags ...string) (*Member, error) {
	o, err := c.newMember()
	if err != nil {
		return nil, err
	}
	var sources []string
	for _, m := range c.Members {
		sources = append(sources, m.PeerURL)
	}
	o.Flags = slices.Concat([]string{
		"--name", o.Name, "--observe", strings.Join(sources, ","),
		"--listen-client-urls", o.ClientURL, "--advertise-client-urls", o.ClientURL, "--listen-peer-urls", o.PeerListen,
	}, c.spec.certFlags(o.files), c.spec.Flags, flags)
	return o, nil
}

// Forget removes a member from the list after its removal from the cluster. Members that are
// prepared later do not know it.
func (c *Cluster) Forget(m *Member) {
	c.Members = slices.DeleteFunc(c.Members, func(other *Member) bool { return other == m })
}

// newMember returns a member with a new name, on loopback at two free ports or where the spec says.
func (c *Cluster) newMember() (*Member, error) {
	c.placed++
	name := fmt.Sprintf("n%d", c.placed)
	var host Host
	at := []int{clientPort, peerPort}
	var err error
	if c.spec.Host != nil {
		if host, err = c.spec.Host(name); err != nil {
			return nil, err
		}
	}
	if host.Address == "" {
		host.Address = "127.0.0.1"
		if at, err = ports.Take(2); err != nil {
			return nil, err
		}
	}
	files, err := c.spec.certify(name, host.Address)
	if err != nil {
		return nil, err
	}
	peerListen := fmt.Sprintf("%s://%s:%d", cmp.Or(c.spec.PeerScheme, "https"), host.Address, at[1])
	peerURL := peerListen
	if c.spec.PeerFront != nil {
		peerURL = c.spec.PeerFront(peerListen)
	}
	return &Member{files: files, Server: local.Server{
		Name:       name,
		ClientURL:  fmt.Sprintf("%s://%s:%d", cmp.Or(c.spec.ClientScheme, "https"), host.Address, at[0]),
		PeerListen: peerListen,
		PeerURL:    peerURL,
		DataDir:    filepath.Join(c.spec.Dir, name),
		LogFile:    filepath.Join(c.spec.Dir, name+".log"),
		Program:    c.spec.Program,
		Launch:     host.Do,
	}}, nil
}

func (c *Cluster) flags(m *Member, state string) []string {
	flags := m.MemberFlags(c.servers(), "e2e", state)
	if c.spec.Join > 0 {
		flags = m.JoinFlags(c.servers()[:c.spec.Join])
	}
	return slices.Concat(flags, c.spec.certFlags(m.files), c.spec.Flags)
}

func (c *Cluster) servers() []*local.Server {
	servers := make([]*local.Server, len(c.Members))
	for i, m := range c.Members {
		servers[i] = &m.Server
	}
	return servers
}

// Endpoints returns the members' client URLs.
func (c *Cluster) Endpoints() []string {
	urls := make([]string, len(c.Members))
	for i, m := range c.Members {
		urls[i] = m.ClientURL
	}
	return urls
}

// Kill ends every member with SIGKILL.
func (c *Cluster) Kill() {
	for _, m := range c.Members {
		m.Kill()
	}
}

// Leader waits until all members that answer agree on a leader, and returns it.
func (c *Cluster) Leader(ctx context.Context, client *clientv3.Client) (*Member, error) {
	for {
		var leader *Member
		leaders := map[uint64]bool{}
		for _, m := range c.Members {
			asking, cancel := context.WithTimeout(ctx, time.Second)
			s, err := client.Status(asking, m.ClientURL)
			cancel()
			if err != nil {
				continue
			}
			if leaders[s.Leader] = true; s.Leader == s.Header.MemberId {
				leader = m
			}
		}
		if leader != nil && len(leaders) == 1 {
			return leader, nil
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("cluster: no leader: %w", context.Cause(ctx))
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// proxyReadyLine appears in the log of etcd's gRPC proxy when it is ready.
const proxyReadyLine = "started gRPC proxy"

// Proxy returns a gRPC proxy of the current members with additional flags, but does not start it. It is not among
// Members.
func (c *Cluster) Proxy(flags ...string) (*Member, error) {
	p, err := c.newMember()
	if err != nil {
		return nil, err
	}
	_, address, _ := strings.Cut(p.ClientURL, "://")
	p.Flags = slices.Concat([]string{
		"grpc-proxy", "start", "--endpoints", strings.Join(c.Endpoints(), ","), "--listen-addr", address, "--advertise-client-url", p.ClientURL,
	}, c.spec.proxyFlags(p.files), flags)
	return p, nil
}
