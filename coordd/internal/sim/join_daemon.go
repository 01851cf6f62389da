package sim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/bootstrap"
	"github.com/coordd/coordd/coordd/internal/cluster/maintenance"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/cluster/replica"
	"github.com/coordd/coordd/coordd/internal/storage"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/proto/coordpb"
)

// The times of coordd without flags, but with half as many heartbeats.
const (
	heartbeat       = 200 * time.Millisecond
	electionTimeout = time.Second
	requestTimeout  = 7 * time.Second
	announceTime    = replica.AnnounceEvery * electionTimeout
)

var joinLog = wal.Options{SegmentSize: 16 << 10}

// daemon is a process of coordd. It stands for coordd.Server: it searches its cluster, waits, observes or is a member.
type daemon struct {
	*host
	ctx     context.Context
	home    *directory // from which it has started
	data    *storage.Storage
	search  *bootstrap.Search // while it has no data
	reason  string            // why it waits
	failure error
	ended   bool
	tasks   []*process
	waiting []waiter

	// An observer or a member has these.
	presence *replica.Presence
	server   *peer.Server
	source   *daemon // the member from which an observer gets its entries

	// A member has these.
	node    *daemonNode
	peers   map[uint64]*connection // by member
	keeper  *maintenance.Voters
	ready   bool // it serves clients
	working bool // a step of the node is scheduled
}

func (d *daemon) String() string {
	switch {
	case d == nil:
		return "off"
	case d.search != nil:
		return "no data: " + d.search.Reason()
	case d.data.Waits:
		return fmt.Sprintf("member %x waits: %s", d.data.MemberID, d.reason)
	}
	role := "observer"
	if d.node != nil {
		role = fmt.Sprintf("member (%s)", d.keeper.Plan().GetReason())
	}
	text := fmt.Sprintf("%s %x of %x, has a leader: %t, knows", role, d.data.MemberID, d.lineage(), d.HasLeader())
	for _, m := range d.data.Store.Members() {
		text += fmt.Sprintf(" %x=%v", m.Id, m.PeerUrls)
		if m.IsLearner {
			text += "(learner)"
		}
	}
	return text
}

// start starts a process.
func (h *host) start() {
	w := h.world
	d := &daemon{host: h, home: h.dir, ctx: context.Background()}
	h.daemon = d
	h.dir.SetFault(h.watchDisk)
	urls, join := []string{urlOf(h.ip.String())}, w.list
	if h.join != nil {
		join = h.join
	}
	var err error
	d.data, err = storage.Open(storage.Config{
		Dir: joinLayout, FS: h.dir, OpenStore: h.dir.openStore, LogOptions: joinLog,
		Name: h.name(), PeerURLs: urls, ListenPeerURLs: urls, Join: join, Force: h.force,
		Network: d, Addresses: resolver{host: h}, Logger: h.logger(),
	})
	if err != nil {
		h.daemon = nil
		w.require(h.dir.failing, "machine %d does not start: %v", h.number, err)
		return
	}
	w.note("start", h.number, d.data.ClusterID, d.data.MemberID)
	switch {
	case d.data.Store == nil:
		d.findCluster()
	case d.data.Waits:
		w.counts["starts of a member that waits"]++
		d.task(d.awaitProof)
	default:
		d.run()
	}
}

// logger writes to the trace.
func (h *host) logger() *slog.Logger {
	w := h.world
	if w.options.Trace == nil {
		return slog.New(slog.DiscardHandler)
	}
	simulated := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Duration(a.Key, w.now)
		}
		return a
	}
	return slog.New(slog.NewTextHandler(w.options.Trace, &slog.HandlerOptions{ReplaceAttr: simulated})).With("machine", h.number)
}

func (d *daemon) findCluster() {
	d.search = &bootstrap.Search{
		Process: member.RandomID(), URLs: d.data.Join, Logger: d.data.Logger, Interval: announceTime, Quiet: 10 * electionTimeout,
		Advertised: d.data.PeerURLs, Listen: d.data.ListenPeerURLs, Network: d.data.Addresses, Memory: d.data, Meet: d.meet, Sleep: d.sleep,
	}
	d.task(func() {
		cluster, err := d.search.Run(d.ctx)
		if err == nil {
			err = d.data.Settle(cluster)
		}
		if err == nil {
			err = storage.ErrRestart
		}
		d.fail(err)
	})
}

func (d *daemon) awaitProof() {
	var err error
	for d.reason, err = d.data.Reconsider(d.ctx); err == nil; d.reason, err = d.data.Reconsider(d.ctx) {
		d.sleep(d.ctx, electionTimeout/2)
	}
	d.fail(err)
}

// run starts an observer or a member.
func (d *daemon) run() {
	d.presence = replica.NewPresence(d.data, d, d.fail)
	d.server = &peer.Server{
		Self:    d.data.Self(),
		Removed: func(id uint64) bool { return d.data.ConfirmsRemoval(id, d.HasLeader()) },
		OnHandshake: func(_ uint64, remote member.Logs) error {
			if d.logs().Differ(remote) != 0 {
				return errors.New("other logs")
			}
			return nil
		},
	}
	if d.data.Observes() {
		d.repeat(electionTimeout, d.follow)
	} else {
		d.runMember()
	}
	d.repeat(announceTime, func() { d.presence.Announce(d.ctx) })
}

// logs returns none for an observer.
func (d *daemon) logs() member.Logs {
	if d.data.Observes() {
		return nil
	}
	return member.KnownLogs(d.data.Store.Members(), d.data.MemberID, d.data.Recovered.ID)
}

// check returns the error with which this process answers a call for the member to.
func (d *daemon) check(caller *daemon, to uint64) error {
	return d.server.Check(caller.data.ClusterID, caller.data.MemberID, to, caller.logs())
}

// refused handles the error of a call.
func (d *daemon) refused(err error) {
	switch {
	case errors.Is(err, peer.ErrRemoved):
		d.after(electionTimeout, func() { d.fail(storage.ErrNewRole) })
	case errors.Is(err, peer.ErrDisplaced):
		d.world.counts["displaced members"]++
		d.presence.Displaced()
	}
}

// AskIfRemoved is that of [replica.Links].
func (d *daemon) AskIfRemoved(_ context.Context, urls []string) {
	for _, url := range urls {
		if other := d.dial(url); other != nil && other.server != nil {
			d.refused(other.check(d, 0))
		}
	}
}

// HasLeader is that of [replica.Links].
func (d *daemon) HasLeader() bool {
	if d.node != nil {
		return d.node.Status().Leader != 0
	}
	return d.reaches(d.source) && d.source.HasLeader()
}

func (d *daemon) votes() bool {
	return d.node != nil && slices.Contains(d.data.Store.ConfState().GetVoters(), d.data.MemberID)
}

func (d *daemon) knowsMembersOf(other *daemon) bool {
	return slices.EqualFunc(d.data.Store.Members(), other.data.Store.Members(), func(a, b *coordpb.Member) bool { return proto.Equal(a, b) })
}

// fail ends the process in the next event. The first error counts.
func (d *daemon) fail(err error) {
	if d.failure != nil {
		return
	}
	if errors.Is(err, raftnode.ErrForgotten) {
		err = storage.ErrNewRole
	}
	d.failure = err
	w := d.world
	w.after(0, func() {
		if d.ended || d.dir.failing { // the power fails next
			return
		}
		w.require(errors.Is(err, storage.ErrRestart), "machine %d stops: %v", d.number, err)
		d.end()
		d.startAfter(between(w.random, 0, 100*time.Millisecond))
	})
}

// end is coordd.Server.Stop.
func (d *daemon) end() {
	d.ended, d.host.daemon = true, nil
	for _, p := range d.tasks {
		p.kill()
	}
	if d.node != nil {
		d.node.Stop()
	}
	var err error
	if errors.Is(d.failure, storage.ErrNewRole) {
		d.world.counts["changes of role"]++
		err = d.data.ChangeRole()
	}
	err = errors.Join(err, d.data.Close())
	d.world.require(err == nil || d.dir.failing, "machine %d cannot close its data: %v", d.number, err)
}

// after runs a function in this process after a time, and then whatever can continue.
func (d *daemon) after(pause time.Duration, run func()) {
	d.world.after(pause, func() {
		if d.ended || d.failure != nil {
			return
		}
		run()
		d.waiting = slices.DeleteFunc(d.waiting, func(w waiter) bool {
			holds := w.holds()
			if holds {
				d.after(0, w.resume)
			}
			return holds
		})
		if d.node != nil {
			d.work()
		}
	})
}

// task starts sequential code, which may call sleep and await. It ends with the process.
func (d *daemon) task(body func()) {
	p := d.world.spawnWith(d.after, func(p *process) {
		p.sleep(0)
		body()
	})
	d.tasks = append(slices.DeleteFunc(d.tasks, func(p *process) bool { return p.ended }), p)
}

// repeat runs a task at once, and again after each pause.
func (d *daemon) repeat(pause time.Duration, body func()) {
	d.task(func() {
		for {
			body()
			d.sleep(d.ctx, pause)
		}
	})
}

// sleep is retry.Sleep for the running task.
func (d *daemon) sleep(_ context.Context, pause time.Duration) bool {
	if d.data != nil { // a forced start calls the others within storage.Open, which is one event
		d.world.current.sleep(pause)
	}
	return true
}

// await makes the running task wait for a condition of this process.
func (d *daemon) await(holds func() bool) {
	if !holds() {
		d.world.current.wait(func(resume func()) { d.waiting = append(d.waiting, waiter{holds, resume}) })
	}
}
