package sim

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/maintenance"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// runMember starts Raft and the tasks of a member.
func (d *daemon) runMember() {
	data := d.data
	d.dir.member, d.peers = data.MemberID, map[uint64]*connection{}
	node, err := raftnode.StartStepped(raftnode.Config{
		ID: data.MemberID, Tick: heartbeat, ElectionTicks: int(electionTimeout / heartbeat), PreVote: true, RequestTimeout: requestTimeout,
		CatchUpBytes: 1 << 20, CatchUpEntries: oneOf[uint64](d.world.random, 10, 5000), CompactLimit: 1000,
		Log: data.Log, Recovered: data.Recovered, StateMachine: data.Store, InstallSnapshot: data.Install,
		Transport: d, Now: time.Now, Fatal: d.fail, Logger: slog.New(slog.DiscardHandler),
	})
	d.world.require(err == nil, "machine %d does not start Raft: %v", d.number, err)
	d.node = &daemonNode{node, d}
	d.keeper = d.newKeeper()
	d.task(d.followMembers)
	d.repeat(heartbeat, d.tick)
	d.repeat(raftnode.FlushInterval, node.Flush)
	d.task(d.publish)
	d.task(func() { d.keeper.Run(d.ctx) })
	d.task(func() {
		for !d.presence.RecordAddress(d.ctx) {
			d.sleep(d.ctx, electionTimeout/2)
		}
	})
	d.repeat(electionTimeout, func() {
		if data.Store.Removed(data.MemberID) {
			d.AskIfRemoved(d.ctx, member.PeerURLs(data.Store.Members()))
		}
	})
}

func (d *daemon) tick() {
	d.node.Tick()
	for _, id := range slices.Sorted(maps.Keys(d.peers)) {
		d.connect(id)
	}
}

func (d *daemon) followMembers() {
	for {
		changed := d.data.Store.Changed()
		d.presence.CheckRecord()
		for _, m := range d.data.Store.Members() {
			if m.Id != d.data.MemberID {
				d.connectionTo(m.Id).urls.Recorded = m.PeerUrls
			}
		}
		d.await(func() bool { return poll(changed, new(struct{})) })
	}
}

// work schedules one step of the node, if any is due.
func (d *daemon) work() {
	n, r := d.node, d.world.random
	if d.working || n.Due() == (raftnode.Work{}) {
		return
	}
	d.working = true
	d.after(between(r, 0, 2*time.Millisecond), func() {
		d.working = false
		switch due := n.Due(); {
		case due.Loop:
			n.Loop()
		case due.Log:
			n.WriteLog()
		case due.Apply:
			n.Apply()
		case due.Flush:
			n.Flush()
		}
	})
}

// publish makes the member ready, and then lets a client write through it.
func (d *daemon) publish() {
	data := d.data
	record := &coordpb.MemberPublishRequest{Id: data.MemberID, Name: data.Name, ClientUrls: data.PeerURLs, LogId: data.Recovered.ID}
	for !d.ready {
		d.sleep(d.ctx, heartbeat)
		if d.keeper.RaiseEpoch(d.ctx) == nil {
			_, err := d.node.Propose(d.ctx, record)
			d.ready = err == nil
		}
	}
	if err := data.Dir.EndRebuild(data.FS); err != nil { // the leader promotes a learner also without its request
		d.fail(err)
	}
	d.repeat(3*time.Second, d.write)
}

// newKeeper returns the task that changes the members, with simulated calls.
func (d *daemon) newKeeper() *maintenance.Voters {
	change := func(ctx context.Context, request proto.Message) error {
		_, err := d.node.ProposeConfChange(ctx, request)
		return err
	}
	return &maintenance.Voters{
		Member:  maintenance.Member{Node: d.node, Store: d.data.Store, Logger: d.data.Logger, Now: time.Now, Sleep: d.sleep},
		Observe: d.view,
		Heard:   d.heardByOthers,
		Reach:   d.reach,
		Add:     func(ctx context.Context, learner *coordpb.Member) error { return d.addMember(ctx, learner, 0) },
		Promote: func(ctx context.Context, id uint64) error { return change(ctx, &pb.MemberPromoteRequest{ID: id}) },
		Remove:  func(ctx context.Context, id uint64) error { return change(ctx, &pb.MemberRemoveRequest{ID: id}) },
	}
}

func (d *daemon) addMember(ctx context.Context, m *coordpb.Member, maxLearners int) error {
	if err := d.keeper.RaiseEpoch(ctx); err != nil {
		return err
	}
	_, err := d.node.ProposeConfChange(ctx, &coordpb.MemberAddRequest{Member: m, MaxLearners: uint32(maxLearners)})
	return err
}

// view returns what the members tell about themselves and their observers.
func (d *daemon) view() *coordv1.ObserveMembersResponse {
	view := &coordv1.ObserveMembersResponse{}
	for _, m := range d.data.Store.Members() {
		other := d.member(m.Id)
		one := &coordv1.MemberView{Id: m.Id, Answered: other != nil}
		if view.Members = append(view.Members, one); other == nil {
			continue
		}
		one.State = &coordv1.MemberState{Contacts: other.keeper.Contacts()}
		for _, h := range d.world.hosts {
			if o := h.daemon; other.reaches(o) && o.source == other {
				view.Observers = append(view.Observers, &coordv1.Observer{Id: o.data.MemberID, Name: o.data.Name, PeerUrls: o.data.PeerURLs, MayVote: true})
			}
		}
	}
	d.travel()
	return view
}

// reach fails unless an observer answers at its peer URL.
func (d *daemon) reach(_ context.Context, observer *coordpb.Member) error {
	if other := d.dial(observer.PeerUrls[0]); other != nil && other.server != nil {
		return other.check(d, observer.Id)
	}
	return errNoAnswer
}

func (d *daemon) heardByOthers(_ context.Context, silent []uint64) map[uint64]bool {
	heard := map[uint64]bool{}
	for _, id := range silent {
		heard[id] = slices.ContainsFunc(d.data.Store.ConfState().GetVoters(), func(voter uint64) bool {
			return d.member(voter) != nil && d.member(voter).member(id) != nil
		})
	}
	return heard
}

// connection stands for the stream of messages to another member.
type connection struct {
	urls    peer.KnownURLs
	dialed  []string // the URLs for which it was opened
	to      *daemon  // nil while it is closed
	origin  peer.Origin
	since   time.Time
	arrival time.Duration // of the last message
}

func (d *daemon) connectionTo(id uint64) *connection {
	if d.peers[id] == nil {
		d.peers[id] = &connection{}
	}
	return d.peers[id]
}

// connect opens the stream to a member, unless it is open. Like gRPC, it stays with the first URL that accepts a connection.
func (d *daemon) connect(id uint64) {
	c := d.peers[id]
	if d.reaches(c.to) && slices.Equal(c.dialed, c.urls.All()) {
		return
	}
	c.to, c.dialed, c.origin = nil, c.urls.All(), d.presence.Origin()
	for _, url := range c.dialed {
		other := d.dial(url)
		if other == nil {
			continue
		}
		if other.server != nil && other.accepts(d, id, c.origin) && other.node != nil {
			c.to, c.since = other, time.Now()
			other.Called(d.data.MemberID, c.origin)
		}
		return
	}
}

// accepts reports whether this process takes the messages of a caller for the member to. If not, the caller learns why.
func (d *daemon) accepts(caller *daemon, to uint64, o peer.Origin) bool {
	err := d.check(caller, to)
	if err == nil && d.node != nil && d.server.Displaced(caller.data.MemberID, o) {
		err = peer.ErrDisplaced
	}
	caller.refused(err)
	return err == nil
}

// member returns the process that answers as a member, or nil.
func (d *daemon) member(id uint64) *daemon {
	if id == d.data.MemberID {
		return d
	}
	if c := d.peers[id]; c != nil && d.reaches(c.to) {
		return c.to
	}
	return nil
}

// Called is that of [replica.Links].
func (d *daemon) Called(id uint64, o peer.Origin) { d.connectionTo(id).urls.Told = o }

// Propose is that of [replica.Links].
func (d *daemon) Propose(ctx context.Context, request proto.Message) (proto.Message, error) {
	return d.node.Propose(ctx, request)
}

// ActiveSince is that of [raftnode.Transport].
func (d *daemon) ActiveSince(id uint64) time.Time {
	if c := d.peers[id]; c != nil && d.reaches(c.to) {
		return c.since
	}
	return time.Time{}
}

// Send is that of [raftnode.Transport].
func (d *daemon) Send(msgs []*raftpb.Message) {
	w := d.world
	for _, m := range msgs {
		m, c := proto.CloneOf(m), d.connectionTo(m.GetTo())
		if m.GetType() == raftpb.MsgSnap {
			d.task(func() { d.node.ReportSnapshot(m.GetTo(), d.sendStore(m)) })
			continue
		}
		other, origin := c.to, c.origin
		if !d.reaches(other) {
			continue
		}
		c.arrival = max(c.arrival, w.now+w.delay())
		other.after(c.arrival-w.now, func() {
			if !other.accepts(d, m.GetTo(), origin) {
				c.to = nil
				return
			}
			w.checkMessage(d, m)
			must.Succeed(other.node.Step(other.ctx, m))
		})
	}
}

// sendStore reports whether another member has received the store of this one.
func (d *daemon) sendStore(m *raftpb.Message) (received bool) {
	other := d.member(m.GetTo())
	return other != nil && d.call(other, func() error {
		if !other.reaches(d) {
			return errNoAnswer
		}
		meta, err := other.fetchStore(d)
		if err != nil {
			return err
		}
		m.Snapshot = &raftpb.Snapshot{Metadata: meta}
		answer, wanted := other.node.BeginSnapshot(m), false
		if other.await(func() bool { return poll(answer, &wanted) }); !wanted {
			return other.data.Snaps.Discard(snap.PositionOf(meta))
		}
		return nil
	}) == nil
}

// daemonNode is a node whose methods make the running task wait.
type daemonNode struct {
	*raftnode.Stepped
	daemon *daemon
}

func (n *daemonNode) ReadIndex(context.Context) error {
	_, err := n.wait(n.BeginRead())
	return err
}

func (n *daemonNode) Propose(ctx context.Context, request proto.Message) (proto.Message, error) {
	return n.wait(n.BeginPropose(ctx, proto.CloneOf(request)))
}

func (n *daemonNode) ProposeConfChange(_ context.Context, request proto.Message) (proto.Message, error) {
	response, err := n.wait(n.BeginConfChange(request))
	flushed := n.BeginFlush()
	n.daemon.await(func() bool { return poll(flushed, new(struct{})) })
	return response, err
}

func (n *daemonNode) wait(begun raftnode.Pending, err error) (proto.Message, error) {
	if err != nil {
		return nil, err
	}
	var result kvcore.Result
	n.daemon.await(func() bool { return poll(begun, &result) })
	return result.Response, result.Err
}

func (n *daemonNode) TransferLeader(ctx context.Context, to uint64) error {
	n.BeginTransfer(to)
	if n.daemon.sleep(ctx, electionTimeout); n.Status().Leader != to {
		return errors.New("the leader is another one")
	}
	return nil
}

// Progress returns what each member that answers has committed. A real leader knows about as much.
func (n *daemonNode) Progress(context.Context) (map[uint64]raftnode.Progress, error) {
	all := map[uint64]raftnode.Progress{}
	for _, m := range n.daemon.data.Store.Members() {
		if other := n.daemon.member(m.Id); other != nil {
			all[m.Id] = raftnode.Progress{Match: other.node.Status().Committed, Learner: m.IsLearner}
		}
	}
	return all, nil
}
