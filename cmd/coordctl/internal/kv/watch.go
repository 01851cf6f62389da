package kv

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
	"github.com/coordd/coordd/recipes/retry"
)

func watchCommand(f *pflag.FlagSet) cli.Command {
	w := bindWatch(f)
	interactive := f.BoolP("interactive", "i", false, "read commands from standard input, one per line: watch with its arguments, or progress")
	return cli.Command{
		Use:   "watch <key> [range_end] [-- exec-command arg1 arg2 ...]",
		Short: "Print changes to keys as they happen",
		Long: `Print changes to a key or a range of keys until interrupted. With --rev, the command first prints the changes since that
revision. It fails if a compaction has deleted them. It also fails when the cluster is restored from a backup.

Write a command after -- to run it for each change, one run after the other. Its environment describes the change:
ETCD_WATCH_REVISION, ETCD_WATCH_EVENT_TYPE, ETCD_WATCH_KEY and ETCD_WATCH_VALUE. The last three are quoted as in Go. If the
command fails, watch ends with an error.

You can also set the key in COORDCTL_WATCH_KEY and COORDCTL_WATCH_RANGE_END, or in the same names with ETCDCTL_.`,
		Example: `  coordctl watch greeting
  coordctl watch --prefix /services/ --rev 1200 -w json
  coordctl watch --prefix /config/ --since 1h
  coordctl watch --prefix /config/ -- systemctl reload web
  coordctl watch -i                         # then type: watch --prefix /services/`,
		LongRunning: true,
		Formats:     output.MessageFormats,
		Needs:       cli.NeedsRange(cli.Read),
		Args:        cli.AnyArguments.Naming(cli.Key, cli.Key),
		Run: func(r cli.Request) error {
			if *interactive {
				return r.Follow(watchInteractively)
			}
			if err := w.parse(r, r.Args, r.Cmd.ArgsLenAtDash()); err != nil {
				return err
			}
			return r.Follow(w.follow)
		},
	}
}

// watch describes what to watch and which command to run.
type watch struct {
	keys             cli.KeyRange
	rev              int64
	since            *pflag.Flag
	prevKV, progress bool
	interactive      bool // the user asks for progress notifications

	// Set by parse.
	from    time.Time // of since
	command []string  // runs for each change; may be empty
}

// bindWatch adds the flags of watch, on the command line and in its interactive mode.
func bindWatch(f *pflag.FlagSet) *watch {
	w := new(watch)
	w.keys.BindPrefix(f)
	f.Int64Var(&w.rev, "rev", 0, "first revision to print; 0 prints only new changes")
	f.String("since", "", "first print the changes since this time: 1h, '10 minutes ago' or 2026-12-22T10:00")
	w.since = f.Lookup("since")
	f.BoolVar(&w.prevKV, "prev-kv", false, "also print the value before each change")
	f.BoolVar(&w.progress, "progress-notify", false, "also print the current revision from time to time while nothing changes")
	return w
}

// parse reads the keys and the command from args. dash is the number of arguments before "--", or negative without
// "--".
func (w *watch) parse(r cli.Request, args []string, dash int) error {
	if dash >= 0 {
		args, w.command = args[:dash], args[dash:]
		if len(w.command) == 0 {
			return exit.BadArguments("bad number of arguments (found separator --, but no commands)")
		}
	}
	keys, err := watchedByEnvironment()
	if err != nil {
		return err
	}
	if len(keys) > 0 && len(args) > 0 {
		return exit.BadArguments("watch: give the key either in the environment (%q) or as an argument (%q)", keys[0], args)
	}
	err = w.keys.Parse("watch", slices.Concat(args, keys))
	switch {
	case err != nil || !w.since.Changed:
	case w.rev != 0:
		err = exit.BadArguments("watch: use either --since or --rev")
	default:
		w.from, err = r.PastTime("since", w.since.Value.String())
	}
	return err
}

// watchedByEnvironment returns the key, and the range end if there is one, from the environment.
func watchedByEnvironment() ([]string, error) {
	for _, prefix := range []string{"COORDCTL_", "ETCDCTL_"} {
		key, end := os.Getenv(prefix+cli.WatchKeyVariable), os.Getenv(prefix+cli.WatchRangeEndVariable)
		switch {
		case key == "" && end != "":
			return nil, exit.BadArguments("%s%s is empty but got %s%s=%q", prefix, cli.WatchKeyVariable, prefix, cli.WatchRangeEndVariable, end)
		case end != "":
			return []string{key, end}, nil
		case key != "":
			return []string{key}, nil
		}
	}
	return nil, nil
}

// follow prints events and runs the command for each one, until the context ends or the server cancels the watch. It
// goes on after a renewal of its credentials, and if only its own member has lost the leader.
func (w *watch) follow(r cli.Request) error {
	if w.since.Changed {
		revision, err := revisionSince(r, w.from)
		if err != nil {
			return err
		}
		w.rev = revision
	}

	guard := guardAgainstRestore(r, w.keys.Key)
	defer guard.stop(nil)
	if !w.interactive {
		go requestProgress(clientv3.WithRequireLeader(guard.ctx), r.Watcher)
	}

	for {
		reason, err := w.printChanges(r, guard)
		if err != nil || r.Ctx.Err() != nil {
			return err
		}
		if guard.isRestored() {
			return exit.WithAdvice(exit.WithCode(exit.Interrupted, errRestored), "read the keys again, and start a new watch")
		}
		if storeerr.IsTransient(reason) && w.tryRead(r) == nil {
			retry.Sleep(r.Ctx, cli.OutagePause)
			continue
		}
		if storeerr.KindOf(reason) == storeerr.Other { // etcd's client drops a refusal, or keeps only its text
			mayBeRenewal := r.Folder != "" && errors.Is(reason, errNoReason)
			switch err := w.tryRead(r); {
			case storeerr.IsAccess(err):
				reason = err
			case err == nil && mayBeRenewal: // the read has logged in with a new password
				continue
			}
		}
		return exit.WithCode(exit.Interrupted, fmt.Errorf("watch is canceled by the server (%w)", reason))
	}
}

var errNoReason = errors.New("no reason given")

// printChanges watches once, and returns the reason why the server has canceled the watch. It advances w.rev past what it
// has printed.
func (w *watch) printChanges(r cli.Request, guard *restoreGuard) (reason, err error) {
	changes := r.Watch(clientv3.WithRequireLeader(guard.ctx), w.keys.Key, clientv3.WithRange(w.keys.End), clientv3.WithRev(w.rev),
		clientv3.WithCreatedNotify(), cli.OptionIf(w.prevKV, clientv3.WithPrevKV()), cli.OptionIf(w.progress, clientv3.WithProgressNotify()))
	reason = errNoReason
	for resp := range changes {
		guard.saw(resp.Header.GetRevision())
		guard.checkCompacted(r, w.keys.Key, resp.CompactRevision)
		switch {
		case guard.ctx.Err() != nil:
			return reason, nil
		case resp.Canceled:
			reason = resp.Err()
		case resp.Created:
			w.rev = cmp.Or(w.rev, resp.Header.GetRevision()+1)
			continue
		case resp.IsProgressNotify():
			w.rev = max(w.rev, resp.Header.GetRevision()+1)
			if !w.progress && !w.interactive {
				continue
			}
		}
		if err := r.Print(watchResult(&resp)); err != nil {
			return nil, err
		}
		for _, event := range resp.Events {
			if err := w.run(r, resp.Header.GetRevision(), event); err != nil {
				return nil, err
			}
			w.rev = event.GetKv().GetModRevision() + 1
		}
	}
	return reason, nil
}

// tryRead fails if no member has a leader, or the user may not read the watched keys. It waits as long as the client
// waits for a new password.
func (w *watch) tryRead(r cli.Request) error {
	for {
		err := r.Timed(func(r cli.Request) error {
			return cli.ErrorOf(recipes.Hedge(r.Ctx, r.Client, func(ctx context.Context) (*clientv3.GetResponse, error) {
				return r.Get(ctx, w.keys.Key, clientv3.WithRange(w.keys.End), clientv3.WithCountOnly())
			}))
		})
		awaitsPassword := storeerr.IsTransient(err) && storeerr.Is(err, rpctypes.ErrAuthFailed)
		if !awaitsPassword || r.Ctx.Err() != nil {
			return err
		}
	}
}

func (w *watch) run(r cli.Request, rev int64, event *clientv3.Event) error {
	if len(w.command) == 0 {
		return nil
	}
	child := exec.CommandContext(r.Ctx, w.command[0], w.command[1:]...)
	child.Stdout, child.Stderr = r.Stdout, r.Stderr
	child.Env = append(os.Environ(),
		fmt.Sprintf("ETCD_WATCH_REVISION=%d", rev),
		fmt.Sprintf("ETCD_WATCH_EVENT_TYPE=%q", event.GetType()),
		fmt.Sprintf("ETCD_WATCH_KEY=%q", event.GetKv().GetKey()),
		fmt.Sprintf("ETCD_WATCH_VALUE=%q", event.GetKv().GetValue()))
	if err := child.Run(); err != nil {
		return fmt.Errorf("command %q error (%w)", w.command, err)
	}
	return nil
}

func watchResult(resp *clientv3.WatchResponse) output.Result {
	m := &pb.WatchResponse{Header: resp.Header, Events: resp.Events, CompactRevision: resp.CompactRevision, Canceled: resp.Canceled, Created: resp.Created}
	return output.Result{JSON: resp, Message: m, Text: func(t *output.Text) {
		t.Header(resp.Header)
		if resp.IsProgressNotify() {
			t.Linef("progress notify: %d", resp.Header.GetRevision())
		}
		for _, event := range resp.Events {
			t.Line(event.GetType().String())
			t.Field("Type", event.GetType())
			t.Previous(event.GetPrevKv())
			t.Pair(event.GetKv())
			t.KeyValue("", event.GetKv())
		}
	}}
}

// watchInteractively executes the lines of standard input until interrupted. The end of the input is an error, as in
// etcdctl, and also ends the watches.
func watchInteractively(r cli.Request) error {
	ctx, end := context.WithCancelCause(r.Ctx)
	r.Ctx = ctx
	go func() {
		for in := bufio.NewReaderSize(r.Cmd.InOrStdin(), input.MaxTextBytes); ; {
			line, err := readLine(in)
			if err != nil {
				end(exit.WithCode(exit.InvalidInput, fmt.Errorf("error reading watch request line: %w", err)))
				return
			}
			if err := interpret(r, line, end); err != nil {
				r.Notef("Invalid command %s (%v)", strings.TrimSuffix(line, "\n"), err)
			}
		}
	}()
	<-ctx.Done()
	return context.Cause(ctx)
}

// readLine reads a line of standard input, which must fit into the reader's buffer.
func readLine(in *bufio.Reader) (string, error) {
	line, err := in.ReadSlice('\n')
	if errors.Is(err, bufio.ErrBufferFull) {
		return "", fmt.Errorf("a line of standard input is longer than %s", human.Size(int64(in.Size())))
	}
	return string(line), err
}

// interpret executes one line. It starts a watch in the background; if the watch's command fails, it calls end.
func interpret(r cli.Request, line string, end context.CancelCauseFunc) error {
	words, err := SplitWords(line)
	switch {
	case err != nil:
		return err
	case len(words) == 0:
		return errors.New("use watch or progress")
	case words[0] == "progress":
		return r.RequestProgress(clientv3.WithRequireLeader(r.Ctx))
	case words[0] != "watch":
		return errors.New("use watch")
	}
	f := newLineFlags()
	w := bindWatch(f)
	w.interactive = true
	if err := f.Parse(words[1:]); err != nil {
		return err
	}
	if err := w.parse(r, f.Args(), f.ArgsLenAtDash()); err != nil {
		return err
	}
	go func() {
		err := w.follow(r)
		if code, ok := exit.ExplicitCode(err); ok && code == exit.Interrupted {
			r.Notef("%v", err) // the other watches continue
		} else if err != nil {
			end(err)
		}
	}()
	return nil
}
