package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/e2e/internal/network"
)

// usersHost is the name of the users' host. The names of workers' hosts begin with it.
const usersHost = "users"

// links is a fault of the links of one host.
type links struct {
	out, in network.Link            // of the frames that it sends, and of those that it receives
	with    func(other string) bool // selects the hosts at the other end; nil: all
}

var (
	cut  = network.Link{Cut: true}
	slow = network.Link{Delay: 50 * time.Millisecond, Jitter: 10 * time.Millisecond, Loss: 0.02}
	late = network.Link{Delay: 800 * time.Millisecond} // less than an election timeout

	isolate = links{out: cut, in: cut}.harm
)

func isUser(host string) bool   { return strings.HasPrefix(host, usersHost) }
func isServer(host string) bool { return !isUser(host) }

func (k links) rule(host string) network.Rule {
	return func(from, to *network.Host) network.Link {
		switch {
		case from.Name == host && (k.with == nil || k.with(to.Name)):
			return k.out
		case to.Name == host && (k.with == nil || k.with(from.Name)):
			return k.in
		}
		return network.Link{}
	}
}

func (k links) harm(s *server) func() { return s.testbed.Net.Impose(k.rule(s.Name)) }

// everywhere returns a fault of every link, with a random strength from 0 to 1.
func everywhere(name string, of func(strength float64) network.Link) Fault {
	return simple(name, func(l *Testbed) (string, func()) {
		link := of(l.random.Float64())
		return fmt.Sprintf("%+v", link), l.Net.Impose(func(_, _ *network.Host) network.Link { return link })
	})
}

// linkFaults returns the faults that also affect a single member.
func linkFaults() []Fault {
	milliseconds := func(ms float64) time.Duration { return time.Duration(ms) * time.Millisecond }
	return slices.Concat(
		on(eitherKind, "cut off from clients", links{out: cut, in: cut, with: isUser}.harm),
		on(eitherKind, "replies to clients lost", links{out: cut, with: isUser}.harm),
		[]Fault{
			simple("cut off from its sources", theObserver.suffers(links{out: cut, in: cut, with: isServer}.harm)),
			simple("cut off worker", aWorker.suffers(isolate)),
			simple("worker not heard", aWorker.suffers(links{out: cut}.harm)),
			simple("worker hears nothing", aWorker.suffers(links{in: cut}.harm)),
			simple("slow worker", aWorker.suffers(links{out: slow, in: slow}.harm)),
			everywhere("delay", func(s float64) network.Link { return network.Link{Delay: milliseconds(5 + 95*s)} }),
			everywhere("reorder", func(s float64) network.Link { return network.Link{Jitter: milliseconds(5 + 45*s)} }),
			everywhere("loss", func(s float64) network.Link { return network.Link{Loss: 0.01 + 0.29*s} }),
			everywhere("duplicates", func(s float64) network.Link { return network.Link{Duplicate: 0.1 + 0.4*s} }),
			everywhere("corrupt frames", func(s float64) network.Link { return network.Link{Corrupt: 0.01 + 0.09*s} }),
		})
}

// peerFaults returns the faults between members.
func peerFaults() []Fault {
	return slices.Concat(
		on(eitherKind, "isolate", isolate),
		on(eitherKind, "cut off from peers", links{out: cut, in: cut, with: isServer}.harm),
		on(eitherKind, "hears no peers", links{in: cut, with: isServer}.harm),
		on(eitherKind, "not heard by peers", links{out: cut, with: isServer}.harm),
		on(eitherKind, "slow link", links{out: slow, in: slow}.harm),
		on(eitherKind, "half-open", halfOpen),
		on(eitherKind, "flap", blinking(isolate, 20*time.Millisecond, 420*time.Millisecond)),
		[]Fault{
			simple("lagging follower", aFollower.suffers(links{in: late, with: isServer}.harm)),
			simple("bridge", bridge),
		})
}

// halfOpen restarts a member while it is cut off. The other members then keep connections whose
// other end has disappeared without notice.
func halfOpen(s *server) func() {
	connect, restart := isolate(s), s.kill()
	restart()
	return connect
}

// bridge separates the members into two halves that both reach one more member. With three members,
// it cuts one link.
func bridge(l *Testbed) (string, func()) {
	var names []string
	for _, s := range l.shuffled() {
		names = append(names, s.Name)
	}
	a, b := names[:len(names)/2], names[len(names)/2+1:]
	return fmt.Sprint(a, b), l.Net.Impose(apart(a, b))
}

// apart cuts the links between the hosts of two sides. Hosts on no side reach all.
func apart(a, b []string) network.Rule {
	crosses := func(from, to *network.Host) bool { return slices.Contains(a, from.Name) && slices.Contains(b, to.Name) }
	return func(from, to *network.Host) network.Link {
		return network.Link{Cut: crosses(from, to) || crosses(to, from)}
	}
}

// splits returns all partitions of the members into two sides. Users reach both sides, because a
// real cluster has users on both.
func splits(members int) (faults []Fault) {
	for set := 1; set < 1<<(members-1); set++ { // by symmetry, the last member is always on the other side
		sides := func(machines int) (sides [2][]string) {
			for i := range machines {
				n := 1 - set>>i&1
				sides[n] = append(sides[n], fmt.Sprintf("n%d", i+1))
			}
			return sides
		}
		faults = append(faults, Fault{Kind: "split", Name: "split " + strings.Join(sides(members)[0], " "), begin: func(l *Testbed) (string, func()) {
			both := sides(len(l.first)) // a fleet has a spare machine
			return fmt.Sprint(both), l.Net.Impose(apart(both[0], both[1]))
		}})
	}
	return faults
}
