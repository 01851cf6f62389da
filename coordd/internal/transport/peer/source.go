package peer

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/retry"
)

var (
	errSilent = errors.New("it has no leader")
	errLeads  = errors.New("it leads, and the others may have less to do")
	errCircle = errors.New("it follows this observer")
)

// maxDistance is the largest number of observers between a member and an observer.
const maxDistance = 16

// SourceConfig configures a Source. Every field is required.
type SourceConfig struct {
	Self
	// URLs returns the peer URLs of the preferred sources: members or other observers. Others returns those to try when none
	// of them answers.
	URLs, Others func() []string
	// LeaderTimeout is how long a source may have no leader before the observer tries another one. It begins after the
	// source's pause.
	LeaderTimeout time.Duration
	// Observers describes this observer, which gets its entries from a URL, and those that it feeds.
	Observers func(source string) []*coordv1.Observer
	// CheckReceived fails if a received snapshot must not be installed.
	CheckReceived func(*raftpb.SnapshotMetadata) error
}

// Source keeps an observer connected to one of its sources. It is the transport of the observer's node: whatever raft
// sends goes to the source.
type Source struct {
	config SourceConfig
	queue  *queue
	lost   string        // URL of the source that was connected last, until another pass begins; owned by Run
	newest atomic.Uint64 // the last entry that a source had applied
	beyond atomic.Uint32 // distance of the source from a member

	current    atomic.Pointer[upstream] // that was connected last
	owesAnswer atomic.Bool              // the source has sent a heartbeat or a snapshot that has no answer yet
}

// distance returns how many observers are on the way from a member to this server. A member has no Source.
func (s *Source) distance() uint32 {
	if s == nil {
		return 0
	}
	return s.beyond.Load() + 1
}

// NewSource returns a Source that connects when Run is called.
func NewSource(c SourceConfig) *Source { return &Source{config: c, queue: newQueue()} }

// Send queues messages for the source and returns at once. It drops the acknowledgments of entries: a source only needs to
// hear of gaps, and the answers to its heartbeats.
func (s *Source) Send(msgs []*raftpb.Message) {
	for i, m := range msgs {
		if f := s.current.Load(); f != nil && endsPause(m) {
			f.silent.resume()
			f.node.FeedPauses(0)
		}
		if m.GetType() != raftpb.MsgAppResp || m.GetReject() || s.owesAnswer.Swap(false) {
			s.queue.put(msgs[i:i+1], raft.None)
		}
	}
}

// ActiveSince returns the time since which a source is connected, whatever the member.
func (s *Source) ActiveSince(uint64) time.Time { return s.queue.activeSince() }

// Newest returns the last entry that the source had applied at its last heartbeat.
func (s *Source) Newest() uint64 { return s.newest.Load() }

// Run gives a node the entries of one source after the other until ctx ends. It returns ErrOtherHistory if the observer
// needs a new copy. The order is random, so that many observers share the sources. The leader comes last. If no source
// answers, Run also tries the others: all that the user named may have been replaced.
func (s *Source) Run(ctx context.Context, node *raftnode.Node) error {
	var writing sync.WaitGroup
	writing.Go(s.queue.write)
	defer writing.Wait()
	defer s.queue.close()
	logged := map[string]string{} // last logged error by URL
	for passes := 0; ; passes++ {
		sparing, urls := passes%2 == 0, slices.Clone(s.config.URLs())
		if passes > 1 {
			urls = append(urls, s.config.Others()...)
		}
		urls, s.lost = slices.DeleteFunc(urls, func(url string) bool { return url == s.lost }), ""
		for _, i := range rand.Perm(len(urls)) {
			url := urls[i]
			err := s.follow(ctx, node, url, sparing)
			if ctx.Err() != nil {
				return nil
			}
			if errors.Is(err, ErrOtherHistory) {
				return err
			}
			if !errors.Is(err, errLeads) && err.Error() != logged[url] {
				logged[url] = err.Error()
				s.config.Logger.Warn("cannot follow the source; trying the next one", "source", url, "error", err)
			}
			if errors.Is(err, snap.ErrNoRoom) {
				retry.Sleep(ctx, backoffAfter(err))
			}
			if s.lost != "" { // the list is old by now
				passes = -1
				break
			}
		}
		if !sparing || passes < 0 { // otherwise the leader is left
			retry.Sleep(ctx, reopenDelay)
		}
	}
}

// upstream is the connection to one source.
type upstream struct {
	*Source
	node    *raftnode.Node
	url     string
	sparing bool // do not follow a leader
	client  coordpb.PeerClient
	stream  grpc.BidiStreamingClient[coordpb.ObserveRequest, coordpb.ObserveResponse]
	silent  *watchdog   // ends the connection
	told    time.Time   // when Send last described the observers
	theirs  kvcore.Link // the source's chain at an entry that is not compared yet; zero: none
}

// tellEvery is the shortest time between two descriptions of the observers. The answer after each pause has one.
const tellEvery = feedPause - pauseGrain

// Send implements messageStream. One goroutine calls it, at least for each heartbeat of the source.
func (f *upstream) Send(b *coordpb.MessageBatch) error {
	request := &coordpb.ObserveRequest{Messages: b.GetMessages()}
	if now := time.Now(); now.Sub(f.told) >= tellEvery {
		f.told, request.Observers = now, f.config.Observers(f.url)
	}
	return f.stream.Send(request)
}

// follow gets the entries of one source until that fails. If sparing, it fails with errLeads for a leader.
func (s *Source) follow(ctx context.Context, node *raftnode.Node, url string, sparing bool) error {
	conn, err := s.config.dial(raft.None, []string{url})
	if err != nil {
		return err
	}
	defer conn.Close()
	f := &upstream{Source: s, node: node, url: url, sparing: sparing, client: coordpb.NewPeerClient(conn)}
	return f.runUntilSilent(ctx)
}

// runUntilSilent returns why the source cannot be followed anymore.
func (f *upstream) runUntilSilent(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	f.silent = newWatchdog(f.config.LeaderTimeout, func() { cancel(errSilent) })
	defer f.silent.stop()
	err := f.run(ctx)
	switch {
	case errors.Is(err, status.Error(codes.FailedPrecondition, ErrOtherHistory.Error())):
		return ErrOtherHistory
	case ctx.Err() != nil:
		return context.Cause(ctx)
	}
	return err
}

func (f *upstream) run(ctx context.Context) (err error) {
	if f.stream, err = f.client.Observe(ctx); err != nil {
		return err
	}
	if _, err := checkRelease(ctx, f.client); err != nil {
		return err
	}

	at := f.config.Store.LastLink()
	if err := f.stream.Send(&coordpb.ObserveRequest{Applied: at.Index, Chain: at.Chain, AllowsPauses: true}); err != nil {
		_, err = f.stream.Recv() // returns the reason
		return err
	}
	for connected := false; ; {
		response, err := f.stream.Recv()
		if err != nil {
			return err
		}
		f.silent.heard(pauseAfter(response))
		if err := f.compare(response); err != nil {
			return err
		}
		if !connected {
			if f.sparing && response.GetLeads() {
				return errLeads
			}
			connected, f.lost = true, f.url
			f.current.Store(f)
			f.queue.attach(f, time.Now())
			f.config.Logger.Info("following a source", "source", f.url)
			defer f.node.FeedLost()
			defer f.queue.detach(f)
		}
		if err := f.step(ctx, response); err != nil {
			return err
		}
	}
}

// step gives the node what the source has sent.
func (f *upstream) step(ctx context.Context, response *coordpb.ObserveResponse) error {
	if response.GetStoreNeeded() {
		f.silent.stop()
		if err := f.getSnapshot(ctx); err != nil {
			return err
		}
		f.silent.heard(pauseAfter(response))
	}
	f.node.FeedPauses(pauseAfter(response))
	for _, data := range response.GetMessages() {
		m, err := decodeMessage(data, raft.None, f.config.MemberID)
		if err != nil {
			return fmt.Errorf("invalid message: %w", err)
		}
		if len(m.GetEntries()) == 0 { // a heartbeat
			f.owesAnswer.Store(true)
		}
		if err := f.node.Step(ctx, m); err != nil {
			return err
		}
	}
	return nil
}

// compare fails with ErrOtherHistory if the observer came to another state than its source, and with errCircle if the
// source gets its entries from this observer.
func (f *upstream) compare(r *coordpb.ObserveResponse) error {
	if f.theirs.Index != 0 {
		switch own, err := f.config.Store.LinkAt(f.theirs.Index); {
		case err == nil && own.Chain != f.theirs.Chain:
			return ErrOtherHistory
		case err == nil || f.theirs.Index <= f.config.Store.LastLink().Index:
			f.theirs = kvcore.Link{}
		}
	}
	if f.beyond.Store(r.GetDistance()); r.GetDistance() >= maxDistance {
		return errCircle
	}
	if r.GetApplied() != 0 {
		f.newest.Store(r.GetApplied())
		if f.theirs.Index == 0 && r.GetChain() != 0 {
			f.theirs = kvcore.Link{Index: r.GetApplied(), Chain: r.GetChain()}
		}
	}
	return nil
}

// getSnapshot gets the source's store, or what the observer lacks of it, and lets raft install it.
func (f *upstream) getSnapshot(ctx context.Context) error {
	held, err := f.config.held()
	if err != nil {
		return err
	}
	if f.config.Snaps.WantsFile(f.config.applied()) {
		held = nil
	}
	got, err := f.config.saveSnapshot(ctx, f.client, &coordpb.StoreRequest{Held: held})
	if err != nil {
		return fmt.Errorf("get its store: %w", err)
	}
	if err := f.config.CheckReceived(got); err != nil {
		return errors.Join(err, f.config.Snaps.Discard(snap.PositionOf(got)))
	}
	voters := got.GetConfState().GetVoters()
	if len(voters) == 0 {
		return errors.New("its store has no members")
	}
	f.owesAnswer.Store(true)
	wanted, err := f.node.StepSnapshot(&raftpb.Message{
		Type: raftpb.MsgSnap.Enum(), From: &voters[0], To: &f.config.MemberID, Term: got.Term,
		Snapshot: &raftpb.Snapshot{Metadata: got},
	})
	if !wanted {
		err = errors.Join(err, errors.New("its store is older than this copy"), f.config.Snaps.Discard(snap.PositionOf(got)))
	}
	return err
}
