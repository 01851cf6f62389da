package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/cmd/reach"
)

// patientCommands wait for events, for their turn or for input, so they also wait for a cluster that does not run yet.
var patientCommands = []string{
	"watch", "lease keep-alive", "make-mirror", "run", "lock", "elect", "semaphore acquire", "barrier wait", "barrier enter", "latch wait",
	"backup run",
}

// failEarly wraps the commands below root. They fail soon if no server listens at any endpoint, except patient commands
// and those with --command-timeout. It also makes their errors explain why no response came; patient commands warn.
func (s *session) failEarly(root *cobra.Command) {
	for _, c := range root.Commands() {
		s.failEarly(c)
		if c.RunE == nil || c.Annotations[offline] != "" {
			continue
		}
		run := c.RunE
		c.RunE = func(cmd *cobra.Command, args []string) error {
			path := strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" ")
			if slices.Contains(patientCommands, path) {
				defer time.AfterFunc(s.commandTimeout, func() {
					if why := s.obstacle(cmd.Context()); why != "" {
						fmt.Fprintln(cmd.ErrOrStderr(), "Warning: still waiting for an answer:", why)
					}
				}).Stop()
			} else if !cmd.Flags().Changed("command-timeout") {
				ctx, stop := reach.UntilRefused(cmd.Context(), s.endpoints, reach.Patience)
				defer stop()
				cmd.SetContext(ctx)
			}
			err := run(cmd, args)
			if login, ok := errors.AsType[*exitCodeError](err); ok && login.code == exitBadConnection { // a failed login
				return s.explain(cmd.Context(), err, fmt.Sprintf("the login took longer than %v; allow more time with --dial-timeout", s.spec.DialTimeout))
			}
			return s.explainUnreachable(cmd.Context(), err)
		}
	}
}

const noLeaderAdvice = "the cluster has no leader: most of its members are down or cannot reach each other; `coordctl member list --consistency s` lists them"

const adviceTime = 500 * time.Millisecond // to ask a server for its leader

// explainUnreachable adds the reason to the error of a request that got no response.
func (s *session) explainUnreachable(ctx context.Context, err error) error {
	return s.explain(ctx, err, fmt.Sprintf("the server did not finish within %v, but may still do so; allow more time with --command-timeout", s.commandTimeout))
}

// explain does the work of explainUnreachable; slow is the advice if the server is only slow.
func (s *session) explain(ctx context.Context, err error, slow string) error {
	if _, explained := errors.AsType[*advisedError](err); err == nil || explained {
		return err
	}
	coded, hasCode := errors.AsType[*exitCodeError](err)
	if hasCode && coded.code != exitBadConnection {
		return err // the command knows the cause
	}
	if refused, ok := errors.AsType[*reach.RefusedError](context.Cause(ctx)); ok && (canceled(err) || unreachable(err)) {
		err = refused
		if hasCode {
			err = withCode(coded.code, refused)
		}
		return &advisedError{err, "start the server, or correct --endpoints"}
	}
	if ctx.Err() != nil || !unreachable(err) {
		return err
	}
	return &advisedError{err, cmp.Or(s.obstacle(ctx), slow)}
}

// canceled reports whether err says that the client or the server canceled a request.
func canceled(err error) bool {
	return errors.Is(err, context.Canceled) || status.Code(err) == codes.Canceled
}

// obstacle returns why no response can arrive: no connection, or no leader. It returns "" if it finds neither.
func (s *session) obstacle(ctx context.Context) string {
	cfg, err := s.config(s.endpoints)
	if err != nil {
		return "" // the same settings worked before
	}
	answering, obstacles := reach.Survey(ctx, s.endpoints, cfg.TLS)
	if len(answering) == 0 {
		return obstacles + "; check --endpoints"
	}
	cfg.Username, cfg.Password = "", "" // a login needs a quorum
	if !hasLeader(ctx, *cfg, answering) {
		return noLeaderAdvice
	}
	return ""
}

// hasLeader reports whether a server knows a leader. It returns true if no server responds.
func hasLeader(ctx context.Context, cfg clientv3.Config, endpoints []string) bool {
	c, err := clientv3.New(cfg)
	if err != nil {
		return true
	}
	defer c.Close()
	leaderless := false
	for _, endpoint := range endpoints {
		ctx, cancel := context.WithTimeout(ctx, adviceTime)
		member, err := c.Status(ctx, endpoint)
		cancel()
		if err == nil && member.Leader != 0 {
			return true
		}
		leaderless = leaderless || err == nil
	}
	return !leaderless
}
