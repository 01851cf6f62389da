package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/proto/storeerr"
)

const noLeaderAdvice = "the server reaches no leader: it is cut off, or most members are down or cannot reach each other; `coordctl member list --consistency s` lists them, and `coordctl member plan` says who is missing, or has another secret"

const interruptedAdvice = "a member is down or slow, or it starts or stops; a change may still take effect; `coordctl endpoint health --cluster` checks the members"

const adviceTimeout = 500 * time.Millisecond // to ask a server for its leader

// loginError is why a client could not be created.
type loginError struct{ error }

func (e loginError) Unwrap() error { return e.error }

// explain adds the reason to the error of a request that got no response.
func (r request) explain(err error) error {
	if _, explained := errors.AsType[*advisedError](err); err == nil || explained {
		return err
	}
	coded, hasCode := errors.AsType[*exitCodeError](err)
	if hasCode && coded.code != exitBadConnection {
		return err // the command knows the cause
	}
	if refused, ok := errors.AsType[*diagnose.RefusedError](context.Cause(r.ctx)); ok && (canceled(err) || unreachable(err)) {
		err = refused
		if hasCode {
			err = withCode(coded.code, refused)
		}
		return &advisedError{err, "start the server, or correct --endpoints" + r.folderOrigin()}
	}
	if r.ctx.Err() != nil || !unreachable(err) {
		return err
	}
	if missing := r.diagnoseSecret(r.ctx, r.endpoints...); missing != nil {
		if hasCode {
			return withCode(coded.code, missing)
		}
		return missing
	}
	likely := fmt.Sprintf("the server did not finish within %v, but may still do so; allow more time with --command-timeout", r.commandTimeout)
	if status.Code(err) == codes.Unavailable { // also a timeout of the server, which --command-timeout does not change
		likely = interruptedAdvice
	} else if _, ok := errors.AsType[loginError](err); ok {
		likely = fmt.Sprintf("the login took longer than %v; allow more time with --dial-timeout", r.spec.DialTimeout)
	}
	return &advisedError{err, cmp.Or(r.diagnoseCluster(r.ctx), likely)}
}

func (r request) warnIfUnreachable() {
	if why := r.diagnoseCluster(r.ctx); why != "" {
		r.sayWhyWaiting(why)
	}
}

// sayWhyWaiting prints why the cluster does not answer, unless that is what it printed last.
func (r request) sayWhyWaiting(why string) {
	if last := r.lastWaitReason.Swap(&why); last == nil || *last != why {
		r.notef("Warning: still waiting for an answer: %s", why)
	}
}

// canceled reports whether err says that the client or the server canceled a request.
func canceled(err error) bool {
	return storeerr.KindOf(err) == storeerr.Canceled
}

// diagnoseCluster returns why no response can arrive: no connection, no leader, or a machine that waits. It returns "" if it finds
// none of these.
func (s *session) diagnoseCluster(ctx context.Context) (why string) {
	cfg, err := s.shared()
	if err != nil {
		return "" // the same settings worked before
	}
	if missing := s.diagnoseSecret(ctx, s.endpoints...); missing != nil {
		return missing.Error() + "; " + advise(missing)
	}
	answering, problems := diagnose.ProbeAll(ctx, s.endpoints, cfg.TLS)
	if len(answering) == 0 && s.secretFile == secret.DefaultFile {
		return problems + "; coordctl uses " + s.secretFile + ", unless --endpoints begin with http://"
	}
	if len(answering) == 0 {
		return problems + "; check --endpoints" + s.folderOrigin()
	}
	c, err := s.clientWithoutLogin(cfg)
	if err != nil {
		return ""
	}
	defer c.Close()
	for _, endpoint := range answering {
		ctx, cancel := context.WithTimeout(ctx, adviceTimeout)
		member, err := c.Status(ctx, endpoint)
		cancel()
		if err == nil && member.Leader != 0 {
			return ""
		} else if err == nil {
			why = noLeaderAdvice
		} else if isWaitsError(err) {
			why = endpoint + ": " + err.Error()
		}
	}
	return why
}
