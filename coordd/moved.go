package coordd

import (
	"context"
	"fmt"
	"sync/atomic"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/cluster/identity"
	"github.com/coordd/coordd/coordd/internal/storage"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/recipes/retry"
)

// errMayNotVote is what a member that waits tells those that take it for a running one.
var errMayNotVote = status.Error(codes.Unavailable, "coordd: this machine waits until it may vote at its address; its log says why")

// waitingMember is a machine that has the data of a member, but may not vote yet. It only says who it is.
type waitingMember struct {
	coordpb.UnimplementedPeerServer
	storage *storage.Storage
	why     atomic.Pointer[string]
}

// Members does not answer the start of an earlier release, which would count this machine as a voter and delete its own log.
func (w *waitingMember) Members(_ context.Context, r *coordpb.MembersRequest) (*coordpb.MembersResponse, error) {
	if !r.GetWaits() {
		return nil, errMayNotVote
	}
	return w.storage.Answer(r, false), nil
}

func (w *waitingMember) reason() string {
	if why := w.why.Load(); why != nil {
		return *why
	}
	return ""
}

// awaitProof asks the other machines until this one knows what it is. Then the server fails with ErrRestart.
func (s *Server) awaitProof(cfg *Config) error {
	w := &waitingMember{storage: s.storage}
	refusal := errMayNotVote
	if s.storage.IsRestored() {
		refusal = status.Error(codes.Unavailable, identity.RestoredWaits)
	}
	s.peers = servePeers(s.ports, peer.OnlyMembers(refusal), w, waitingHandler(w.reason))
	s.running.Go(func() {
		retry.Until(s.ctx, cfg.ElectionTimeout/2, func() bool {
			why, err := s.storage.Reconsider(s.ctx)
			switch {
			case s.ctx.Err() != nil:
			case err != nil:
				s.fail(err)
			case why != "" && why != w.reason():
				s.log.Warn("this member keeps its data and waits", "reason", why)
				w.why.Store(&why)
			}
			return err != nil
		})
	})
	return s.tellClients(cfg, w.reason)
}

// movedTo returns MovedTo as a peer URL, if it is set.
func (c *Config) movedTo() ([]string, error) {
	if c.MovedTo == "" {
		return nil, nil
	}
	if !c.joins() {
		return nil, fmt.Errorf("%w: %s needs --join; without it, use 'coordctl member update'", ErrConfig, identity.ConfirmFlag)
	}
	u, err := peerURL(c.MovedTo, c.scheme(&c.PeerTLS))
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrConfig, identity.ConfirmFlag, err)
	}
	return []string{u.String()}, nil
}
