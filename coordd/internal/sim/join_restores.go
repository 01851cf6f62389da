package sim

import (
	"slices"
	"time"

	"github.com/coordd/coordd/coordd/datatool"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/kvcore"
)

// backup returns the store of a voter from before this or an earlier incident.
func (w *joinWorld) backup() []byte {
	return must.Get(oneOf(w.random, w.clones...).dir.read(joinLayout.Store()))
}

// restoreBesideCluster restores a listed machine, and waits until it has seen the cluster. Sometimes another voter is off, so
// that the cluster may lack a leader.
func (w *joinWorld) restoreBesideCluster() *host {
	w.calm() // a machine that is cut off from its first start cannot know better
	w.expect(time.Minute, "DNS stays behind", func() bool {
		return len(where(w.hosts[:listed], func(h *host) bool { return h.published != h.ip })) == 0
	})
	h := oneOf(w.random, where(w.hosts, (*host).isListed)...)
	w.erase(h)
	off := shuffled(w, w.voting())[:w.random.IntN(2)]
	w.switchOff(off...)
	h.restore(w.backup())
	w.boot(h)
	w.awaitSighting(h)
	w.boot(off...)
	return h
}

// restoreByMistake lets the cluster fall silent for a restored machine, and sometimes for a copy of it too. At last an operator
// erases them.
func (w *joinWorld) restoreByMistake() {
	h := w.restoreBesideCluster()
	wrong := []*host{h}
	if spare := w.observing(); len(spare) > 0 && w.random.IntN(2) == 0 {
		w.switchOff(spare[0])
		spare[0].install(h.dir.copy())
		w.boot(spare[0])
		wrong = append(wrong, spare[0])
	}
	w.noise = w.spawn(w.disturb)
	off := where(w.hosts, func(o *host) bool { return !slices.Contains(wrong, o) && w.random.IntN(4) > 0 })
	w.blackOut(off...)
	if w.random.IntN(2) == 0 {
		h.reboot()
	}
	w.pass(20 * time.Second)
	w.erase(wrong...)
	w.boot(slices.Concat(off, wrong)...)
}

// restoreTooEarly has an operator who means the restore, and decides so: the other machines return empty, or stay off until the
// restored one was forced.
func (w *joinWorld) restoreTooEarly() {
	h := w.restoreBesideCluster()
	others := where(w.hosts, func(o *host) bool { return o != h })
	w.erase(others...)
	w.pass(15 * time.Second)
	w.main, w.last, w.clones = clusterIdentity{}, write{}, nil
	if w.random.IntN(2) == 0 {
		h.reboot()
		w.boot(others...)
		return
	}
	w.switchOff(h)
	h.force = true
	w.boot(h)
	w.expect(wholeTime, "the forced machine does not serve", func() bool { return w.leader() != nil })
	h.force = false
	w.boot(others...)
}

// restore erases the voters, and restores a backup on a listed machine. The observers keep running.
func (w *joinWorld) restore() {
	backup := w.backup()
	h := oneOf(w.random, where(w.hosts, (*host).isListed)...)
	erased := where(w.hosts, func(o *host) bool { return o == h || o.daemon == nil || !o.daemon.data.Observes() })
	w.erase(erased...)
	w.main, w.last, w.clones = clusterIdentity{}, write{}, nil
	h.restore(backup)
	w.boot(erased...)
}

// restore does what package restore does with real files.
func (h *host) restore(backup []byte) {
	url := urlOf(h.ip.String())
	cluster := must.Get(member.Bootstrap(member.Config{Name: h.name(), InitialAdvertisePeerURLs: []string{url}, InitialCluster: h.name() + "=" + url}))
	must.Succeed(h.dir.MkdirAll(joinLayout.Snap()))
	must.Succeed(h.dir.write(joinLayout.Store(), backup))
	at := datadir.Beginning
	origin := kvcore.Origin{Index: at.Index, Term: at.Term, ConfState: member.ConfState(cluster.Members), Members: cluster.Members}
	origin.BumpRevision = datatool.DefaultBumpRevision
	must.Succeed(kvcore.Rebase(must.Get(h.dir.openStore(joinLayout.Store())), origin))
	must.Succeed(datadir.CreateLog(h.dir, joinLayout.Log(), datadir.Identity{Cluster: cluster.ID, Member: cluster.Self}, at, joinLog))
}
