package main

import (
	"context"
	"errors"
	"io"
	"log/slog"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/locksmith/action"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/storeerr"
)

// request is one run of a command. Methods that add a time limit pass on a copy.
type request struct {
	*session

	Ctx   context.Context // for all calls to the store
	Args  []string
	Doing string // see command.Doing; a command may add a name to it before it connects
}

func (s *session) newRequest(cmd *cobra.Command, args []string, doing string) request {
	s.cmd = cmd
	return request{session: s, Ctx: cmd.Context(), Args: args, Doing: doing}
}

// arg returns an argument, or "" if there are fewer.
func (r request) arg(i int) string {
	if i >= len(r.Args) {
		return ""
	}
	return r.Args[i]
}

// connect runs f with a client of the store and with the group of the command, and explains its error. It sets no time limit.
func (r request) connect(f func(request) error) error {
	out := io.Discard
	if r.debug {
		out = r.cmd.ErrOrStderr()
	}
	log := slog.New(slog.NewTextHandler(out, nil))
	log.Info(r.Doing, "endpoints", r.client.Endpoints, "group", r.groupName(), "prefix", r.prefix())

	if err := r.checkSettings(r.Doing); err != nil {
		return err
	}
	err := r.withStore(f)
	log.Info("finished", "error", err)
	return r.explain(r.Doing, err)
}

func (r request) withStore(f func(request) error) (err error) {
	r.store, err = slots.NewClient(r.client)
	if err != nil {
		return err
	}
	defer r.store.Close()

	if err := r.chooseGroup(); err != nil {
		return err
	}
	return f(r)
}

// timed runs f within --timeout.
func (r request) timed(f func(request) error) error {
	return r.within(func(ctx context.Context) error {
		r.Ctx = ctx
		return f(r)
	})
}

// call runs f with a client of the store, within --timeout.
func (r request) call(f func(request) error) error {
	return r.connect(func(r request) error { return r.timed(f) })
}

// callGroup is call for a command about one group. Afterwards it looks for signs that the operator has meant another group.
func (r request) callGroup(f func(request) error) error {
	return r.connect(func(r request) error {
		err := r.timed(f)

		// Looking takes more requests, which is in vain if the store does not answer.
		_, isDown := errors.AsType[*diagnose.RefusedError](err)
		if isDown || errors.Is(err, context.DeadlineExceeded) {
			return err
		}
		if _, isExplained := errors.AsType[*failure](err); isExplained {
			return err
		}

		if err != nil && !storeerr.IsAccess(err) {
			if failed := r.inOtherGroup(r.Doing, err); failed != nil {
				return failed
			}
		}
		_, hasAdvice := errors.AsType[*action.Error](err)
		if !hasAdvice && !r.searchesAllGroups() {
			r.warnIfEmpty()
		}
		return err
	})
}
