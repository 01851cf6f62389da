package coordd

import (
	"context"
	"net/http"
	"path"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/httpapi"
	"github.com/coordd/coordd/coordd/internal/transport/clientconn"
	"github.com/coordd/coordd/coordd/internal/transport/grpcserver"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	// reasonInterval is the time between two checks whether a machine knows what it waits for.
	reasonInterval = 20 * time.Millisecond
	// waitingHeaderBytes limits the headers of a request to a machine that waits.
	waitingHeaderBytes = 1 << 20
)

// Waits returns why this machine cannot take part in its cluster, or "". With Config.Join, it may not have found its
// place yet. Any machine may lack the disk space to catch up.
func (s *Server) Waits() string {
	if s.reason != nil {
		return s.reason()
	}
	if s.replica == nil {
		return ""
	}
	if err := s.replica.Shortage(); err != nil {
		return err.Error()
	}
	return ""
}

// tellClients answers every client with the reason why this machine waits, until Stop. So the wait must end with
// ErrRestart. While the reason is "", the client ports accept nobody: the clients of a machine that need not wait stay in
// the backlog for the next start, and get no error.
func (s *Server) tellClients(cfg *Config, reason func() string) error {
	places, err := connLimiter(cfg)
	if err != nil {
		return err
	}
	s.reason = reason
	withName := func() string { // a client may have several endpoints
		if why := reason(); why != "" {
			return cfg.Name + " reports: " + why
		}
		return ""
	}
	s.running.Go(func() { serveWaiting(s.ctx, cfg, s.ports, places, withName) })
	return nil
}

// serveWaiting serves the client and metrics ports until ctx ends.
func serveWaiting(ctx context.Context, cfg *Config, p *ports, places *clientconn.ConnLimiter, reason func() string) {
	handler := waitingHandler(reason)
	probes := httpapi.NewServer(httpapi.ProbesOnly(handler), p.log)
	defer probes.Close()
	for _, l := range p.metrics {
		defer p.serve(l, p.security.client, places, nil, probes.Serve).Close()
	}
	if !retry.Until(ctx, reasonInterval, func() bool { return reason() != "" }) {
		return
	}
	web := httpapi.NewServer(cfg.guardAgainstPages(handler), p.log)
	defer web.Close()
	calls := grpcserver.New(grpcserver.Config{
		Unknown: func(method string) error {
			if service, isPeer := strings.CutPrefix(path.Dir(method), "/coordpb."); isPeer { // the caller has the wrong port
				return status.Errorf(codes.Unimplemented, "unknown service coordpb.%s", service)
			}
			return storeerr.Repeatable(method, status.Error(codes.Unavailable, waitsBecause(reason())))
		},
		HTTP: web.Handler, Logger: p.log,
		MaxRequestBytes: cfg.MaxRequestBytes, MaxHeaderBytes: waitingHeaderBytes, MaxStreams: cfg.MaxConcurrentStreams,
		MaxPartialRequests: cfg.budget().unfinished, MaxUnsent: cfg.budget().unsent,
	})
	defer calls.Stop(ctx)
	for _, l := range p.clients {
		defer p.serve(l, p.security.client, places, calls.Serve, web.Serve).Close()
	}
	<-ctx.Done()
}

// waitingHandler returns the HTTP handler of a machine that waits.
func waitingHandler(reason func() string) http.Handler {
	return httpapi.Unavailable(func() string { return waitsBecause(reason()) })
}

func waitsBecause(reason string) string {
	if reason == "" {
		return storeerr.JoiningText
	}
	return storeerr.JoiningText + ": " + reason
}
