package etcdapi

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/internal/transport/clientconn"
	"github.com/coordd/coordd/coordd/internal/transport/grpcserver"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/auth"
)

const (
	// batchBytes is approximately how much one watcher of a stream may send before the others get their turn.
	batchBytes = 256 << 10
	// batchWatchers is how many watchers a stream serves before the connection's other streams get their turn.
	batchWatchers = 16
	// progressRetryInterval is the time between attempts to answer a progress request while a watcher starts at a
	// future revision.
	progressRetryInterval = 100 * time.Millisecond
	// invalidWatchID is the watch id in responses that concern no single watcher.
	invalidWatchID = -1
)

func (s *Services) Watch(stream pb.Watch_WatchServer) error {
	ctx, failed := context.WithCancelCause(stream.Context())
	defer failed(nil)
	ws := newWatchStream(ctx, s.Server, stream.Send)
	reply := grpcserver.ReplyOf(ctx)
	ws.user, ws.client, ws.mayWait = s.ClientID(ctx), rpc.ConnOf(ctx), reply.MayWait
	ws.reply, ws.budget = reply, kvcore.NewBudget(reply.Reserve)
	ws.notify = reply.NewTask(func() {
		if ctx.Err() != nil {
			return
		}
		if err := ws.locked(ws.serveReady); err != nil {
			failed(err)
		}
	}).Wake
	defer ws.end()
	defer s.OnChange(ws.notify)()
	go ws.receive(stream.Recv) // ends with the stream, which ends with this call
	// The random part spreads the ticks of streams that began together.
	for ticks := time.Tick(s.ProgressInterval + rand.N(s.ProgressInterval/10+1)); ctx.Err() == nil; {
		select {
		case <-ticks:
			_ = ws.locked(ws.tick) // an error ends the stream
		case <-ctx.Done():
		}
	}
	if err := context.Cause(ctx); !errors.Is(err, context.Canceled) {
		return err
	}
	return rpctypes.ErrGRPCWatchCanceled
}

// watchStream holds the watchers of one gRPC stream. One goroutine at a time handles a request or pulls events from a
// watcher's cursor, and sends the responses. Nothing is queued for a client that does not read.
type watchStream struct {
	*rpc.Server
	ctx     context.Context // of the stream; has the caller's identity
	send    func(*pb.WatchResponse) error
	user    string              // as in ClientID
	client  *clientconn.Address // nil: unknown
	mayWait func()              // lets the connection's other streams continue while this one waits; all watchers share it
	notify  func()              // lets serveReady be called: something is ready, or the stream has failed; must not block
	reply   *grpcserver.Reply   // has the memory for events; nil: they are not counted
	budget  *kvcore.Budget      // reserves it

	serving   sync.Mutex // guards all below
	failed    error      // error that ends the stream
	watchers  map[int64]*watcher
	permitted *auth.Table // the users that all watchers were checked with
	nextID    int64
	progress  progressRequest

	mu    sync.Mutex // guards ready
	ready []*watcher // in order; at most one entry per watcher
}

type watcher struct {
	id             int64
	cursor         *kvcore.Cursor
	fragment       bool
	progressNotify bool
	idle           bool // has sent nothing since the last progress tick
	progressDue    bool // must send a progress response when it has caught up
	queued         bool // is in the ready list; guarded by watchStream.mu
}

// newWatchStream returns a stream that still needs notify, also after each change of users. The caller must call end.
func newWatchStream(ctx context.Context, s *rpc.Server, send func(*pb.WatchResponse) error) *watchStream {
	return &watchStream{Server: s, ctx: ctx, send: send, mayWait: func() {}, watchers: map[int64]*watcher{}}
}

// locked runs f with serving held. An error of f ends the stream. After the end, locked does not run f and returns that
// error.
func (ws *watchStream) locked(f func() error) error {
	if !ws.serving.TryLock() {
		ws.mayWait()
		ws.serving.Lock()
	}
	defer ws.serving.Unlock()
	if ws.failed == nil {
		if ws.failed = f(); ws.failed != nil {
			ws.notify()
		}
	}
	return ws.failed
}

// end ends the stream and its watchers. No watcher can be created after that.
func (ws *watchStream) end() {
	ws.serving.Lock()
	defer ws.serving.Unlock()
	ws.failed = rpctypes.ErrGRPCWatchCanceled
	for _, w := range ws.watchers {
		ws.remove(w)
	}
}

// receive handles requests until the client sends no more or the stream ends. After its last request, the client may
// still receive events.
func (ws *watchStream) receive(recv func() (*pb.WatchRequest, error)) {
	for {
		r, err := recv()
		if errors.Is(err, io.EOF) {
			return
		}
		err = ws.locked(func() error {
			if err != nil {
				return err
			}
			return ws.handle(r)
		})
		if err != nil {
			return
		}
	}
}

// handle ignores an unknown or nil request.
func (ws *watchStream) handle(r *pb.WatchRequest) error {
	switch {
	case r.GetCreateRequest() != nil:
		return ws.create(r.GetCreateRequest())
	case r.GetCancelRequest() != nil:
		return ws.cancel(r.GetCancelRequest().GetWatchId())
	case r.GetProgressRequest() != nil:
		return ws.requestProgress()
	}
	return nil
}

// markReady adds the watcher to the end of the ready list. Cursors call it when they have events.
func (ws *watchStream) markReady(w *watcher) {
	ws.mu.Lock()
	first := len(ws.ready) == 0
	if !w.queued {
		w.queued = true
		ws.ready = append(ws.ready, w)
	}
	ws.mu.Unlock()
	if first {
		ws.notify()
	}
}

// takeReady moves the first ready watchers to a list.
func (ws *watchStream) takeReady(list []*watcher) []*watcher {
	ws.mu.Lock()
	n := min(len(ws.ready), cap(list))
	list = append(list, ws.ready[:n]...)
	clear(ws.ready[:n])
	ws.ready = ws.ready[n:]
	for _, w := range list {
		w.queued = false
	}
	more := len(ws.ready) > 0
	ws.mu.Unlock()
	if more {
		ws.notify()
	}
	return list
}

// serveReady lets some of the ready watchers send.
func (ws *watchStream) serveReady() error {
	if err := ws.cancelForbidden(); err != nil {
		return err
	}
	for _, w := range ws.takeReady(make([]*watcher, 0, batchWatchers)) {
		if ws.watchers[w.id] != w {
			continue
		}
		if err := ws.serve(w); err != nil {
			return err
		}
	}
	return ws.answerProgress()
}

// serve sends the next events of the watcher's cursor. The watcher stays ready until it has caught up. After that,
// its cursor calls markReady.
func (ws *watchStream) serve(w *watcher) error {
	if ws.reply != nil {
		defer ws.reply.Release()
	}
	events, more, err := ws.next(w)
	if errors.Is(err, kvcore.ErrCompacted) {
		canceled := &pb.WatchResponse{WatchId: w.id, Canceled: true, CompactRevision: w.cursor.CompactRevision()}
		canceled.Header = ws.Header(0) // as in etcd, without a revision
		ws.remove(w)
		return ws.send(canceled)
	}
	if err != nil {
		return err
	}
	if err := ws.cancelForbidden(); err != nil || ws.watchers[w.id] != w {
		return err // the events may be newer than the permission to read them
	}
	if more {
		ws.markReady(w)
	}
	reached := w.cursor.Revision()
	if len(events) > 0 {
		w.idle, w.progressDue = false, false
		response := &pb.WatchResponse{Header: ws.Header(reached), WatchId: w.id, Events: events}
		if w.fragment {
			return sendFragments(ws.send, response, ws.MaxRequestBytes)
		}
		return ws.send(response)
	}
	if w.progressDue && !more && reached >= w.cursor.StartRevision() {
		w.progressDue = false
		return ws.send(&pb.WatchResponse{Header: ws.Header(reached), WatchId: w.id})
	}
	return nil
}

// next returns the next events of a watcher. If there is no memory for old values, it waits before it reads them: one
// revision can have any size.
func (ws *watchStream) next(w *watcher) (events []*mvccpb.Event, more bool, err error) {
	read := func() (err error) {
		events, more, err = w.cursor.NextWithin(batchBytes, ws.budget)
		return err
	}
	if err = read(); errors.Is(err, grpcserver.ErrNoMemory) {
		ws.mayWait()
		err = ws.reply.InTurn(ws.ctx, read)
	}
	return events, more, err
}

// cancelForbidden cancels watchers that their user may not have after a change of users, roles or permissions.
func (ws *watchStream) cancelForbidden() error {
	table := ws.Store.Auth()
	if table == ws.permitted {
		return nil
	}
	for _, w := range ws.watchers {
		key, end := w.cursor.Range()
		_, _, err := ws.Authorize(ws.ctx, &pb.WatchCreateRequest{Key: key, RangeEnd: end})
		if rpc.IsRefusal(err) {
			ws.remove(w)
			err = ws.send(&pb.WatchResponse{Header: ws.Header(ws.Store.Revision()), WatchId: w.id, Canceled: true, CancelReason: rpc.WireError(err).Error()})
		}
		if err != nil {
			return err
		}
	}
	ws.permitted = table
	return nil
}

func (ws *watchStream) remove(w *watcher) {
	delete(ws.watchers, w.id)
	w.cursor.Close()
	ws.Limits.Watches.Release(ws.user, 1)
	ws.Limits.ConnWatches.Release(ws.client, 1)
}
