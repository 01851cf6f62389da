package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/disks"
	"github.com/coordd/coordd/e2e/holders"
	"github.com/coordd/coordd/e2e/network"
	"github.com/coordd/coordd/e2e/trial"
)

// Lab is a cluster whose members have separate hosts, with one more host for the users.
type Lab struct {
	Options
	Net   *network.Network
	Users *network.Host

	random    *rand.Rand // owned by the run: makes all random choices
	chronicle io.Writer  // log of events for people
	cluster   *cluster.Cluster
	journal   *journal
	admins    map[string]*clientv3.Client // by the name of the member that each client talks to
	clients   []*clientv3.Client          // of the users
	watches   watches
	disks     map[string]*disks.Forgetful // of the initial members, if they can lose unsynced writes
	first     []*cluster.Member           // the initial members; in a fleet, all machines
	observer  *cluster.Member
	resource  *holders.Resource
	listener  net.Listener  // of the resource and the notes
	notes     notes         // of the workers
	workers   []lockProcess // owned by the run

	mu        sync.Mutex
	down      map[*cluster.Member]int  // number of faults that keep it down
	stopped   map[*cluster.Member]int  // number of faults that keep it stopped
	killed    map[<-chan struct{}]bool // processes that the lab has ended, by their Exited channel
	complaint []string                 // behavior of members that no fault explains, and errors
}

// newLab starts a new cluster, which ends with the trial.
func newLab(t *trial.T, o Options, chronicle io.Writer) *Lab {
	l := &Lab{
		Options: o, chronicle: chronicle, journal: &journal{begin: time.Now()},
		Net: network.New(o.Seed), random: rand.New(rand.NewPCG(o.Seed, 1)),
		down: map[*cluster.Member]int{}, stopped: map[*cluster.Member]int{},
		killed: map[<-chan struct{}]bool{}, admins: map[string]*clientv3.Client{}, disks: map[string]*disks.Forgetful{},
		resource: holders.NewResource(),
	}
	t.Cleanup(l.close)
	var err error
	l.Users, err = l.Net.AddHost(usersHost)
	t.Check(err)
	size, listed := l.Members, 0
	if l.Fleet {
		size, listed = l.Members+1, l.Members
	}
	l.cluster, err = cluster.Plan(cluster.Spec{
		Program: filepath.Join(l.Bin, "coordd"), Size: size, Join: listed, Dir: l.Dir, DataDir: l.dataDir,
		Host: func(name string) (cluster.Host, error) {
			h, err := l.Net.AddHost(name)
			if err != nil {
				return cluster.Host{}, err
			}
			return cluster.Host{Address: h.Address, Do: h.Do}, nil
		},
	})
	t.Check(err)
	l.first = slices.Clone(l.cluster.Members)
	l.launch(t, l.first...)
	var flags []string
	if l.Seed%2 == 0 { // every other seed gives the observer a disk
		flags = []string{"--data-dir", filepath.Join(l.Dir, "observer")}
	}
	l.observer, err = l.cluster.Observer(flags...)
	t.Check(err)
	l.launch(t, l.observer)
	t.Check(l.cluster.EnableUsers(t, grpc.WithContextDialer(l.connect)))
	for _, m := range l.servers() {
		l.admins[m.Name], err = l.dial(m)
		t.Check(err)
	}
	if l.Fleet {
		t.Check(l.keepVoters(t))
	}
	return l
}

// launch starts members and waits until all are ready.
func (l *Lab) launch(t *trial.T, members ...*cluster.Member) {
	ctx, cancel := context.WithTimeout(t, replacement) // a fleet gives its first votes
	defer cancel()
	for _, m := range members {
		t.Check(l.start(m))
	}
	for _, m := range members {
		t.Check(m.AwaitReady(ctx))
	}
}

// dataDir returns a member's data directory. It is on the member's own disk if disks have faults. Members that join
// later have none, because they leave soon.
func (l *Lab) dataDir(name string) (_ string, err error) {
	dir := filepath.Join(l.Dir, name)
	if !l.Disks || l.first != nil {
		return dir, nil
	}
	l.disks[name], err = disks.NewForgetful(filepath.Join(l.Bin, "forgetfs"), dir)
	return filepath.Join(dir, "data"), err
}

// servers returns the initial members and the observer.
func (l *Lab) servers() []*cluster.Member { return append(slices.Clone(l.first), l.observer) }

// socket returns the path at which workers reach the resource.
func (l *Lab) socket() string { return filepath.Join(l.Dir, "resource") }

// dial returns a client on the users' host that connects to these members.
func (l *Lab) dial(members ...*cluster.Member) (*clientv3.Client, error) {
	var endpoints []string
	for _, m := range members {
		endpoints = append(endpoints, m.ClientURL)
	}
	return newClient(endpoints, grpc.WithContextDialer(l.connect))
}

func newClient(endpoints []string, opts ...grpc.DialOption) (*clientv3.Client, error) {
	config := cluster.Config(endpoints...)
	config.DialKeepAliveTime, config.DialKeepAliveTimeout, config.DialOptions = 10*time.Second, 3*time.Second, opts
	return clientv3.New(config)
}

func (l *Lab) connect(ctx context.Context, address string) (net.Conn, error) {
	if u, err := url.Parse(address); err == nil && u.Host != "" {
		address = u.Host
	}
	return l.Users.Dial(ctx, address)
}

// close stops all processes. It runs after judge, so its complaints have no effect.
func (l *Lab) close() {
	for _, w := range l.workers {
		if w.Process != nil {
			w.Kill()
		}
	}
	if l.listener != nil {
		l.listener.Close()
	}
	if l.cluster != nil {
		l.cluster.Kill()
	}
	if l.observer != nil {
		l.observer.Kill()
	}
	for _, w := range l.watches {
		w.Stop()
	}
	for _, d := range l.disks {
		if d != nil {
			l.check(d.Close())
		}
	}
	l.Net.Close() // before the clients, which would wait for responses
	for _, c := range slices.AppendSeq(l.clients, maps.Values(l.admins)) {
		c.Close()
	}
}

// tell writes a line to the chronicle.
func (l *Lab) tell(format string, args ...any) {
	fmt.Fprintf(l.chronicle, "%8.3f %s\n", l.journal.now().Seconds(), fmt.Sprintf(format, args...))
}

// complain records behavior that must not occur.
func (l *Lab) complain(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.complaint = append(l.complaint, fmt.Sprintf("%.3f ", l.journal.now().Seconds())+fmt.Sprintf(format, args...))
}

// check complains about an error.
func (l *Lab) check(err error) {
	if err != nil {
		l.complain("%v", err)
	}
}

func (l *Lab) complaints() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.complaint)
}

// start starts a member, and complains if it ends without having been killed.
func (l *Lab) start(m *cluster.Member, flags ...string) error {
	if err := m.Start(flags...); err != nil {
		return err
	}
	exited := m.Exited()
	go func() {
		<-exited
		l.mu.Lock()
		killed := l.killed[exited]
		l.mu.Unlock()
		if !killed {
			l.complain("%s ended without a fault, with exit code %d: %s", m.Name, m.ExitCode(), lastLine(m.LogFile))
		}
	}()
	return nil
}

// expectEnd marks that a member's process may end.
func (l *Lab) expectEnd(m *cluster.Member) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.killed[m.Exited()] = true
}

// takeDown kills members, and bringUp starts them again. If two faults take the same member down,
// the one that ends last starts it.
func (l *Lab) takeDown(members ...*cluster.Member) {
	for _, m := range members {
		l.mu.Lock()
		l.down[m]++
		l.mu.Unlock()
		l.expectEnd(m)
		m.Kill()
	}
}

func (l *Lab) bringUp(members ...*cluster.Member) {
	for _, m := range members {
		l.mu.Lock()
		l.down[m]--
		up := l.down[m] == 0
		l.mu.Unlock()
		if up {
			l.check(l.start(m))
		}
	}
}

// freeze stops the processes of members with SIGSTOP, and thaw continues them.
func (l *Lab) freeze(members ...*cluster.Member) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, m := range members {
		l.stopped[m]++
		m.Signal(syscall.SIGSTOP)
	}
}

func (l *Lab) thaw(members ...*cluster.Member) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, m := range members {
		if l.stopped[m]--; l.stopped[m] == 0 {
			m.Signal(syscall.SIGCONT)
		}
	}
}

// leader returns the member that claims to lead in the newest term, or any member if none does.
func (l *Lab) leader(ctx context.Context) *cluster.Member {
	return cmp.Or(l.claimant(ctx), l.anyMember())
}

// claimant is like leader, but returns nil if none claims to lead.
func (l *Lab) claimant(ctx context.Context) (leader *cluster.Member) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	newest := uint64(0)
	var mu sync.Mutex
	var asking sync.WaitGroup
	for _, m := range l.first {
		asking.Go(func() {
			status, err := l.admins[m.Name].Status(ctx, m.ClientURL)
			mu.Lock()
			defer mu.Unlock()
			if err == nil && status.Leader == status.Header.MemberId && status.RaftTerm > newest {
				leader, newest = m, status.RaftTerm
			}
		})
	}
	asking.Wait()
	return leader
}

func (l *Lab) anyMember() *cluster.Member { return l.first[l.random.IntN(len(l.first))] }

// follower returns a member that is not the leader.
func (l *Lab) follower(ctx context.Context) *cluster.Member {
	leader := l.leader(ctx)
	for {
		if m := l.anyMember(); m != leader || len(l.first) == 1 {
			return m
		}
	}
}

// majority returns a random quorum of minimum size.
func (l *Lab) majority() []*cluster.Member {
	members := slices.Clone(l.first)
	l.random.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	return members[:len(members)/2+1]
}

// lastLine returns the last line of a log, for people.
func lastLine(file string) string {
	log, err := os.ReadFile(file)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(log)), "\n")
	return filepath.Base(file) + ": " + lines[len(lines)-1]
}
