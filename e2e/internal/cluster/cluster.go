// Package cluster runs real server processes on loopback: coordd, or etcd, which has the same
// flags. Tests, benchmarks and the demo use it.
//
// Members and clients verify each other's certificates, and every call needs a user. Config returns the configuration of a
// client, and Environ the variables of the commands. A test that needs less says so in its Spec: NoUsers, or Plain for
// neither. The demo and most benchmarks are plain.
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

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/recipes/retry"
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
	Plain   bool // neither TLS nor users, as members without flags; the variable E2E_PLAIN sets it for all
	NoUsers bool // the test creates its own ones
	// Schemes of the URLs if Flags name other certificates or none. Another ClientScheme implies NoUsers.
	ClientScheme, PeerScheme string
	// SecretFile protects the members with a secret in place of certificates, and implies NoUsers. secret.RootConfig returns
	// what clients need.
	SecretFile string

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

// Member is one server process of a cluster.
type Member = local.Server

// Cluster is a set of members that know each other. Methods of different members may be called
// concurrently.
type Cluster struct {
	Members []*Member

	spec  Spec
	named int // number of members that ever got a name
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
	if err := c.start(ctx); err != nil {
		c.Kill()
		return nil, err
	}
	return c, nil
}

func (c *Cluster) start(ctx context.Context) error {
	for _, m := range c.Members {
		if err := m.Start(); err != nil {
			return err
		}
	}
	for _, m := range c.Members {
		if err := m.AwaitReady(ctx); err != nil {
			return err
		}
	}
	return c.EnableUsers(ctx)
}

// Plan assigns each member its name, addresses, directory and flags, but starts none.
func Plan(spec Spec) (*Cluster, error) {
	if !spec.Plain {
		spec.Flags = append([]string{"--bcrypt-cost", "4"}, spec.Flags...) // the minimum, because clients log in often
	}
	if spec.SecretFile != "" {
		spec.Flags = append([]string{"--secret-file", spec.SecretFile}, spec.Flags...)
		spec.ClientScheme, spec.PeerScheme = "https", "https"
	}
	if spec.Plain || os.Getenv("E2E_PLAIN") != "" {
		spec.ClientScheme, spec.PeerScheme = cmp.Or(spec.ClientScheme, "http"), cmp.Or(spec.PeerScheme, "http")
	}
	isOpen := spec.Host != nil && spec.PeerScheme == "http"
	if isOpen && filepath.Base(spec.Program) == "coordd" { // etcd lacks the flag
		spec.Flags = append([]string{"--allow-open"}, spec.Flags...)
	}
	spec.NoUsers = spec.NoUsers || spec.ClientScheme != ""
	c := &Cluster{spec: spec}
	for range spec.Size {
		if _, err := c.Prepare(); err != nil {
			return nil, err
		}
	}
	for _, m := range c.Members { // now all of them are known
		m.Flags = c.memberFlags(m, "new")
	}
	return c, nil
}

// Prepare adds a member that will join the existing ones, but does not start it. Before the start,
// add it to the running cluster with its PeerURL.
func (c *Cluster) Prepare() (*Member, error) {
	return c.newMember(func(m *Member) []string {
		c.Members = append(c.Members, m)
		return c.memberFlags(m, "existing")
	})
}

// Joiner returns a machine that joins all members with --join, but does not start it. It is not among Members.
func (c *Cluster) Joiner() (*Member, error) {
	return c.newMember(func(m *Member) []string { return append(m.JoinFlags(c.Members), c.spec.flags(m)...) })
}

// Observer returns an observer of all members with additional flags, but does not start it. It is not among Members.
// Its copy is in memory, unless the flags include --data-dir.
func (c *Cluster) Observer(flags ...string) (*Member, error) {
	return c.newMember(func(o *Member) []string { return slices.Concat(o.ObserverFlags(c.Members), c.spec.flags(o), flags) })
}

// Proxy returns a gRPC proxy of the current members with additional flags, but does not start it. It is not among
// Members.
func (c *Cluster) Proxy(flags ...string) (*Member, error) {
	return c.newMember(func(p *Member) []string {
		_, address, _ := strings.Cut(p.ClientURL, "://")
		return slices.Concat([]string{
			"grpc-proxy", "start", "--endpoints", strings.Join(c.Endpoints(), ","),
			"--listen-addr", address, "--advertise-client-url", p.ClientURL,
		}, c.spec.proxyFlags(p), flags)
	})
}

// Forget removes a member from the list after its removal from the cluster. Members that are
// prepared later do not know it.
func (c *Cluster) Forget(m *Member) {
	c.Members = slices.DeleteFunc(c.Members, func(other *Member) bool { return other == m })
}

// newMember returns a member with a new name and these flags, on loopback at two free ports or where the spec says.
func (c *Cluster) newMember(flags func(*Member) []string) (m *Member, err error) {
	c.named++
	name := fmt.Sprintf("n%d", c.named)
	var host Host
	if c.spec.Host != nil {
		if host, err = c.spec.Host(name); err != nil {
			return nil, err
		}
	}
	at := []int{clientPort, peerPort}
	if host.Address == "" {
		host.Address = "127.0.0.1"
		if at, err = local.TakePorts(2); err != nil {
			return nil, err
		}
	}
	m = &Member{
		Name:       name,
		ClientURL:  fmt.Sprintf("%s://%s:%d", cmp.Or(c.spec.ClientScheme, "https"), host.Address, at[0]),
		PeerListen: fmt.Sprintf("%s://%s:%d", cmp.Or(c.spec.PeerScheme, "https"), host.Address, at[1]),
		DataDir:    filepath.Join(c.spec.Dir, name),
		LogFile:    filepath.Join(c.spec.Dir, name+".log"),
		Program:    c.spec.Program,
		Launch:     host.Do,
	}
	m.PeerURL = m.PeerListen
	if c.spec.PeerFront != nil {
		m.PeerURL = c.spec.PeerFront(m.PeerListen)
	}
	m.Flags = flags(m)
	return m, c.spec.certify(name, host.Address)
}

func (c *Cluster) memberFlags(m *Member, state string) []string {
	if c.spec.Join > 0 {
		return append(m.JoinFlags(c.Members[:min(c.spec.Join, len(c.Members))]), c.spec.flags(m)...)
	}
	return append(m.MemberFlags(c.Members, "e2e", state), c.spec.flags(m)...)
}

// Endpoints returns the members' client URLs.
func (c *Cluster) Endpoints() []string { return local.Endpoints(c.Members) }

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
			leaders[s.Leader] = true
			if s.Leader == s.Header.MemberId {
				leader = m
			}
		}
		if leader != nil && len(leaders) == 1 {
			return leader, nil
		}
		if !retry.Sleep(ctx, 50*time.Millisecond) {
			return nil, fmt.Errorf("cluster: no leader: %w", context.Cause(ctx))
		}
	}
}
