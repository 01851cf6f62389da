package rpc

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// maxReleasesInterval is the longest interval of LearnReleases.
const maxReleasesInterval = time.Minute

// releases is what the other members and observers have last reported about their releases.
type releases struct {
	lackLocks, lackElections []uint64 // IDs of those that do not know mirrored locks, or mirrored elections
	lackUndoMarks            []uint64 // IDs of those that do not mark the writes of an undo
	hasSilent                bool     // a member has not answered
}

// AllKnowMirroredLocks reports whether the lock of a stream should outlive its key in etcd's layout. The client can resume
// the stream at any member or observer. Package peer refuses those that would overlook that key, but release 05156552 still
// feeds them. The answer is only a hint. The first call may wait for other members; LearnReleases keeps it current.
func (s *Server) AllKnowMirroredLocks() bool { return len(s.knownReleases().lackLocks) == 0 }

// AllKnowMirroredElections reports whether a client's candidacy should take a key in etcd's layout. Release 05156552
// would tell a candidate that still waits for etcd's leader that it leads. It is a hint, like AllKnowMirroredLocks.
func (s *Server) AllKnowMirroredElections() bool { return len(s.knownReleases().lackElections) == 0 }

// AllMarkUndo reports whether the leader can tell an undo from other writes, whichever member or observer serves it. The
// answer permits a compaction, so it is no older than that of Members, and may take as long.
func (s *Server) AllMarkUndo() bool {
	return len(lacking(s.Members(), s.knownReleases().lackUndoMarks, features.GetMarksUndo)) == 0
}

func (s *Server) knownReleases() *releases {
	if s.releases.Load() == nil {
		s.releases.CompareAndSwap(nil, s.askReleases())
	}
	return s.releases.Load()
}

func (s *Server) askReleases() *releases {
	now, _, _ := s.askMembers(nil) // askMembers never fails
	before := cmp.Or(s.releases.Load(), &releases{})
	return &releases{
		lackLocks:     lacking(now, before.lackLocks, features.GetKnowsMirroredLocks),
		lackElections: lacking(now, before.lackElections, features.GetKnowsMirroredElections),
		lackUndoMarks: lacking(now, before.lackUndoMarks, features.GetMarksUndo),
		hasSilent:     slices.ContainsFunc(now.GetMembers(), func(m *coordv1.MemberView) bool { return !m.GetAnswered() }),
	}
}

// features is what a member or an observer reports of its release.
type features interface {
	GetKnowsMirroredLocks() bool
	GetKnowsMirroredElections() bool
	GetMarksUndo() bool
}

// lacking returns the IDs of those that do not know a feature. The last answer of a silent member counts. A member that
// has never answered is left out, because a dead machine would then put all locks at risk until it is removed.
func lacking(now *coordv1.ObserveMembersResponse, before []uint64, knows func(features) bool) (ids []uint64) {
	for _, m := range now.GetMembers() {
		lacks := slices.Contains(before, m.GetId())
		if m.GetAnswered() {
			lacks = !knows(m.GetState())
		}
		if lacks {
			ids = append(ids, m.GetId())
		}
	}
	for _, observer := range now.GetObservers() {
		if !knows(observer) {
			ids = append(ids, observer.GetId())
		}
	}
	return ids
}

// LearnReleases asks the members for their releases until ctx ends. Once all are upgraded, it asks rarely: one may be rolled back.
func (s *Server) LearnReleases(ctx context.Context) {
	if Await(ctx, s.CaughtUp) != nil {
		return
	}
	for backoff := time.Second; ctx.Err() == nil; {
		asked, known := s.Store.Members(), s.askReleases()
		s.releases.Store(known)

		interval := maxReleasesInterval
		switch {
		case len(known.lackUndoMarks) > 0: // a release with that feature has the others too
			interval = ViewInterval // locks and elections should not stay at risk after the last upgrade
		case known.hasSilent:
			interval, backoff = backoff, min(2*backoff, maxReleasesInterval)
		default:
			backoff = time.Second
		}

		if s.awaitOtherMembers(ctx, asked, interval) {
			backoff = time.Second // a new member may need a moment to answer
		}
	}
}

// awaitOtherMembers reports whether a member is added or removed within the timeout.
func (s *Server) awaitOtherMembers(ctx context.Context, known []*coordpb.Member, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		changed := s.Store.Changed()
		if !slices.EqualFunc(known, s.Store.Members(), func(a, b *coordpb.Member) bool { return a.GetId() == b.GetId() }) {
			return true
		}
		if Await(ctx, changed) != nil {
			return false
		}
	}
}
