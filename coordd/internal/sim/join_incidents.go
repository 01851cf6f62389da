package sim

import (
	"net/netip"
	"slices"
	"strings"
	"time"
)

// incident is something that happens to a whole fleet. When it ends, all machines are on, and the rules say that they recover
// without an operator.
type incident struct {
	name string
	play func(*joinWorld)
}

// No incident makes a copy that cannot be detected: one that starts at the recorded address, or beside voters that all wait,
// while its original is off.
var incidents = []incident{
	{"some machines move", (*joinWorld).moveSome},
	{"all machines move", (*joinWorld).moveAll},
	{"all machines move, and a voter comes late", (*joinWorld).moveAllButLate},
	{"machines move again before they have recovered", (*joinWorld).moveTwice},
	{"a copy starts", (*joinWorld).startClone},
	{"all machines move, and a copy starts at the old address", (*joinWorld).moveAndStartClone},
	{"all machines move, and a copy starts beside its original", (*joinWorld).moveBesideClone},
	{"a machine is erased", (*joinWorld).eraseOne},
	{"the listed machines return empty", (*joinWorld).eraseListed},
	{"a machine runs alone first", (*joinWorld).runAlone},
	{"a copy sees its original, which then fails", (*joinWorld).outlastOriginal},
	{"restore", (*joinWorld).restore},
	{"a machine is restored by mistake", (*joinWorld).restoreByMistake},
	{"a machine is restored before the old members stop", (*joinWorld).restoreTooEarly},
}

// happen plays an incident. Half of them come with short power losses and partitions, which go on for a while after it.
func (w *joinWorld) happen(i incident) {
	w.note(i.name)
	w.faults = append(w.faults, i.name)
	w.counts[i.name]++
	if w.noise = w.spawn(w.disturb); w.random.IntN(2) == 0 {
		w.noise.kill()
	}
	i.play(w)
	w.pass(between(w.random, 0, 15*time.Second))
	w.calm()
}

// calm ends the power losses and partitions of disturb.
func (w *joinWorld) calm() {
	w.noise.kill()
	for _, h := range w.hosts {
		h.side, h.dir.fuse = h.side&^disturbed, 0
	}
}

// The bits of host.side.
const (
	disturbed = 1 << iota
	isolated
)

func (w *joinWorld) disturb(p *process) {
	for {
		p.sleep(between(w.random, 3*time.Second, 8*time.Second))
		some := shuffled(w, w.hosts)[:1+w.random.IntN(len(w.hosts))]
		switch w.random.IntN(3) {
		case 0:
			for _, h := range some {
				h.reboot()
			}
		case 1:
			for _, h := range some {
				h.dir.fuse = 1 + w.random.IntN(8)
			}
		default:
			for _, h := range some {
				w.note("partition", h.number)
				h.side |= disturbed
			}
			p.sleep(between(w.random, 0, 6*time.Second))
			w.note("partition ends")
			for _, h := range some {
				h.side &^= disturbed
			}
		}
	}
}

func (w *joinWorld) voting() []*host {
	return where(w.hosts, func(h *host) bool { return h.daemon != nil && h.daemon.votes() })
}

// observing returns the running observers in random order.
func (w *joinWorld) observing() []*host {
	return shuffled(w, where(w.hosts, func(h *host) bool { return h.daemon != nil && h.daemon.data.Observes() }))
}

// blackOut cuts the power of machines right after the cluster has acknowledged a write, which no store has yet.
func (w *joinWorld) blackOut(hosts ...*host) {
	for since, end := w.now, w.now+5*time.Second; w.acknowledgedAt < since && w.now < end; {
		w.pass(5 * time.Millisecond)
	}
	w.switchOff(hosts...)
}

// readdress gives machines that are off each other's addresses, or new ones. A listed address stays in use.
func (w *joinWorld) readdress(hosts []*host) {
	var ips []netip.Addr
	fresh := w.random.IntN(3)
	for _, h := range hosts {
		if w.random.IntN(2) < fresh && (w.naming != byAddress || !h.isListed()) {
			h.ip = w.freshIP()
		}
		ips = append(ips, h.ip)
	}
	for i, h := range shuffled(w, hosts) {
		h.ip = ips[i]
		w.note("address "+h.ip.String(), h.number)
	}
	w.publishNames()
}

func (w *joinWorld) moveSome() {
	some := shuffled(w, w.hosts)[:1+w.random.IntN(len(w.hosts))]
	w.blackOut(some...)
	w.readdress(some)
	w.boot(some...)
}

func (w *joinWorld) moveAll() {
	w.blackOut(w.hosts...)
	w.readdress(w.hosts)
	w.boot(w.hosts...)
}

func (w *joinWorld) moveAllButLate() {
	late := oneOf(w.random, w.voting()...)
	w.moveAll()
	w.switchOff(late)
	w.pass(between(w.random, 10*time.Second, time.Minute))
	w.boot(late)
}

func (w *joinWorld) moveTwice() {
	for range 2 {
		some := shuffled(w, w.hosts)[w.random.IntN(2)*w.random.IntN(len(w.hosts)):]
		w.switchOff(some...)
		w.readdress(some)
		w.boot(some...)
		w.pass(between(w.random, 0, 12*time.Second))
	}
}

// clone is the copy of a voter's directory.
type clone struct {
	dir      *directory
	original *host
	ip       netip.Addr // of the original at that time
}

func (w *joinWorld) cloneVoter() {
	h := oneOf(w.random, w.voting()...)
	w.clones = append(w.clones, clone{h.dir.copy(), h, h.ip})
}

// startClone gives the machine of an observer a fresh or an old copy. The original runs, or is off for a while.
func (w *joinWorld) startClone() {
	c, h := oneOf(w.random, w.clones...), w.observing()[0]
	w.switchOff(h)
	h.install(c.dir.copy())
	w.boot(h)
	if c.original != h && w.random.IntN(2) == 0 {
		w.blackOut(c.original)
		w.pass(between(w.random, time.Second, 30*time.Second))
		w.boot(c.original)
	}
}

// moveAndStartClone starts a copy at the address in its store, after the cluster has recorded the original at another one.
func (w *joinWorld) moveAndStartClone() {
	c := w.clones[len(w.clones)-1]
	w.moveAll()
	if !w.within(wholeTime, w.isWhole) {
		return
	}
	h := w.observing()[0]
	if at := slices.IndexFunc(w.hosts, func(h *host) bool { return h.ip == c.ip }); at >= 0 {
		h = w.hosts[at]
	}
	if !h.daemon.data.Observes() || h.ip != c.ip && h.isListed() {
		return
	}
	w.switchOff(h)
	h.ip = c.ip
	h.install(c.dir.copy())
	w.publishNames()
	w.boot(h)
}

// moveBesideClone starts a copy at a new address while the voters look for each other. If both directories wait, an operator
// erases the copy.
func (w *joinWorld) moveBesideClone() {
	c, h := w.clones[len(w.clones)-1], w.observing()[0]
	if h.isListed() {
		return
	}
	w.noise.kill() // an original that is cut off is like one that is off
	w.blackOut(w.hosts...)
	others := where(w.hosts, func(o *host) bool { return o != h })
	w.readdress(others)
	h.ip = w.freshIP()
	h.install(c.dir.copy())
	w.boot(where(others, func(o *host) bool { return o == c.original || o.isListed() })...)
	w.pass(time.Minute)
	w.boot(where(w.hosts, func(o *host) bool { return !o.on })...)
	if w.pass(time.Minute); h.daemon != nil && h.daemon.data.Waits {
		w.counts["copies that an operator erased"]++
		w.erase(h)
		w.boot(h)
	}
}

// outlastOriginal shows a copy its original, which has no leader. Then the original is off, and the other voters have new
// addresses. So the copy finds each voter exactly once.
func (w *joinWorld) outlastOriginal() {
	c, h := w.clones[len(w.clones)-1], w.observing()[0]
	if h.isListed() {
		return
	}
	w.calm()
	w.blackOut(w.hosts...)
	h.ip = w.freshIP()
	h.install(c.dir.copy())
	w.boot(c.original, h)
	w.awaitSighting(h)
	w.switchOff(c.original)
	h.reboot()
	others := where(w.hosts, func(o *host) bool { return o != h && o != c.original })
	w.readdress(others)
	w.boot(others...)
	w.pass(25 * time.Second)
	w.erase(h)
	w.boot(c.original, h)
}

// awaitSighting waits until a machine tells its operator what it has seen. From then on, the checks excuse nothing that it does.
func (w *joinWorld) awaitSighting(h *host) {
	w.expect(wholeTime, "a machine does not say what it has seen", func() bool {
		return h.daemon != nil && strings.Contains(h.daemon.reason, "this machine saw")
	})
	w.counts["sightings"]++
}

func (w *joinWorld) erase(hosts ...*host) {
	w.switchOff(hosts...)
	for _, h := range hosts {
		w.note("erased", h.number)
		h.install(newDirectory())
	}
}

func (w *joinWorld) eraseOne() {
	h := oneOf(w.random, w.hosts...)
	w.erase(h)
	w.boot(h)
}

// eraseListed erases one listed machine after the other, and starts them together when the votes are elsewhere. If they are cut
// off, they must bootstrap a second cluster, and the first one must report it afterwards.
func (w *joinWorld) eraseListed() {
	if len(w.hosts) < w.voters+listed {
		return
	}
	all := where(w.hosts, (*host).isListed)
	for _, h := range all {
		w.erase(h)
		w.expect(wholeTime, "the fleet does not replace a lost machine", w.isWhole)
	}
	w.boot(all...)
	if w.random.IntN(2) == 0 {
		return
	}
	w.mayFork, w.forked = true, false
	for _, h := range all {
		h.side |= isolated
	}
	w.expect(wholeTime, "the listed machines found no cluster", func() bool { return w.forked })
	for _, h := range all {
		h.side &^= isolated
	}
	w.expect(time.Minute, "two clusters serve, and nobody reports it", func() bool {
		leader := w.leader()
		return leader != nil && len(leader.presence.OtherClusters()) > 0
	})
	w.counts["second clusters that were reported"]++
	w.erase(all...)
	w.mayFork = false
	w.boot(all...)
}

// runAlone lets an erased machine serve under a list of its own. Under the list of the others, it must wait and keep its data.
func (w *joinWorld) runAlone() {
	h := w.observing()[0]
	w.erase(h)
	h.join, w.forked = []string{urlOf(h.ip.String())}, false
	h.side |= isolated // it would join members that call it
	w.boot(h)
	w.expect(wholeTime, "a machine does not serve alone", func() bool { return w.forked })
	w.switchOff(h)
	h.join, h.side = nil, h.side&^isolated
	w.boot(h)
	w.pass(30 * time.Second)
	w.require(h.dir.has(joinLayout.Member(), "<write "), "machine %d has given up the data of its own cluster", h.number)
	w.erase(h)
	w.boot(h)
}
