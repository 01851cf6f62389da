package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/cmd/internal/plain"
	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/human"
)

// NoLeaderAdvice is the hint for a member without a leader.
const NoLeaderAdvice = "the member has no leader, because most members are down or it cannot reach them; " +
	"`coordctl status` names those that are missing"

const interruptedAdvice = "a member is down or slow, or it starts or stops; a change may still take effect; `coordctl endpoint health --cluster` checks the members"

// AdviceTimeout limits a request that only adds a detail to a hint or a warning.
const AdviceTimeout = 500 * time.Millisecond

// LoginError is why a client could not be created.
type LoginError struct{ error }

func (e LoginError) Unwrap() error { return e.error }

// Explain adds the reason to the error of a request that got no response.
func (r Request) Explain(err error) error {
	if _, explained := exit.AdviceOf(err); err == nil || explained {
		return err
	}
	code, hasCode := exit.ExplicitCode(err)
	if hasCode && code != exit.BadConnection {
		return err // the command knows the cause
	}
	if refused, ok := errors.AsType[*diagnose.RefusedError](context.Cause(r.Ctx)); ok && (IsCanceled(err) || IsUnreachable(err)) {
		err = refused
		if hasCode {
			err = exit.WithCode(code, refused)
		}
		return exit.WithAdvice(err, "start the server, or correct --endpoints"+r.folderOrigin())
	}
	if r.Ctx.Err() != nil || !IsUnreachable(err) {
		return err
	}
	if missing := r.DiagnoseSecret(r.Ctx, r.Addresses...); missing != nil {
		if hasCode {
			return exit.WithCode(code, missing)
		}
		return missing
	}
	likely := fmt.Sprintf("the server did not finish within %v, but may still do so; allow more time with --command-timeout",
		human.Duration(r.CommandTimeout))
	if status.Code(err) == codes.Unavailable { // also a timeout of the server, which --command-timeout does not change
		likely = interruptedAdvice
	} else if _, ok := errors.AsType[LoginError](err); ok {
		likely = fmt.Sprintf("the login took longer than %v; allow more time with --dial-timeout", human.Duration(r.spec.DialTimeout))
	}
	return exit.WithAdvice(err, cmp.Or(r.DiagnoseCluster(r.Ctx), likely))
}

func (r Request) warnIfUnreachable() {
	if why := r.DiagnoseCluster(r.Ctx); why != "" {
		r.SayWhyWaiting(why)
	}
}

// SayWhyWaiting prints why the cluster does not answer, unless that is what it printed last.
func (r Request) SayWhyWaiting(why string) {
	if r.WaitsQuietly {
		return
	}
	if last := r.lastWaitReason.Swap(&why); last == nil || *last != why {
		r.Notef("Warning: still waiting for an answer: %s", plain.Text(why))
	}
}

// IsCanceled reports whether err says that the client or the server canceled a request.
func IsCanceled(err error) bool {
	return storeerr.KindOf(err) == storeerr.Canceled
}

// DiagnoseCluster returns why no response can arrive: no connection, no leader, or a machine that waits. It returns "" if it finds
// none of these.
func (s *Session) DiagnoseCluster(ctx context.Context) (why string) {
	cfg, err := s.Config()
	if err != nil {
		return "" // the same settings worked before
	}
	if missing := s.DiagnoseSecret(ctx, s.Addresses...); missing != nil {
		return missing.Error() + "; " + Advise(missing)
	}
	answering, problems := diagnose.ProbeAll(ctx, s.Addresses, cfg.TLS)
	if len(answering) == 0 && s.SecretFile == secret.DefaultFile {
		return problems + "; coordctl uses " + s.SecretFile + ", unless --endpoints begin with http://"
	}
	if len(answering) == 0 {
		return problems + "; check --endpoints" + s.folderOrigin()
	}
	c, err := s.NewClientWithoutLogin(cfg)
	if err != nil {
		return ""
	}
	defer c.Close()
	for _, endpoint := range answering {
		switch err := checkLeader(ctx, c, endpoint); {
		case err == nil:
			return ""
		case storeerr.Is(err, rpctypes.ErrNoLeader):
			why = NoLeaderAdvice
		case IsJoining(err):
			why = endpoint + ": " + err.Error()
		}
	}
	return why
}

// checkLeader returns nil if the member at an endpoint has a leader. It needs no login, which would fail without one:
// a member refuses a call that requires a leader before it asks who calls.
func checkLeader(ctx context.Context, c *clientv3.Client, endpoint string) error {
	conn, err := c.Dial(endpoint)
	if err != nil {
		return err
	}
	defer conn.Close()

	// c.Status would repeat the refused call until its deadline, and lose the reason.
	ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(ctx), AdviceTimeout)
	defer cancel()
	member, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
	switch {
	case storeerr.IsAccess(err):
		return nil
	case err == nil && member.GetLeader() == 0:
		return rpctypes.ErrNoLeader
	}
	return err
}

// OutagePause is the delay between two tries while the cluster does not answer.
const OutagePause = time.Second
