package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/connectivity"

	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/recipes/connection"
)

// Request is one run of a command. Methods that add a client or a time limit pass on a copy.
type Request struct {
	*Session
	*clientv3.Client // nil outside of Connect, Call, Follow and AskOne

	Ctx            context.Context // for all calls to the cluster
	Cmd            *cobra.Command
	Args           []string
	Stdout, Stderr io.Writer
	WrapsChild     bool // the command runs another program; see UntilInterrupted

	needs Rights // of the command; may be nil
}

func (s *Session) newRequest(cmd *cobra.Command, args []string) Request {
	return Request{Session: s, Ctx: cmd.Context(), Cmd: cmd, Args: args, Stdout: cmd.OutOrStdout(), Stderr: cmd.ErrOrStderr()}
}

// Changed reports whether the user has set a flag.
func (r Request) Changed(flag string) bool { return r.Cmd.Flags().Changed(flag) }

// Arg returns an argument, or "" if there are fewer.
func (r Request) Arg(i int) string {
	if i >= len(r.Args) {
		return ""
	}
	return r.Args[i]
}

// Notef writes a line to standard error.
func (r Request) Notef(format string, args ...any) { fmt.Fprintf(r.Stderr, format+"\n", args...) }

// WarnOfMember calls warning and prints its text, at most once for each member.
func (r Request) WarnOfMember(id uint64, warning func() string) {
	if _, warned := r.warnedOf.LoadOrStore(id, true); !warned {
		r.Notef("Warning: %s", warning())
	}
}

// SayBack is Notef for what a command has understood. It is silent in the formats for programs.
func (r Request) SayBack(format string, args ...any) {
	if r.IsForPeople() {
		r.Notef(format, args...)
	}
}

// IsForPeople reports whether the output format is simple or table.
func (r Request) IsForPeople() bool { return r.Format == "simple" || r.Format == "table" }

// Connect runs f with a client for all endpoints, and closes the client afterwards. It sets no time limit.
func (r Request) Connect(f func(Request) error) error { return r.ConnectTo(r.Addresses, f) }

// ConnectTo is Connect for chosen endpoints.
func (r Request) ConnectTo(endpoints []string, f func(Request) error) (err error) {
	if r.Client, err = r.newOwnClient(endpoints); err != nil {
		return err
	}
	defer r.Close() // a broken connection does not matter once the response is here
	return f(r)
}

// newOwnClient is NewClient for the request. A command that wraps another adds its start to each run of that, so it saves
// what it can.
func (r Request) newOwnClient(endpoints []string) (*clientv3.Client, error) {
	cfg, err := r.Config()
	if err != nil {
		return nil, err
	}
	if r.WrapsChild {
		cfg.DialOptions = slices.Concat(cfg.DialOptions, connection.Brief())
	}
	return r.NewClientWith(cfg, endpoints...)
}

// Timed runs f with a context that ends after the command timeout.
func (r Request) Timed(f func(Request) error) error {
	defer r.Within(r.CommandTimeout)()
	return f(r)
}

// TimedCall is Timed for a function with a result.
func TimedCall[T any](r Request, call func(Request) (T, error)) (T, error) {
	defer r.Within(r.CommandTimeout)()
	return call(r)
}

// Call runs f with a client for all endpoints, within the command timeout.
func (r Request) Call(f func(Request) error) error {
	return r.Connect(func(r Request) error { return r.Timed(f) })
}

// Follow runs f with a client until the user interrupts it, which is its normal end, or until it returns.
func (r Request) Follow(f func(Request) error) error {
	return r.Connect(func(r Request) error {
		defer r.UntilInterrupted()()
		if err := f(r); r.Ctx.Err() == nil {
			return err
		}
		return nil
	})
}

// Within lets the context end after d, or with stop.
func (r *Request) Within(d time.Duration) (stop func()) {
	r.Ctx, stop = context.WithTimeout(r.Ctx, d)
	return stop
}

// UntilRefused lets the context end if no server has listened at any endpoint for the timeout, or with stop.
func (r *Request) UntilRefused(timeout time.Duration, endpoints ...string) (stop func()) {
	r.Ctx, stop = diagnose.UntilRefused(r.Ctx, endpoints, timeout)
	return stop
}

// cleanupTimeout is how long an interrupted command ignores further signals, so that it can release what it holds. timeout(1) sends
// its signal twice.
const cleanupTimeout = 5 * time.Second

// UntilInterrupted lets SIGINT and SIGTERM cancel the context, until stop. If coordctl was started with SIGINT ignored and
// runs a child, the signal stays ignored, so that the child inherits that.
func (r *Request) UntilInterrupted() (stop func()) {
	signals := []os.Signal{syscall.SIGTERM}
	if !r.WrapsChild || !signal.Ignored(os.Interrupt) {
		signals = append(signals, os.Interrupt)
	}
	ctx, restore := signal.NotifyContext(r.Ctx, signals...)
	r.Ctx = ctx
	return func() {
		if ctx.Err() != nil {
			time.AfterFunc(cleanupTimeout, restore)
			return
		}
		restore()
	}
}

// BeginLong prepares an operation that may take minutes in a large store. The client must connect within the command
// timeout; the operation itself has no deadline, unless --command-timeout sets one. After an error, nothing has begun.
func (r *Request) BeginLong() error {
	conn := r.ActiveConnection()
	conn.Connect()
	for state := conn.GetState(); state != connectivity.Ready; state = conn.GetState() {
		if !conn.WaitForStateChange(r.Ctx, state) {
			return r.Ctx.Err()
		}
	}
	if !r.Changed("command-timeout") {
		r.Ctx = r.Cmd.Context()
	}
	return nil
}

// ErrorOf returns only the error of a call.
func ErrorOf[T any](_ T, err error) error { return err }
