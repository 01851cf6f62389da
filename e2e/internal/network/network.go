// Package network runs processes on separate hosts on one machine, and injects network faults between
// them: cuts in one direction or both, delay, loss, duplicates, reordering, and flipped bits.
//
// A host is a network namespace with one TAP device. This program is the switch between all hosts, so it
// needs no bridge or packet filters of the kernel. Namespaces and devices disappear when the program ends.
// The package needs root, /dev/net/tun and the program ip.
package network

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// Link describes the faults of frames from one host to another. The zero value has none.
type Link struct {
	Cut       bool          // nothing arrives
	Delay     time.Duration // of every frame
	Jitter    time.Duration // maximum of a random additional delay, by which frames overtake each other
	Loss      float64       // probability that a frame is lost
	Duplicate float64       // probability that it arrives twice
	Corrupt   float64       // probability that one bit after its addresses is flipped
}

// Rule returns the link from one host to another. The network calls it for each frame.
type Rule func(from, to *Host) Link

// Network is a switch with its hosts. It is safe for concurrent use.
type Network struct {
	tasks sync.WaitGroup // one reader for each host

	mu     sync.Mutex
	hosts  []*Host
	rules  map[*Rule]bool
	random *rand.Rand
	late   []lateFrame // the next one first; the windows of TCP limit their number
}

// New returns a network without hosts. The seed determines losses and delays.
func New(seed uint64) *Network {
	return &Network{rules: map[*Rule]bool{}, random: rand.New(rand.NewPCG(seed, 0))}
}

// Impose adds a rule until lift is called.
func (n *Network) Impose(rule Rule) (lift func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.rules[&rule] = true
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.rules, &rule)
	}
}

// linkLocked returns the link with the faults of all rules.
func (n *Network) linkLocked(from, to *Host) (all Link) {
	for rule := range n.rules {
		l := (*rule)(from, to)
		all.Cut = all.Cut || l.Cut
		all.Delay += l.Delay
		all.Jitter = max(all.Jitter, l.Jitter)
		all.Loss = max(all.Loss, l.Loss)
		all.Duplicate = max(all.Duplicate, l.Duplicate)
		all.Corrupt = max(all.Corrupt, l.Corrupt)
	}
	return all
}

// Close disconnects every host. Their processes continue.
func (n *Network) Close() {
	n.mu.Lock()
	n.late = nil
	for _, h := range n.hosts {
		h.close()
	}
	n.mu.Unlock()
	n.tasks.Wait()
}

// A frame begins with the addresses of its destination and its source.
const (
	macSize   = 6
	addresses = 2 * macSize
)

// forward delivers a frame that a host has sent. It does not keep the frame.
func (n *Network) forward(from *Host, frame []byte) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(frame) < addresses {
		return
	}
	everyone := frame[0]&1 == 1 // the bit of broadcast and multicast
	for _, to := range n.hosts {
		if to != from && (everyone || string(frame[:macSize]) == to.mac) {
			n.sendLocked(n.linkLocked(from, to), to, frame)
		}
	}
}

func (n *Network) sendLocked(l Link, to *Host, frame []byte) {
	if l.Cut || n.happensLocked(l.Loss) {
		return
	}
	copies := 1
	if n.happensLocked(l.Duplicate) {
		copies = 2
	}
	if n.happensLocked(l.Corrupt) && len(frame) > addresses {
		frame = slices.Clone(frame)
		frame[addresses+n.random.IntN(len(frame)-addresses)] ^= 1 << n.random.IntN(8)
	}
	for range copies {
		delay := l.Delay
		if l.Jitter > 0 {
			delay += time.Duration(n.random.Int64N(int64(l.Jitter)))
		}
		if delay == 0 {
			_, _ = to.cable.Write(frame) // if the host does not accept it, the frame is lost
			continue
		}
		due, at := time.Now().Add(delay), len(n.late)
		for at > 0 && n.late[at-1].due.After(due) {
			at--
		}
		n.late = slices.Insert(n.late, at, lateFrame{due, to, slices.Clone(frame)})
		time.AfterFunc(delay, n.deliverDue)
	}
}

func (n *Network) happensLocked(probability float64) bool {
	return probability > 0 && n.random.Float64() < probability
}

// lateFrame is a delayed frame.
type lateFrame struct {
	due   time.Time
	to    *Host
	frame []byte
}

// deliverDue delivers the delayed frames that are due.
func (n *Network) deliverDue() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for len(n.late) > 0 && !n.late[0].due.After(time.Now()) {
		_, _ = n.late[0].to.cable.Write(n.late[0].frame) // a frame may be lost
		n.late = n.late[1:]
	}
}
