package rpc

import (
	"context"
	"errors"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/retry"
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
			s.Logger.Warn("a write cannot use the reserve: a member has not answered since this one started, or a member or observer " +
				"runs an earlier release; start or upgrade it, or free space")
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

// askFormats returns the newest format that each member has reported, now or before.
func (s *Server) askFormats(before map[uint64]uint32) (formats map[uint64]uint32, next time.Time, _ error) {
	now, _, _ := s.askMembers(nil)
	formats = map[uint64]uint32{anyObserver: kvcore.Format}
	for _, m := range now.GetMembers() {
		if formats[m.GetId()] = before[m.GetId()]; m.GetAnswered() {
			formats[m.GetId()] = m.GetState().GetFormat()
		}
	}
	for _, observer := range now.GetObservers() {
		formats[anyObserver] = min(formats[anyObserver], observer.GetFormat())
	}
	return formats, time.Now().Add(formatsTTL), nil
}

// LearnFormats asks the members until each has said that it knows the reserve, so that none must answer when the reserve
// is needed. It returns when ctx ends.
func (s *Server) LearnFormats(ctx context.Context) {
	var formats map[uint64]uint32
	for changed := s.CaughtUp; Await(ctx, changed) == nil; {
		changed = s.Store.Changed()
		for pause := time.Second; !s.knowReserve(formats); pause = min(2*pause, maxFormatsPause) {
			if formats = s.formats.refresh(s.askFormats); !s.knowReserve(formats) && !retry.Sleep(ctx, pause) {
				return
			}
		}
	}
}
