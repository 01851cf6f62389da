package rpc

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/retry"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// A write with coordv1.ReserveHeader is first tried like any other. If it is refused for lack of space, it is proposed again
// as a coordpb.ReserveRequest. kvcore decides whether the reserve has room for it.

const (
	// formatsTTL is how long the answers about formats count. A member that does not answer delays one write so often.
	formatsTTL = 5 * time.Second
	// maxFormatsPause is the longest pause of LearnFormats.
	maxFormatsPause = time.Minute
	// anyObserver is the ID under which Server.formats has the lowest format of the observers.
	anyObserver = 0
)

func wantsReserve(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, coordv1.ReserveHeader)) > 0
}

func isConsumer(ctx context.Context) bool {
	return slices.Contains(metadata.ValueFromIncomingContext(ctx, coordv1.ReserveHeader), coordv1.ReserveForConsumer)
}

func lacksSpace(err error) bool {
	return errors.Is(err, kvcore.ErrNoSpace) || errors.Is(err, kvcore.ErrLimit)
}

// mayUseReserve reports whether an operation that ended with err gets a second try.
func (o *operation) mayUseReserve(err error) bool {
	switch o.request.(type) {
	case *pb.TxnRequest, *pb.LeaseGrantRequest:
		return lacksSpace(err) && wantsReserve(o.ctx)
	}
	return false
}

// commitFromReserve commits a write that was refused. If the reserve does not help, it returns the refusal.
func (s *Server) commitFromReserve(o *operation, refusal error) (proto.Message, error) {
	if !s.allKnowReserve() {
		if _, ok := s.reserveLines.Turn(time.Now(), time.Minute); ok {
			s.Logger.Warn("a write cannot use the reserve: a member has answered no running member, or a member or observer " +
				"runs an earlier release; start, upgrade or remove it, or free space")
		}
		return nil, refusal
	}
	o.refusal = refusal
	response, err := s.replicate(o)
	if lacksSpace(err) {
		return nil, refusal
	}
	return response, err
}

// allKnowReserve reports whether all members and connected observers know the reserve: an earlier release stops at its command.
// Work must end while a member is down too, so the last answer of such a member counts.
func (s *Server) allKnowReserve() bool {
	if s.Store.HasLoans() { // no earlier release opens this store
		return true
	}
	formats, _, _ := s.formats.look(s.askFormats)
	return s.knowReserve(formats)
}

func (s *Server) knowReserve(formats map[uint64]uint32) bool {
	isEarlier := func(m *coordpb.Member) bool { return formats[m.GetId()] < reserveFormat }
	return formats[anyObserver] >= reserveFormat && !slices.ContainsFunc(s.Store.Members(), isEarlier)
}

// askFormats returns the last format that each member has reported: now, before, or to another member. A member that
// nobody has heard of is missing.
func (s *Server) askFormats(before map[uint64]uint32) (formats map[uint64]uint32, next time.Time, _ error) {
	now, _, _ := s.askMembers(nil)
	formats = map[uint64]uint32{}
	for _, m := range now.GetMembers() {
		if m.GetAnswered() {
			formats[m.GetId()] = m.GetState().GetFormat()
		} else if format, known := before[m.GetId()]; known {
			formats[m.GetId()] = format
		} else if format, known := lowestHeard(now.GetMembers(), m.GetId()); known {
			formats[m.GetId()] = format
		}
	}
	s.heard.Store(new(maps.Clone(formats)))
	formats[anyObserver] = kvcore.Format
	for _, observer := range now.GetObservers() {
		formats[anyObserver] = min(formats[anyObserver], observer.GetFormat())
	}
	return formats, time.Now().Add(formatsTTL), nil
}

// lowestHeard returns the lowest format that the members have heard of one of them.
func lowestHeard(members []*coordv1.MemberView, id uint64) (lowest uint32, known bool) {
	for _, m := range members {
		if format, heard := m.GetState().GetHeardFormats()[id]; heard && (!known || format < lowest) {
			lowest, known = format, true
		}
	}
	return lowest, known
}

// LearnFormats asks the members for their formats, so that none must answer when the reserve is needed. Once all know the
// reserve, it asks rarely: a member may go back to an earlier release. It returns when ctx ends.
func (s *Server) LearnFormats(ctx context.Context) {
	if Await(ctx, s.CaughtUp) != nil {
		return
	}
	for pause := time.Second; ctx.Err() == nil; {
		formats := s.formats.refresh(s.askFormats)
		if s.knowReserve(formats) {
			pause = time.Second
			s.awaitNewMember(ctx, formats)
		} else {
			retry.Sleep(ctx, pause)
			pause = min(2*pause, maxFormatsPause)
		}
	}
}

// awaitNewMember waits until there is a member whose format is unknown, for at most maxFormatsPause.
func (s *Server) awaitNewMember(ctx context.Context, formats map[uint64]uint32) {
	ctx, cancel := context.WithTimeout(ctx, maxFormatsPause)
	defer cancel()
	for {
		changed := s.Store.Changed()
		if !s.knowReserve(formats) || Await(ctx, changed) != nil {
			return
		}
	}
}
