package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/connectivity"

	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/cmd/internal/supervisor"
	"github.com/coordd/coordd/recipes"
)

// request is one run of a command. Methods that add a client or a time limit pass on a copy.
type request struct {
	*session
	*clientv3.Client                  // nil outside of connect
	owner            *recipes.Session // of what the command acquires; nil outside of holding
	ctx              context.Context
	cmd              *cobra.Command
	args             []string
	stdout, stderr   io.Writer
	holdsNothing     bool // see holdingNothing

	wrapsChild bool                 // see wrapping
	terminal   *supervisor.Terminal // nil outside of wrapping, and without a controlling terminal
}

func (s *session) newRequest(cmd *cobra.Command, args []string) request {
	return request{session: s, ctx: cmd.Context(), cmd: cmd, args: args, stdout: cmd.OutOrStdout(), stderr: cmd.ErrOrStderr()}
}

// changed reports whether the user has set a flag.
func (r request) changed(flag string) bool { return r.cmd.Flags().Changed(flag) }

// arg returns an argument, or "" if there are fewer.
func (r request) arg(i int) string {
	if i >= len(r.args) {
		return ""
	}
	return r.args[i]
}

// notef writes a line to standard error.
func (r request) notef(format string, args ...any) { fmt.Fprintf(r.stderr, format+"\n", args...) }

// sayBack is notef for what a command has understood. It is silent in the formats for programs.
func (r request) sayBack(format string, args ...any) {
	if r.isForPeople() {
		r.notef(format, args...)
	}
}

func (r request) isForPeople() bool { return r.format == "simple" || r.format == "table" }

// connect runs f with a client for the endpoints.
func (r request) connect(endpoints []string, f func(request) error) (err error) {
	if r.Client, err = r.client(endpoints...); err != nil {
		return err
	}
	defer r.Close() // a broken connection does not matter once the response is here
	return f(r)
}

// timed runs f with a context that ends after the command timeout.
func (r request) timed(f func(request) error) error {
	defer r.within(r.commandTimeout)()
	return f(r)
}

// timedCall is timed for a function with a result.
func timedCall[T any](r request, call func(request) (T, error)) (T, error) {
	defer r.within(r.commandTimeout)()
	return call(r)
}

// call runs f with a client for all endpoints, within the command timeout.
func (r request) call(f func(request) error) error {
	return r.connect(r.endpoints, func(r request) error { return r.timed(f) })
}

// follow runs f with a client until the user interrupts it, which is its normal end, or until it returns.
func (r request) follow(f func(request) error) error {
	return r.connect(r.endpoints, func(r request) error {
		defer r.untilInterrupted()()
		if err := f(r); r.ctx.Err() == nil {
			return err
		}
		return nil
	})
}

// within lets the context end after d, or with stop.
func (r *request) within(d time.Duration) (stop func()) {
	r.ctx, stop = context.WithTimeout(r.ctx, d)
	return stop
}

// untilRefused lets the context end if no server has listened at any endpoint for the timeout, or with stop.
func (r *request) untilRefused(timeout time.Duration, endpoints ...string) (stop func()) {
	r.ctx, stop = diagnose.UntilRefused(r.ctx, endpoints, timeout)
	return stop
}

// cleanupTimeout is how long an interrupted command ignores further signals, so that it can release what it holds. timeout(1) sends
// its signal twice.
const cleanupTimeout = 5 * time.Second

// untilInterrupted lets SIGINT and SIGTERM cancel the context, until stop. If coordctl was started with SIGINT ignored and
// runs a child, the signal stays ignored, so that the child inherits that.
func (r *request) untilInterrupted() (stop func()) {
	signals := []os.Signal{syscall.SIGTERM}
	if !r.wrapsChild || !signal.Ignored(os.Interrupt) {
		signals = append(signals, os.Interrupt)
	}
	ctx, restore := signal.NotifyContext(r.ctx, signals...)
	r.ctx = ctx
	return func() {
		if ctx.Err() != nil {
			time.AfterFunc(cleanupTimeout, restore)
			return
		}
		restore()
	}
}

// beginLong prepares an operation that may take minutes in a large store. The client must connect within the command
// timeout; the operation itself has no deadline, unless --command-timeout sets one. After an error, nothing has begun.
func (r *request) beginLong() error {
	conn := r.ActiveConnection()
	conn.Connect()
	for state := conn.GetState(); state != connectivity.Ready; state = conn.GetState() {
		if !conn.WaitForStateChange(r.ctx, state) {
			return r.ctx.Err()
		}
	}
	if !r.changed("command-timeout") {
		r.ctx = r.cmd.Context()
	}
	return nil
}
