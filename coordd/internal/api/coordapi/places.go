package coordapi

import (
	"context"
	"errors"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
	"github.com/coordd/coordd/recipes/retry"
)

// maxListingsBytes is the approximate size limit of a message with contenders. gRPC clients accept 4 MiB.
const maxListingsBytes = 1 << 20

type placesServer struct {
	coordv1.UnimplementedPlacesServer
	*service
	view rpc.Cache[contenderView]
}

func (s *placesServer) Break(ctx context.Context, r *coordv1.BreakRequest) (*coordv1.BreakResponse, error) {
	by, err := s.asker(ctx, r.GetIdentity(), r.GetReason())
	if len(r.GetKey()) == 0 || r.GetReason() == "" {
		err = invalid("give the key of a place, and a reason for its holder to read")
	}
	if err != nil {
		return nil, err
	}
	client, _ := s.etcd.ClientFor(ctx)
	defer client.Close()

	err = admin.Break(ctx, client, string(r.GetKey()), r.GetCreateRevision(), by)
	return &coordv1.BreakResponse{}, explainLeft(err)
}

// explainLeft replaces the error of a request about a holder that has gone. The recipes word that error for the holder itself.
func explainLeft(err error) error {
	if errors.Is(err, recipes.ErrKeyDeleted) {
		return status.Error(codes.NotFound, "this holder has already left, so nothing was changed: check who holds it now")
	}
	return err
}

func (s *placesServer) Observe(r *coordv1.ObservePlacesRequest, stream grpc.ServerStreamingServer[coordv1.ObservePlacesResponse]) error {
	o := contenderObserver{service: s.service, stream: stream, roundsAndLatches: r.GetRoundsAndLatches()}
	for stream.Context().Err() == nil {
		now, next, err := s.view.Poll(s.readContenders)
		if err == nil {
			err = o.show(now)
		}
		if err != nil {
			return err
		}
		o.awaitChange(now.revision)
		retry.Sleep(stream.Context(), max(settleTime, time.Until(next)))
	}
	return stream.Context().Err()
}

type contenderObserver struct {
	*service
	stream grpc.ServerStreamingServer[coordv1.ObservePlacesResponse]
	shown  contenderView // last view sent; the caller may not be allowed to read all of it
	users  *auth.Table   // the users and roles that the view was filtered by
	told   time.Time     // when the last message was sent

	roundsAndLatches bool // the caller has asked for them; one that does not know them would take them for locks
}

// show sends the changes that the caller may read. It checks permissions after the contenders were read: data must not be
// newer than the permission to read them.
func (o *contenderObserver) show(now contenderView) error {
	by, users, err := o.Authorize(o.stream.Context(), &pb.StatusRequest{})
	if err != nil {
		return err
	}
	readable, everything := o.readable(users, by)
	response := &coordv1.ObservePlacesResponse{Revision: now.revision}
	if users != o.users {
		o.users, o.shown, response.Reset_, response.Partial = users, contenderView{}, true, !everything
	}
	size := 0
	for _, path := range now.changed(o.shown) {
		before, l := o.shown.listings[path], readable(now.listings[path])
		if l == nil && readable(before) != nil {
			l = &coordv1.Listing{Kind: before.Kind, Name: before.Name, Path: before.Path}
		}
		if l == nil {
			continue
		}
		if size += proto.Size(l); size > maxListingsBytes && len(response.Listings) > 0 {
			response.More = true
			if err := o.stream.Send(response); err != nil {
				return err
			}
			response, size = &coordv1.ObservePlacesResponse{Revision: now.revision}, proto.Size(l)
		}
		response.Listings = append(response.Listings, l)
	}
	o.shown = now
	if !response.Reset_ && len(response.Listings) == 0 && time.Since(o.told) < keepaliveInterval {
		return nil
	}
	o.told = time.Now()
	return o.stream.Send(response)
}

// readable returns a function that reduces a listing to what the identity may read, or to nil, and whether that is
// everything.
func (o *contenderObserver) readable(users *auth.Table, by auth.Identity) (reduce func(*coordv1.Listing) *coordv1.Listing, everything bool) {
	mayRead := func(from, to string) bool {
		return o.Store.Permit(users, by, &pb.RangeRequest{Key: []byte(from), RangeEnd: []byte(to)}) == nil
	}
	everything = mayRead("\x00", "\x00")
	return func(l *coordv1.Listing) *coordv1.Listing {
		isOptional := l.GetKind() == coordv1.Kind_KIND_DOUBLE_BARRIER || l.GetKind() == coordv1.Kind_KIND_LATCH
		if isOptional && !o.roundsAndLatches {
			return nil
		}
		if l == nil || everything {
			return l
		}
		return partOf(l, func(prefix string) bool { return mayRead(prefix, clientv3.GetPrefixRangeEnd(prefix)) })
	}, everything
}

func partOf(l *coordv1.Listing, mayRead func(prefix string) bool) *coordv1.Listing {
	below := string(l.Path) + "/"
	all := mayRead(below)
	part := &coordv1.Listing{Kind: l.Kind, Name: l.Name, Path: l.Path, PlaceCount: l.PlaceCount}
	if all {
		part.Limit = l.Limit
	}
	if l.Share != nil && mayRead(strings.TrimSuffix(string(l.Path), workersLock)) { // the prefix of all its locks
		part.Share = l.Share
	}
	for _, p := range l.Places {
		if !(all && strings.HasPrefix(string(p.Key), below) || mayRead(string(p.Key))) {
			continue
		}
		if len(p.BlockedBy) > 0 && !mayRead(string(p.BlockedBy)) {
			p = proto.CloneOf(p)
			p.BlockedBy = nil
		}
		part.Places = append(part.Places, p)
	}
	if len(part.Places) < len(l.Places) {
		part.PlaceCount = int64(len(part.Places))
	}
	if part.Limit == nil && len(part.Places) == 0 {
		return nil
	}
	return part
}

// awaitChange returns when a key or the users have changed after a revision, or a keepalive message is due. It does not
// watch only the keys of recipes: locks that etcd's programs made can have any name.
func (o *contenderObserver) awaitChange(since int64) {
	ctx, cancel := context.WithDeadline(o.stream.Context(), o.told.Add(keepaliveInterval))
	defer cancel()
	defer o.OnChange(cancel)()
	if o.Store.Auth() == o.users {
		o.awaitEvent(ctx, kvcore.WatchOptions{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: since + 1})
	}
}
