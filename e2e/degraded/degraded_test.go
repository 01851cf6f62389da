//go:build long

// Package degraded tests the promise of docs/explanation/fault-tolerance.md: while any one member of three is degraded,
// programs that can reach a healthy one keep their leases and locks, and finish what they began. It needs root on Linux:
//
//	make build disks
//	go test -tags long ./e2e/degraded -ttl 5
package degraded

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/e2e/internal/disks"
	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/internal/network"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/recipes/connection"
)

var (
	ttlSeconds = flag.Int64("ttl", 10, "TTL of the leases in seconds")
	clusters   = flag.Int("clusters", 2, "clusters that run at a time")
)

func ttl() time.Duration { return time.Duration(*ttlSeconds) * time.Second }

// fault degrades one member. It lasts until the cluster ends.
type fault struct {
	name         string
	inflict      func(r *fixture, m *member)
	unresponsive bool // the member answers no client
	needsDisks   bool
}

// TCP soon stops in both directions if the packets of one are lost. A firewall that blocks the connections of one
// direction lets the messages of the other pass for ever.
var faults = []fault{
	{name: "killed", inflict: func(_ *fixture, m *member) { m.Kill() }, unresponsive: true},
	{name: "frozen", inflict: func(_ *fixture, m *member) { m.Signal(syscall.SIGSTOP) }, unresponsive: true},
	{name: "disk hangs", inflict: hangDisk, needsDisks: true},
	{name: "cut off", inflict: func(r *fixture, m *member) { r.outbound(m, r.cut); r.inbound(m, r.cut) }},
	{name: "cannot send packets", inflict: func(r *fixture, m *member) { r.outbound(m, r.cut) }},
	{name: "cannot receive packets", inflict: func(r *fixture, m *member) { r.inbound(m, r.cut) }},
	{name: "cannot send messages", inflict: func(r *fixture, m *member) { r.outbound(m, block) }},
	{name: "cannot receive messages", inflict: func(r *fixture, m *member) { r.inbound(m, block) }},
}

func hangDisk(_ *fixture, m *member) {
	experiment.Step("stall the disk", m.disk.Inject(disks.Fault{Op: "sync", Stall: true}))
}

// outbound harms the links from a member to the others. Clients still reach it, so they may wait there in vain.
func (r *fixture) outbound(m *member, harm func(sender, receiver *member)) {
	for _, other := range r.others(m) {
		harm(m, other)
	}
}

// inbound harms the links from the others to a member.
func (r *fixture) inbound(m *member, harm func(sender, receiver *member)) {
	for _, other := range r.others(m) {
		harm(other, m)
	}
}

// cut drops all packets from one member to another.
func (r *fixture) cut(sender, receiver *member) {
	r.network.Impose(func(from, to *network.Host) network.Link {
		return network.Link{Cut: from == sender.host && to == receiver.host}
	})
}

// block drops the packets from one member to the peer port of another, as a firewall does.
func block(sender, receiver *member) {
	port := must.Get(url.Parse(receiver.PeerURL)).Port()
	rule := exec.Command("ip", "rule", "add", "to", receiver.host.Address, "ipproto", "tcp", "dport", port, "blackhole")
	experiment.Step("block", sender.host.Do(func() error { return experiment.Exec(rule) }))
}

func TestOneMemberIsDegraded(t *testing.T) {
	need(t)
	var rows errgroup.Group // if too many run at a time, healthy members wait so long for the CPU that they lose their leader
	rows.SetLimit(*clusters)
	for _, role := range []string{"leader", "follower"} {
		for _, f := range faults {
			rows.Go(func() error {
				t.Run(role+"/"+f.name, func(t *testing.T) { testRow(t, role == "leader", f) })
				return nil
			})
		}
	}
	_ = rows.Wait() // t.Run reports failures
}

func testRow(t *testing.T, leads bool, f fault) {
	dir := t.TempDir()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute+3*ttl())
	defer cancel()
	if err := experiment.Run(ctx, func(t *experiment.T) { t.Check(play(t, startFixture(t, dir, f.needsDisks), leads, f)) }); err != nil {
		t.Error(err)
		logs, _ := filepath.Glob(filepath.Join(dir, "*.log"))
		for _, name := range logs {
			log, err := os.ReadFile(name)
			t.Logf("%s (%v):\n%s", filepath.Base(name), err, log[max(0, len(log)-3000):])
		}
	}
}

// phases is how many clients of each kind there are. They start one after the other within the time between two renewals,
// so that the fault comes just before the renewal of one.
const phases = 4

// check is a client that has begun its work.
type check struct {
	name       string
	at         *member // the only member that it knows; nil: it knows all
	atDegraded bool    // it counts if that member is the degraded one, not if it is healthy
	result     outcome
}

// play starts the clients, degrades a member, and returns what went wrong.
func play(t *experiment.T, r *fixture, leads bool, f fault) error {
	begun, lasted := make(chan struct{}), make(chan struct{})
	var checks []check
	for _, m := range r.members {
		client := r.connect(t, m)
		go keepWriting(t, client)
		checks = append(checks,
			check{"coord.v1 waiter", m, true, waitInMember(t, client, m.Name)},
			check{"coord.v1 holder that must leave", m, true, leaveMember(t, client, m.Name+"-holder")},
			check{"waiter for a turn", m, true, waitForTurn(t, client, m.Name)})
	}
	for phase := range phases {
		next := time.After(ttl() / 3 / phases)
		for _, m := range r.members {
			client := r.connect(t, m)
			checks = append(checks,
				check{"etcd's client", m, false, keepLease(t, client, lasted)},
				check{"coord.v1 holder", m, false, holdInMember(t, client, fmt.Sprint(m.Name, phase), lasted)})
		}
		for maker, create := range map[string]newClient{"clientv3": clientv3.New, "connection": connection.New} {
			who, name := "recipes with "+maker+".New", fmt.Sprint(maker, phase)
			checks = append(checks,
				check{who + ", ending as the fault begins", nil, false, useRecipes(t, r, create, "early-"+name, begun)},
				check{who + ", ending later", nil, false, useRecipes(t, r, create, "late-"+name, lasted)})
		}
		receive(t, next)
	}
	degraded := r.inRole(t, leads)
	f.inflict(r, degraded)
	since := time.Now()
	close(begun)
	t.Sleep(2 * ttl()) // a new leader may extend a lease by its TTL
	close(lasted)

	finishing, cancel := context.WithTimeout(t, 30*time.Second) // longer than any timeout of a member
	defer cancel()
	var failures []error
	for _, c := range checks {
		if c.atDegraded != (c.at == degraded) || c.atDegraded && f.unresponsive {
			continue
		}
		if c.at != nil {
			c.name += " at " + c.at.Name
		}
		if err := c.result.await(finishing); err != nil {
			failures = append(failures, fmt.Errorf("%s, with %s degraded since %s: %w", c.name, degraded.Name, since.Format("15:04:05.000"), err))
		}
	}
	return errors.Join(failures...)
}
