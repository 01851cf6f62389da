package watch

import (
	"context"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/recipes/retry"
)

// Key is the watch of an entry's key, which reports to functions instead of a loop.
type Key struct {
	Context  context.Context // ends the watch
	From, To string
	Revision int64 // the first to report; 0 means the present

	// Handle takes a response without blocking. It returns the rest of the work, which may send requests, or nil.
	Handle func(clientv3.WatchResponse) (next func())
	// Broke is called when the watch has ended.
	Broke func()
}

// broke calls Broke. k may be nil.
func (k *Key) broke() {
	if k != nil {
		k.Broke()
	}
}

// Share adds a watch to the shared stream, which bypasses etcd's client and its namespaces. It returns when a stream has taken
// the watch, or its context has ended.
func (s *Streams) Share(k *Key) { s.shared.add(k) }

// sharedWatch watches the keys of a session's entries on one stream, with two goroutines for all of them: each watch of
// etcd's client would need two.
type sharedWatch struct {
	streams *Streams
	started atomic.Bool // whether run was started
	added   chan *Key
}

func (w *sharedWatch) add(own *Key) {
	if !w.started.Swap(true) {
		w.streams.Tasks.Go(w.run)
	}
	select {
	case w.added <- own:
	case <-own.Context.Done():
	}
}

// run keeps a stream open until the session ends.
func (w *sharedWatch) run() {
	s := w.streams
	for backoff := time.Duration(0); retry.Sleep(s.Session, backoff); backoff = RetryDelay {
		o := &ownStream{
			sharedWatch: w, stream: newStream(s.Session, 0), creating: make(chan pendingWatch, maxCreating), unwanted: make(chan int64),
		}
		opened := o.unanswered(s.RequestTimeout, o.end) // a member that hangs may not even answer the login
		client, err := pb.NewWatchClient(s.Client.ActiveConnection()).Watch(o.ctx)
		opened()
		if err == nil && s.Tasks.Go(func() { o.send(client) }) {
			o.receive(client)
		}
		o.end()
	}
}

// maxCreating bounds how many requests for watches are unanswered.
const maxCreating = 128

// ownStream is one stream of a sharedWatch.
type ownStream struct {
	*sharedWatch
	*stream
	creating chan pendingWatch // from send to receive, in the order of the answers; closed when send has returned
	unwanted chan int64        // the store's numbers of watches to cancel
}

// pendingWatch is a request for a watch that is not answered yet. Without own, it only tests the stream: a member that is
// stopped or behind, or whose machine has failed, breaks no connection.
type pendingWatch struct {
	own      *Key
	answered func()
}

// send sends requests until the stream ends.
func (o *ownStream) send(client pb.Watch_WatchClient) {
	defer close(o.creating)
	defer o.end()
	test := time.Tick(o.streams.CheckPeriod())
	for err := error(nil); err == nil; {
		select {
		case own := <-o.added:
			err = o.create(client, own, &pb.WatchCreateRequest{Key: []byte(own.From), RangeEnd: []byte(own.To), StartRevision: own.Revision})
		case <-test:
			err = o.create(client, nil, &pb.WatchCreateRequest{Key: []byte(reserved.Epoch)})
		case id := <-o.unwanted:
			err = client.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}})
		case <-o.ctx.Done():
			return
		}
	}
}

func (o *ownStream) create(client pb.Watch_WatchClient, own *Key, request *pb.WatchCreateRequest) error {
	o.creating <- pendingWatch{own, o.unanswered(o.streams.RequestTimeout, o.end)}
	return client.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: request}})
}

// receive passes responses to their watches. When the stream has ended, it lets the next one create them again.
func (o *ownStream) receive(client pb.Watch_WatchClient) {
	watches := map[int64]*Key{} // by the store's number
	for resp, err := client.Recv(); err == nil; resp, err = client.Recv() {
		o.recordResponse(resp.Created)
		if resp.Created && o.streams.isBehind(resp.Header) {
			break
		}
		if resp.Created && len(o.creating) > 0 {
			watches[resp.WatchId] = o.confirm(<-o.creating, resp)
		}
		if own := watches[resp.WatchId]; own != nil {
			if next := own.Handle(clientv3.WatchResponse{Header: resp.Header, Created: resp.Created, Events: resp.Events}); next != nil {
				o.streams.Tasks.Reuse(next)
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

// confirm takes the answer to a creation and returns its watch. The watch is cancelled when its context ends.
func (o *ownStream) confirm(c pendingWatch, resp *pb.WatchResponse) *Key {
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
		o.streams.Tasks.Go(cancel)
	default:
		context.AfterFunc(c.own.Context, cancel)
	}
	return c.own
}
