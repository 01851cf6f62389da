package rpc

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/cluster/roster"
	"github.com/coordd/coordd/coordd/internal/retry"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// viewInterval is the time between two requests for the state of all members. A member may take as long to answer.
const viewInterval = time.Second

func (s *coordServer) Observe(_ *coordv1.ObserveMembersRequest, stream grpc.ServerStreamingServer[coordv1.ObserveMembersResponse]) error {
	ctx := stream.Context()
	var shown *coordv1.ObserveMembersResponse
	var shownAt time.Time
	for ctx.Err() == nil {
		now, next, _ := s.members.look(s.askMembers)
		if _, _, err := s.authorize(ctx, &pb.StatusRequest{}); err != nil {
			return err
		}
		if now != shown || time.Since(shownAt) >= viewSilence {
			if err := stream.Send(now); err != nil {
				return err
			}
			shown, shownAt = now, time.Now()
		}
		retry.Sleep(ctx, time.Until(next))
	}
	return ctx.Err()
}

// Members returns the state of all members and observers, at most a second old.
func (s *Server) Members() *coordv1.ObserveMembersResponse {
	now, _, _ := s.members.look(s.askMembers)
	return now
}

// askMembers requests the state of all members in parallel. If nothing has changed, it returns latest.
func (s *Server) askMembers(latest *coordv1.ObserveMembersResponse) (now *coordv1.ObserveMembersResponse, next time.Time, _ error) {
	next = time.Now().Add(viewInterval)
	ctx, cancel := context.WithTimeout(s.stopping, viewInterval)
	defer cancel()
	now = &coordv1.ObserveMembersResponse{AskedId: s.MemberID, Policy: s.Store.VoterPolicy()}
	var asking sync.WaitGroup
	for _, m := range s.Store.Members() {
		view := &coordv1.MemberView{Id: m.GetId(), Name: m.GetName(), ClientUrls: m.GetClientUrls(), IsLearner: m.GetIsLearner()}
		now.Members = append(now.Members, view)
		asking.Go(func() { s.askMember(ctx, view) })
	}
	asking.Wait()
	others := slices.Clone(s.state().GetOtherClusters()) // this machine may be an observer
	for _, m := range now.Members {
		others = append(others, m.GetState().GetOtherClusters()...)
		for _, o := range m.GetState().GetObservers() {
			if roster.Barred(now.Policy, o.GetId(), o.GetName()) {
				o = proto.CloneOf(o)
				o.Barred = true
			}
			now.Observers = append(now.Observers, o)
		}
	}
	now.OtherClusters = slices.Compact(slices.Sorted(slices.Values(others)))
	slices.SortFunc(now.Observers, func(a, b *coordv1.Observer) int {
		return cmp.Or(strings.Compare(a.GetName(), b.GetName()), cmp.Compare(a.GetId(), b.GetId()))
	})
	if proto.Equal(now, latest) {
		now = latest
	}
	return now, next, nil
}

func (s *Server) askMember(ctx context.Context, view *coordv1.MemberView) {
	if view.Id == s.MemberID {
		view.Answered, view.State = true, s.state()
		return
	}
	state, err := s.Member(view.Id).State(ctx, &coordpb.StateRequest{})
	switch status.Code(err) {
	case codes.OK:
		view.Answered, view.State = true, state
	case codes.Unimplemented:
		view.Answered, view.Error = true, "it runs an older release, which does not tell its state to other members"
	default:
		view.Error = status.Convert(err).Message()
	}
}

// The formats that know a command: see kvcore.Format.
const limitsFormat, policyFormat, reserveFormat = 2, 2, 3

// requireFormat fails unless every member knows the format. A member of an earlier release stops at a command that it
// does not know. what is the subject of the error, such as "limits".
func (s *Server) requireFormat(format uint32, what string) error {
	now, _, _ := s.askMembers(nil)
	for _, m := range now.GetMembers() {
		name := cmp.Or(m.GetName(), strconv.FormatUint(m.GetId(), 16))
		switch {
		case !m.GetAnswered():
			return status.Errorf(codes.Unavailable, "coordd: %s need a release that knows them on every member, but %s does not answer: %s", what, name, m.GetError())
		case m.GetState().GetFormat() < format:
			return status.Errorf(codes.FailedPrecondition, "coordd: %s runs an earlier release, which does not know %s: upgrade it first", name, what)
		}
	}
	return nil
}

func (s *coordServer) MoveLeader(ctx context.Context, r *coordv1.MoveLeaderRequest) (*coordv1.MoveLeaderResponse, error) {
	by, err := s.vouch(ctx, &pb.MoveLeaderRequest{})
	if err != nil {
		return nil, err
	}
	request := &coordpb.MoveLeaderRequest{Caller: by, TargetId: r.GetTargetId()}
	switch leader := s.Node.Status().Leader; leader {
	case 0:
		err = raftnode.ErrNoLeader
	case s.MemberID:
		_, err = s.Peer().MoveLeader(ctx, request)
	default:
		_, err = s.Member(leader).MoveLeader(ctx, request)
	}
	return &coordv1.MoveLeaderResponse{}, passedOn(err)
}

func (s *coordServer) Defragment(ctx context.Context, r *coordv1.DefragmentRequest) (*coordv1.DefragmentResponse, error) {
	by, err := s.vouch(ctx, &pb.DefragmentRequest{})
	if err != nil {
		return nil, err
	}
	request := &coordpb.DefragmentRequest{Caller: by}
	switch id := r.GetMemberId(); {
	case id == s.MemberID:
		_, err = s.Peer().Defragment(ctx, request)
	case s.record(id) != nil:
		_, err = s.Member(id).Defragment(ctx, request)
	default:
		err = kvcore.ErrMemberNotFound
	}
	return &coordv1.DefragmentResponse{}, passedOn(err)
}

// passedOn replaces the error of another member whose older release does not know the request.
func passedOn(err error) error {
	if status.Code(err) == codes.Unimplemented {
		return status.Error(codes.FailedPrecondition,
			"coordd: that member runs an older release, which takes this from its own clients only; ask it at its client URL")
	}
	return err
}

// vouch checks whether the caller may make a request, as far as this member knows. It returns the caller's identity
// for another member, which decides.
func (s *Server) vouch(ctx context.Context, r proto.Message) (*coordpb.Caller, error) {
	o := operation{ctx: ctx, request: r, reads: true, serializable: true}
	err := s.pass(&o)
	return &coordpb.Caller{User: o.by.User, AuthRevision: o.by.Revision}, err
}

// state returns this member's own view of its state. Its requests are the unary calls that have ended, without those that
// wait for other clients or maintain members.
func (s *Server) state() *coordv1.MemberState {
	state := &coordv1.MemberState{
		Status: s.status(), Alarms: s.Store.Alarms(), LeaderChanges: s.Node.Status().LeaderChanges, Format: kvcore.Format,
	}
	if heard := s.heard.Load(); heard != nil {
		state.HeardFormats = *heard
	}
	s.AddState(state)
	var took time.Duration
	for _, m := range s.methods {
		if m.kind == "unary" && !m.waits && !m.upkeep {
			state.Requests += m.ended()
			took += time.Duration(m.nanoseconds.Load())
		}
	}
	state.RequestSeconds = took.Seconds()
	return state
}

// viewSilence is the longest time without a message on a stream that shows the cluster. Callers use it to detect a
// lost connection.
const viewSilence = 10 * time.Second

// view caches a state that many streams show: the first stream that needs a newer one reads it for all.
type view[T any] struct {
	mu     sync.Mutex
	latest T
	next   time.Time // when to read again
	err    error     // of the last read
}

// look returns the state and when to look again. read gets the latest state, and returns it if nothing has changed.
func (v *view[T]) look(read func(latest T) (now T, next time.Time, err error)) (T, time.Time, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !time.Now().Before(v.next) {
		v.latest, v.next, v.err = read(v.latest)
	}
	return v.latest, v.next, v.err
}

// refresh reads the state now. It does not change when look reads next.
func (v *view[T]) refresh(read func(latest T) (now T, next time.Time, err error)) T {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.latest, _, v.err = read(v.latest)
	return v.latest
}
