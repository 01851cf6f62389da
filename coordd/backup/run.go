package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/retry"
	"github.com/coordd/coordd/proto/coordv1"
)

const (
	// lastFileTime is how long Run continues after it was asked to end, so that it saves what was written before.
	lastFileTime = time.Second
	// retryStep is added to the pause after each failure in a row, up to longestRetry.
	retryStep    = 50 * time.Millisecond
	longestRetry = time.Second
	// baseRetry is the pause after a later base has failed.
	baseRetry = time.Minute
)

// Config configures Run.
type Config struct {
	Dir       Dir
	Endpoints []string
	// Connect returns a client for one endpoint. It ends with ctx.
	Connect  func(ctx context.Context, endpoint string) (coordv1.HistoryClient, error)
	Patience time.Duration // with a silent member
	Keep     time.Duration // for Thin, every hour; 0: no thinning
	Logger   *slog.Logger
}

// Run keeps a backup until ctx ends, and then returns nil. If it loses its member, it tries the endpoints in turn. It fails
// if it cannot write, or if members keep refusing it.
func Run(ctx context.Context, cfg Config) error {
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer context.AfterFunc(ctx, func() { time.AfterFunc(lastFileTime, stop) })()
	r := &runner{Config: cfg, logged: map[string]string{}}
	defer r.background.Wait()
	defer stop()
	cfg.Dir.removeParts()
	for i := 0; ctx.Err() == nil; i++ {
		endpoint := cfg.Endpoints[i%len(cfg.Endpoints)]
		err := r.follow(running, endpoint)
		if lost, ok := errors.AsType[memberError](err); ok {
			err = lost.error
		} else if !errors.Is(err, errVanished) {
			return err
		}
		if err := r.retry(ctx, endpoint, err); err != nil {
			return err
		}
	}
	return nil
}

// runner is the state of Run. Its goroutine owns all fields.
type runner struct {
	Config
	failures, refusals int               // since the last response
	logged             map[string]string // the last error of each endpoint, since the last response
	thinned            time.Time
	background         sync.WaitGroup
}

// memberError is a failure of a member or of the connection to it.
type memberError struct{ error }

// retry waits for the next attempt, or returns why there is none.
func (r *runner) retry(ctx context.Context, endpoint string, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	if r.failures++; isRefusal(err) {
		if r.refusals++; r.refusals > len(r.Endpoints) { // one member may lag, or have an earlier release
			return err
		}
	}
	if text := status.Convert(err).Message(); r.logged[endpoint] != text {
		r.logged[endpoint] = text
		r.Logger.Warn("cannot follow this member; trying again", "endpoint", endpoint, "error", text)
	}
	retry.Sleep(ctx, min(time.Duration(r.failures)*retryStep, longestRetry))
	return nil
}

func isRefusal(err error) bool {
	code := status.Code(err)
	if known, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		code = known.Code()
	}
	return slices.Contains([]codes.Code{codes.PermissionDenied, codes.Unauthenticated, codes.InvalidArgument, codes.FailedPrecondition, codes.Unimplemented}, code)
}

// follow records what one member sends, until that fails.
func (r *runner) follow(ctx context.Context, endpoint string) error {
	recorder, err := r.Dir.Record(r.Logger)
	if err != nil {
		return err
	}
	bases := laterBases{recorder: recorder}
	following := false
	return r.record(ctx, endpoint, recorder, func() {
		if !following {
			following, r.failures, r.refusals = true, 0, 0
			clear(r.logged)
			r.Logger.Info("following", "endpoint", endpoint, "series", recorder.series, "revision", recorder.at.GetRevision())
		}
		r.saveBase(ctx, endpoint, &bases)
		r.thin()
	})
}

// record passes the responses of a member to a recorder, and closes that. It calls ended after each file. Failures of the
// member are of type memberError.
func (r *runner) record(ctx context.Context, endpoint string, recorder *Recorder, ended func()) (err error) {
	defer func() {
		if failed := recorder.Close(); failed != nil {
			err = fmt.Errorf("backup: %w", failed)
		}
	}()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(r.Patience, func() { cancel(fmt.Errorf("no answer within %v", r.Patience)) })
	defer silence.Stop()
	var stream coordv1.History_FollowClient
	client, err := r.Connect(ctx, endpoint)
	if err == nil {
		stream, err = client.Follow(ctx, recorder.Request())
	}
	for err == nil {
		var m *coordv1.FollowResponse
		if m, err = stream.Recv(); err != nil {
			break
		}
		silence.Stop()
		m.IdleMillis = min(m.GetIdleMillis(), time.Now().UnixMilli()) // one of the clocks may be wrong
		if err := recorder.Add(m); err != nil {
			return fmt.Errorf("backup: %w", err)
		}
		if m.GetEnd() != nil {
			ended()
		}
		silence.Reset(r.Patience)
	}
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return memberError{err}
}

// laterBases is the state of saveBase.
type laterBases struct {
	recorder *Recorder
	saved    chan *Recorder // gets the recorder of the running base, or nil if it failed; nil: none runs
	notUntil time.Time
}

// saveBase starts to save a base beside the logs if one is due, or takes the result.
func (r *runner) saveBase(ctx context.Context, endpoint string, b *laterBases) {
	select {
	case done := <-b.saved:
		if b.saved = nil; done == nil {
			b.notUntil = time.Now().Add(baseRetry)
		} else {
			b.recorder.base, b.recorder.baseBytes, b.recorder.logBytes = done.base, done.baseBytes, 0
		}
	default:
	}
	if b.saved != nil || !b.recorder.baseDue() || time.Now().Before(b.notUntil) {
		return
	}
	recorder, saved := b.recorder.ForBase(), make(chan *Recorder, 1)
	b.saved = saved
	r.background.Go(func() {
		if err := r.record(ctx, endpoint, recorder, func() {}); err != (memberError{io.EOF}) {
			r.Logger.Warn("cannot save a new base; the logs continue", "endpoint", endpoint, "error", err)
			recorder = nil
		}
		saved <- recorder
	})
}

// thin starts Thin if it is due.
func (r *runner) thin() {
	if r.Keep == 0 || time.Since(r.thinned) < time.Hour {
		return
	}
	r.thinned = time.Now()
	r.background.Go(func() {
		if done, err := r.Dir.Thin(time.Now(), r.Keep); err != nil {
			r.Logger.Warn("cannot thin out the backup", "error", err)
		} else if done != (Thinned{}) {
			r.Logger.Info("thinned out the backup", "deleted", done.Deleted, "joined", done.Joined)
		}
	})
}
