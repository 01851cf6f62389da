package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes"
)

func newLockCommand(s *session) *cobra.Command {
	var o runOptions
	cmd := &cobra.Command{
		Use:   "lock <lockname> [-- exec-command arg1 arg2 ...]",
		Short: "Hold a lock while a command runs, or until interrupted",
		Long: `Hold a lock while a command runs, or until interrupted. coordctl run, etcdctl lock, etcd's library and coordd's recipes
use the same locks. Without a command, coordctl prints the key of the lock when it holds it.

The command gets these variables. Its exit code is coordctl's, or 128 and the number of the signal that ended it.

  ETCD_LOCK_KEY, COORDD_LOCK_KEY  the holder's key in the store
  ETCD_LOCK_REV, COORDD_LOCK_REV  a number that is larger for each later holder

If the lock is lost, coordctl kills the command before another holder can get the lock. The exit code is 1.

The command can read from a terminal, but gets no other standard input. Use coordctl run for that, and for fencing tokens.`,
		Example: `  coordctl lock nightly-backup -- /usr/local/bin/backup --full
  coordctl lock maintenance --ttl 30
  coordctl lock inventory --etcd-layout=false`,
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := s.printer(cmd, rangeResult{})
			if err != nil {
				return err
			}
			if len(args) == 0 {
				return badArguments("lock needs the name of a lock, and may have a command")
			}
			if !o.etcdLayout {
				if p, err = s.printer(cmd, holdResult{}); err != nil {
					return err
				}
			}
			o.lock, o.timeout = args[0], -1
			return s.lock(cmd, p, o, args[1:])
		},
	}
	cmd.Flags().Int64Var(&o.ttlSeconds, "ttl", 10, "seconds until a crashed holder loses the lock")
	cmd.Flags().BoolVar(&o.etcdLayout, "etcd-layout", true, "print the key as etcdctl does; false: the key of coordd's recipes and a fencing token")
	cmd.Flags().BoolVar(&o.yield, "yield", false, yieldUsage)
	return cmd
}

func (s *session) lock(cmd *cobra.Command, p *printer, o runOptions, command []string) error {
	return s.holding(cmd, o.ttlSeconds, func(c *clientv3.Client, held *recipes.Session) error {
		ctx, stop := untilInterrupted(cmd.Context())
		defer stop()
		if len(command) > 0 {
			o.reason = command[0]
		}
		hold, err := o.take(ctx, cmd.ErrOrStderr(), held)
		switch {
		case err != nil:
			return interruptedOr(ctx, err)
		case len(command) > 0:
			return runLocked(cmd, command, o, hold)
		case o.etcdLayout:
			err = showHeld(ctx, c, p, hold.Key())
		default:
			err = p.print(newHoldResult(hold))
		}
		if err != nil {
			return err
		}
		return awaitEnd(ctx, cmd.ErrOrStderr(), hold, o.yield)
	})
}

// holding runs f with a lease that is kept alive. After f it revokes the lease, which releases everything f acquired.
func (s *session) holding(cmd *cobra.Command, ttlSeconds int64, f func(*clientv3.Client, *recipes.Session) error) error {
	c, err := s.client(s.endpoints...)
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(cmd.Context(), s.commandTimeout)
	defer cancel()
	held, err := recipes.NewSession(ctx, c, &recipes.SessionOptions{TTLSeconds: ttlSeconds})
	if err != nil {
		return s.explainUnreachable(cmd.Context(), err)
	}
	return cmp.Or(f(c, held), held.Close())
}

// showHeld prints the key of a hold.
func showHeld(ctx context.Context, c *clientv3.Client, p *printer, key string) error {
	resp, err := c.Get(ctx, key)
	if err != nil {
		return err
	}
	if len(resp.Kvs) == 0 {
		return &endangeredError{fmt.Errorf("the key %s is gone", key)}
	}
	return p.print(rangeResult{(*pb.RangeResponse)(resp), false})
}

// runLocked runs a command as etcdctl does. On a terminal, the command stays in coordctl's process group: Ctrl-C and
// Ctrl-Z reach both, and it can read input. Any other standard input is not passed on, so that a script that reads a
// list line by line and locks for each line does not lose the rest. runLocked returns when the command itself has
// ended, even if its child processes still run.
func runLocked(cmd *cobra.Command, command []string, o runOptions, hold *recipes.Hold) error {
	c := &child{Cmd: newCommand(command), margin: killMargin(o.ttlSeconds), yield: o.yield}
	if isTerminal(os.Stdin) {
		c.Stdin = os.Stdin
	} else {
		c.grouped = true
		ownGroup(c.Cmd)
	}
	c.Stdout, c.Stderr = cmd.OutOrStdout(), cmd.ErrOrStderr()
	c.Env = os.Environ()
	for _, prefix := range []string{"ETCD", "COORDD"} {
		c.Env = append(c.Env, fmt.Sprintf("%s_LOCK_KEY=%s", prefix, hold.Key()), fmt.Sprintf("%s_LOCK_REV=%d", prefix, hold.Header().GetRevision()))
	}
	if !o.etcdLayout {
		c.Env = append(c.Env, "COORDD_TOKEN="+hold.Token().String())
	}
	return c.run(hold, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
}

// childError converts a command's exit status into an exit code.
func childError(err error) error {
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok {
		return err
	}
	if status, ok := exit.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return withCode(128+int(status.Signal()), err)
	}
	return withCode(exit.ExitCode(), err)
}

// await calls f with a context that ends when the user interrupts coordctl, or after the timeout if it is above 0. If the
// context ends f, the exit code is exitNotAcquired; late says what has not happened in time.
func await(ctx context.Context, timeout time.Duration, late string, f func(context.Context) error) error {
	ctx, stop := untilInterrupted(ctx)
	defer stop()
	limited, cancel := ctx, stop
	if timeout > 0 {
		limited, cancel = context.WithTimeout(ctx, timeout)
	}
	defer cancel()
	err := f(limited)
	switch {
	case err != nil && ctx.Err() != nil:
		return withCode(exitNotAcquired, interruptedOr(ctx, err))
	case err != nil && limited.Err() != nil:
		return withCode(exitNotAcquired, fmt.Errorf("%s within %v", late, timeout))
	}
	return err
}

// interruptedOr returns err, or an error about the interruption if ctx has ended.
func interruptedOr(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return errors.New("interrupted while waiting for its turn")
	}
	return err
}

// held is what coordctl holds without running a command: a *recipes.Hold or a *recipes.Leadership.
type held interface {
	Context() context.Context
	ReleaseAsked() <-chan struct{}
	Asker() *recipes.Holder
}

// awaitEnd waits until ctx ends, which is no error, or the hold ends. It prints who asks for a release; with yield, it
// then returns.
func awaitEnd(ctx context.Context, stderr io.Writer, h held, yield bool) error {
	for askedFor := h.ReleaseAsked(); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-h.Context().Done():
			return &endangeredError{whyLost(h)}
		case <-askedFor:
			askedFor = nil
			tellAsked(stderr, h.Asker())
			if yield {
				return nil
			}
		}
	}
}

// whyLost returns why the hold has ended, or nil if it has not. A client that breaks a lock first asks for its release,
// with a reason.
func whyLost(h held) error {
	why := context.Cause(h.Context())
	if asker := h.Asker(); asker != nil && errors.Is(why, recipes.ErrKeyDeleted) {
		return fmt.Errorf("%w (%s)", why, asked(new(text), *asker))
	}
	return why
}

// tellAsked prints who asks for the release of the hold.
func tellAsked(stderr io.Writer, asker *recipes.Holder) {
	fmt.Fprintln(stderr, "coordctl:", asked(new(text), *asker))
}

// holdResult describes a hold: its key in the store, and the fencing token.
type holdResult struct {
	Key      string `json:"key"`
	Revision int64  `json:"revision"`
	Token    string `json:"token"`
}

func newHoldResult(h *recipes.Hold) holdResult {
	return holdResult{Key: h.Key(), Revision: h.Token().Revision(), Token: h.Token().String()}
}

func (r holdResult) simple(t *text) {
	t.line(r.Key)
	t.line(r.Token)
}

func (r holdResult) fields(t *text) {
	t.quoted("Key", r.Key)
	t.field("Revision", r.Revision)
	t.quoted("Token", r.Token)
}
