package cli

import (
	"context"
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/proto/storeerr"
)

// AskOne calls ask with a client for one endpoint, within the command timeout.
func (r Request) AskOne(endpoint string, ask func(Request) error) error {
	if r.LacksSecret(endpoint) {
		r.Session = r.anonymous(endpoint)
	}
	return r.ConnectTo([]string{endpoint}, func(r Request) error {
		if !r.Changed("command-timeout") {
			defer r.UntilRefused(diagnose.RestartGrace, endpoint)()
		}
		err := r.Timed(func(r Request) error { return clientv3.ContextError(r.Ctx, ask(r)) })
		if refused, ok := errors.AsType[*diagnose.RefusedError](context.Cause(r.Ctx)); ok && err != nil {
			return refused
		}
		if r.LacksSecret(endpoint) && storeerr.Is(err, rpctypes.ErrUserEmpty) {
			return exit.WithAdvice(err, anonymousAdvice)
		}
		if cfg, _ := r.Config(); err != nil && IsUnreachable(err) { // the client uses the same configuration
			if missing := r.DiagnoseSecret(r.Ctx, endpoint); missing != nil {
				return missing
			}
			if why := diagnose.Probe(r.Ctx, endpoint, cfg.TLS); why != nil {
				return exit.WithAdvice(err, fmt.Sprintf("%s: %v", endpoint, why))
			}
		}
		return err
	})
}

// ReportFailure writes what has failed, the error and its advice. It returns exit.ErrReported.
func (r Request) ReportFailure(err error, format string, args ...any) error {
	r.Notef("%s (%v)", fmt.Sprintf(format, args...), err)
	if advice := Advise(r.ExplainRefusal(err)); advice != "" {
		r.Notef("Hint: %s", advice)
	}
	return exit.ErrReported
}
