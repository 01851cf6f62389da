package recipes

import (
	"context"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/retry"
)

// sharedWatch watches the keys of a session's entries on one stream, with two goroutines for all of them: each watch of
// etcd's client would need two. It is for a session that isDirect.
type sharedWatch struct {
	session *Session
	started atomic.Bool // whether run was started
	added   chan *ownWatch
}

// add returns when a stream has taken the watch, or its entry has ended.
func (w *sharedWatch) add(own *ownWatch) {
	if !w.started.Swap(true) {
		w.session.spawn(w.run)
	}
	select {
	case w.added <- own:
	case <-own.entry.ctx.Done():
	}
}

// run keeps a stream open until the session ends.
func (w *sharedWatch) run() {
	s := w.session
	for backoff := time.Duration(0); retry.Sleep(s.ctx, backoff); backoff = rewatchDelay {
		o := &ownStream{
			sharedWatch: w, watchStream: newWatchStream(s.ctx, 0), creating: make(chan pendingWatch, maxCreating), unwanted: make(chan int64),
		}
		opened := o.unanswered(s.requestTimeout(), o.end) // a member that hangs may not even answer the login
		stream, err := pb.NewWatchClient(s.client.ActiveConnection()).Watch(o.ctx)
		opened()
		if err == nil && s.spawn(func() { o.send(stream) }) {
			o.receive(stream)
		}
		o.end()
	}
}

// maxCreating bounds how many requests for watches are unanswered.
const maxCreating = 128

// ownStream is one stream of a sharedWatch.
type ownStream struct {
	*sharedWatch
	*watchStream
	creating chan pendingWatch // from send to receive, in the order of the answers; closed when send has returned
	unwanted chan int64        // the store's numbers of watches to cancel
}

// pendingWatch is a request for a watch that is not answered yet. Without own, it only tests the stream: a member that is
// stopped or behind, or whose machine has failed, breaks no connection.
type pendingWatch struct {
	own      *ownWatch
	answered func()
}

// send sends requests until the stream ends.
func (o *ownStream) send(stream pb.Watch_WatchClient) {
	defer close(o.creating)
	defer o.end()
	test := time.Tick(o.session.checkPeriod())
	for err := error(nil); err == nil; {
		select {
		case own := <-o.added:
			err = o.create(stream, own, &pb.WatchCreateRequest{Key: []byte(own.key), RangeEnd: []byte(own.to), StartRevision: own.from})
		case <-test:
			err = o.create(stream, nil, &pb.WatchCreateRequest{Key: []byte(EpochKey)})
		case id := <-o.unwanted:
			err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}})
		case <-o.ctx.Done():
			return
		}
	}
}

func (o *ownStream) create(stream pb.Watch_WatchClient, own *ownWatch, request *pb.WatchCreateRequest) error {
	o.creating <- pendingWatch{own, o.unanswered(o.session.requestTimeout(), o.end)}
	return stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: request}})
}

// receive passes responses to their watches. When the stream has ended, it lets the next one create them again.
func (o *ownStream) receive(stream pb.Watch_WatchClient) {
	watches := map[int64]*ownWatch{} // by the store's number
	for resp, err := stream.Recv(); err == nil; resp, err = stream.Recv() {
		o.recordResponse(resp.Created)
		if resp.Created && o.session.isBehind(resp.Header) {
			break
		}
		if resp.Created && len(o.creating) > 0 {
			watches[resp.WatchId] = o.confirm(<-o.creating, resp)
		}
		if own := watches[resp.WatchId]; own != nil {
			if next := own.handle(clientv3.WatchResponse{Header: resp.Header, Created: resp.Created, Events: resp.Events}); next != nil {
				o.session.work(next)
			}
		}
		if resp.Canceled {
			watches[resp.WatchId].broke()
			delete(watches, resp.WatchId)
		}
	}
	o.end()
	for c := range o.creating {
		c.answered()
		c.own.broke()
	}
	for _, own := range watches {
		own.broke()
	}
}

// confirm takes the answer to a creation and returns its watch. The watch is cancelled when its entry ends.
func (o *ownStream) confirm(c pendingWatch, resp *pb.WatchResponse) *ownWatch {
	c.answered()
	cancel := func() {
		select {
		case o.unwanted <- resp.WatchId:
		case <-o.ctx.Done():
		}
	}
	switch {
	case resp.Canceled && c.own == nil:
		o.end() // the session may watch the epoch, so the stream's login has expired
	case resp.Canceled:
	case c.own == nil:
		o.session.spawn(cancel)
	default:
		context.AfterFunc(c.own.entry.ctx, cancel)
	}
	return c.own
}
