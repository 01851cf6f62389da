package seeded

import (
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/kvcore"
)

// etcdSyncPeriod is how often etcd catches up watches that begin in the past.
const etcdSyncPeriod = 100 * time.Millisecond

type watchService struct {
	pb.UnimplementedWatchServer
	*member
}

// watchStream is the watches of one stream. They never ask the leader: a watch without a revision begins after the one
// that the member has applied, however old that is.
type watchStream struct {
	*member
	client  string
	watches []*watch
	nextID  int64
}

type watch struct {
	id       int64
	options  kvcore.WatchOptions
	next     int64 // the first revision that it has not seen
	unsynced bool  // it waits for etcd's next period
}

func (s watchService) Watch(stream pb.Watch_WatchServer) error {
	ws := &watchStream{member: s.member, client: clientOf(stream.Context())}
	return serveStream(s.member, stream, func() bool { return slices.ContainsFunc(ws.watches, ws.isDue) }, ws.handle)
}

func (s *watchStream) isDue(w *watch) bool { return !w.unsynced && w.next <= s.applied }

func (s *watchStream) handle(r *pb.WatchRequest) ([]*pb.WatchResponse, error) {
	responses := s.deliver()
	switch {
	case r.GetCreateRequest() != nil:
		responses = append(responses, &pb.WatchResponse{Header: s.header(), WatchId: s.create(r.GetCreateRequest()), Created: true})
	case r.GetCancelRequest() != nil && s.remove(r.GetCancelRequest().WatchId):
		responses = append(responses, &pb.WatchResponse{Header: s.header(), WatchId: r.GetCancelRequest().WatchId, Canceled: true})
	case r.GetProgressRequest() != nil && s.reportsProgress():
		responses = append(responses, &pb.WatchResponse{Header: s.header(), WatchId: clientv3.InvalidWatchID})
	}
	return responses, nil
}

// reportsProgress reports whether all watches are at the member's revision. Otherwise a request for progress gets no
// answer.
func (s *watchStream) reportsProgress() bool {
	elsewhere := func(w *watch) bool { return w.unsynced || w.options.StartRevision > s.applied }
	return len(s.watches) > 0 && !slices.ContainsFunc(s.watches, elsewhere)
}

func (s *watchStream) create(r *pb.WatchCreateRequest) (id int64) {
	s.logf("%s watches %s from %d at %s, which has applied %d", s.client, r.Key, r.StartRevision, s.member, s.applied)
	w := &watch{id: s.nextID, next: r.StartRevision, options: kvcore.WatchOptions{
		Key: r.Key, RangeEnd: r.RangeEnd, StartRevision: r.StartRevision, PrevKV: r.PrevKv,
		NoPut: slices.Contains(r.Filters, pb.WatchCreateRequest_NOPUT), NoDelete: slices.Contains(r.Filters, pb.WatchCreateRequest_NODELETE),
	}}
	s.nextID++
	switch {
	case r.StartRevision == 0:
		w.next = s.applied + 1
	case r.StartRevision <= s.applied && s.product == etcd:
		w.unsynced = true
		s.after(s.network.upTo(etcdSyncPeriod), func() { w.unsynced = false })
	}
	s.watches = append(s.watches, w)
	return w.id
}

func (s *watchStream) remove(id int64) (found bool) {
	before := len(s.watches)
	s.watches = slices.DeleteFunc(s.watches, func(w *watch) bool { return w.id == id })
	return len(s.watches) < before
}

// deliver returns what the member has applied since the last call. A watch that needs compacted revisions ends.
func (s *watchStream) deliver() (responses []*pb.WatchResponse) {
	for _, w := range slices.Clone(s.watches) {
		switch compacted := s.store.compacted; {
		case !s.isDue(w):
		case w.next < compacted && compacted <= s.applied:
			responses = append(responses, &pb.WatchResponse{Header: s.header(), WatchId: w.id, Canceled: true, CompactRevision: compacted})
			s.remove(w.id)
		default:
			if events := s.store.events(w.options, w.next, s.applied); len(events) > 0 {
				responses = append(responses, &pb.WatchResponse{Header: s.header(), WatchId: w.id, Events: events})
			}
			w.next = s.applied + 1
		}
	}
	return responses
}
