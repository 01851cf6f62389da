package rpc

import (
	"cmp"
	"context"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

// placesBytes is the approximate size limit of a message with places. gRPC clients accept 4 MiB.
const placesBytes = 1 << 20

type coordPlaces struct {
	coordv1.UnimplementedPlacesServer
	*Server
	view view[placeView]
}

func (s *coordPlaces) Break(ctx context.Context, r *coordv1.BreakRequest) (*coordv1.BreakResponse, error) {
	by, err := s.asker(ctx, r.GetIdentity(), r.GetReason())
	if len(r.GetKey()) == 0 || r.GetReason() == "" {
		err = invalid("give the key of a place, and a reason for its holder to read")
	}
	if err != nil {
		return nil, err
	}
	client, _ := s.clientFor(ctx)
	defer client.Close()
	return &coordv1.BreakResponse{}, recipes.Break(ctx, client, string(r.GetKey()), r.GetCreateRevision(), by)
}

func (s *coordPlaces) Observe(_ *coordv1.ObservePlacesRequest, stream grpc.ServerStreamingServer[coordv1.ObservePlacesResponse]) error {
	o := placeObserver{Server: s.Server, stream: stream}
	for {
		now, next, err := s.view.look(s.readPlaces)
		if err == nil {
			err = o.show(now)
		}
		if err != nil {
			return err
		}
		if err := o.awaitChange(now.revision, next); err != nil {
			return err
		}
	}
}

type placeObserver struct {
	*Server
	stream grpc.ServerStreamingServer[coordv1.ObservePlacesResponse]
	shown  placeView   // last view sent; the caller may not be allowed to read all of it
	users  *auth.Table // the users and roles that the view was filtered by
	told   time.Time   // when the last message was sent
}

// show sends the changes that the caller may read. It checks permissions after the places were read: data must not be
// newer than the permission to read them.
func (o *placeObserver) show(now placeView) error {
	by, users, err := o.authorize(o.stream.Context(), &pb.StatusRequest{})
	if err != nil {
		return err
	}
	readable, everything := o.readable(users, by)
	response := &coordv1.ObservePlacesResponse{Revision: now.revision}
	if users != o.users {
		o.users, o.shown, response.Reset_, response.Partial = users, placeView{}, true, !everything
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
		if size += proto.Size(l); size > placesBytes && len(response.Listings) > 0 {
			response.More = true
			if err := o.stream.Send(response); err != nil {
				return err
			}
			response, size = &coordv1.ObservePlacesResponse{Revision: now.revision}, proto.Size(l)
		}
		response.Listings = append(response.Listings, l)
	}
	o.shown = now
	if !response.Reset_ && len(response.Listings) == 0 && time.Since(o.told) < viewSilence {
		return nil
	}
	o.told = time.Now()
	return o.stream.Send(response)
}

// readable returns a function that reduces a listing to what the identity may read, or to nil, and whether that is
// everything.
func (o *placeObserver) readable(users *auth.Table, by auth.Identity) (reduce func(*coordv1.Listing) *coordv1.Listing, everything bool) {
	mayRead := func(from, to string) bool {
		return o.Store.Permit(users, by, &pb.RangeRequest{Key: []byte(from), RangeEnd: []byte(to)}) == nil
	}
	everything = mayRead("\x00", "\x00")
	return func(l *coordv1.Listing) *coordv1.Listing {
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
	for _, p := range l.Places {
		if all && strings.HasPrefix(string(p.Key), below) || mayRead(string(p.Key)) {
			part.Places = append(part.Places, p)
		}
	}
	if len(part.Places) < len(l.Places) {
		part.PlaceCount = int64(len(part.Places))
	}
	if part.Limit == nil && len(part.Places) == 0 {
		return nil
	}
	return part
}

// awaitChange returns when a key or the users have changed after a revision, or a keepalive message is due, but not
// before next. It does not watch only the keys of recipes: locks that etcd's programs made can have any name.
func (o *placeObserver) awaitChange(since int64, next time.Time) error {
	call := o.stream.Context()
	ctx, cancel := context.WithDeadline(call, o.told.Add(viewSilence))
	defer cancel()
	defer o.onChange(cancel)()
	if o.Store.Auth() == o.users {
		o.awaitEvent(ctx, kvcore.WatchOptions{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: since + 1})
	}
	return pause(call, max(settleTime, time.Until(next)))
}

const (
	// settleTime is how long to wait after a change for related changes, such as a release and the next grant.
	settleTime = 50 * time.Millisecond
	// restFactor limits the load: after a read of all places, the next one waits restFactor times as long as the read
	// took.
	restFactor = 50
	// maxViewBytes limits how much of the store one read of all places may take.
	maxViewBytes = 32 << 20
	// maxShownPlaces limits the places that are sent per name. maxShownBytes limits each value.
	maxShownPlaces = 1000
	maxShownBytes  = 1024
)

// placeView lists holders and waiters. It is immutable.
type placeView struct {
	revision int64                       // includes all changes up to this revision
	listings map[string]*coordv1.Listing // by path
}

// changed returns the sorted paths whose listings are not the same messages as before.
func (v placeView) changed(before placeView) (paths []string) {
	for path, l := range v.listings {
		if before.listings[path] != l {
			paths = append(paths, path)
		}
	}
	for path := range before.listings {
		if v.listings[path] == nil {
			paths = append(paths, path)
		}
	}
	slices.Sort(paths)
	return paths
}

// readPlaces reads the places again if the store has changed. Listings that have not changed are the same messages as
// before.
func (s *coordPlaces) readPlaces(latest placeView) (now placeView, next time.Time, err error) {
	begun := time.Now()
	if latest.revision == s.Store.Revision() {
		return latest, begun, nil
	}
	now, err = s.readAll(s.stopping)
	next = time.Now().Add(max(settleTime, restFactor*time.Since(begun)))
	if err != nil {
		return latest, next, err
	}
	for path, l := range now.listings {
		if before := latest.listings[path]; proto.Equal(before, l) {
			now.listings[path] = before
		}
	}
	return now, next, nil
}

func (s *Server) readAll(ctx context.Context) (placeView, error) {
	client := s.storeClient(ctx, kvcore.ReadOptions{Budget: budgetOf(maxViewBytes, errTooManyPlaces)})
	defer client.Close()
	view := placeView{revision: s.Store.Revision(), listings: map[string]*coordv1.Listing{}}
	epoch, _, err := recipes.ReadEpoch(ctx, client)
	if err != nil {
		return view, err
	}
	kinds, err := recipes.ListKinds(ctx, client, recipes.Kinds())
	if err != nil {
		return view, err
	}
	barriers, err := recipes.ListBarriers(ctx, client, recipes.DefaultBarrierPrefix)
	if err != nil {
		return view, err
	}
	for _, of := range append(kinds, recipes.KindListing{Kind: recipes.Kind{Name: "barrier"}, Listings: barriers}) {
		for _, l := range of.Listings {
			if len(l.Places) > 0 || l.Limit != nil {
				shown := s.listing(of.Kind, l, epoch)
				view.listings[string(shown.Path)] = shown
			}
		}
	}
	return view, nil
}

var kindsOfPlaces = map[string]coordv1.Kind{
	"lock": coordv1.Kind_KIND_LOCK, "semaphore": coordv1.Kind_KIND_SEMAPHORE, "election": coordv1.Kind_KIND_ELECTION,
	"queue": coordv1.Kind_KIND_QUEUE, "barrier": coordv1.Kind_KIND_BARRIER,
}

func (s *Server) listing(kind recipes.Kind, l recipes.Listing, epoch uint64) *coordv1.Listing {
	shown := &coordv1.Listing{
		Kind: kindsOfPlaces[kind.Name], Name: l.Name, Limit: l.Limit, PlaceCount: int64(len(l.Places)), Path: []byte(cmp.Or(l.Path, l.Name)),
	}
	if !utf8.ValidString(l.Name) {
		shown.Name = url.PathEscape(l.Name)
	}
	for _, p := range l.Places[:min(len(l.Places), maxShownPlaces)] {
		p.Value = p.Value[:min(len(p.Value), maxShownBytes)]
		place := s.place(p, epoch)
		if shown.Kind == coordv1.Kind_KIND_BARRIER {
			place.Attempt = "" // it has none
		}
		shown.Places = append(shown.Places, place)
	}
	return shown
}

// storeClient returns a client that reads the store directly, without a read index and without permission checks.
func (s *Server) storeClient(ctx context.Context, options kvcore.ReadOptions) *clientv3.Client {
	conn := s.grpc.InProcess(func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, _ grpc.UnaryHandler) (response any, err error) {
		switch r := req.(type) {
		case *pb.RangeRequest:
			response, err = s.Store.RangeWith(ctx, r, options)
		case *pb.TxnRequest:
			response, err = s.Store.Txn(ctx, r, options)
		case *pb.LeaseLeasesRequest:
			response = &pb.LeaseLeasesResponse{Leases: statuses(s.Store.Leases().List())}
		case *pb.LeaseTimeToLiveRequest:
			response = &pb.LeaseTimeToLiveResponse{ID: r.GetID(), Keys: keysOf(s.Store.Leases(), r.GetID())}
		}
		return response, wireError(err)
	}, nil)
	client := kvClient(ctx, conn)
	client.Lease = clientv3.NewLeaseFromLeaseClient(pb.NewLeaseClient(conn), client, 0)
	return client
}

// list returns places, with tokens for the holders. The tokens have the current epoch. If the epoch is raised
// meanwhile, they have the previous one and count as stale.
func (s *Server) list(ctx context.Context, name string, places func(context.Context, *recipes.Session) ([]recipes.Place, error)) (*coordv1.ListResponse, error) {
	response := &coordv1.ListResponse{}
	return response, s.look(ctx, name, func(ctx context.Context, session *recipes.Session) error {
		client, _ := s.clientFor(ctx)
		defer client.Close()
		epoch, _, err := recipes.ReadEpoch(ctx, client)
		if err != nil {
			return err
		}
		all, err := places(ctx, session)
		if err != nil {
			return err
		}
		for _, p := range all {
			if p.State != recipes.Delayed {
				response.Places = append(response.Places, s.place(p, epoch))
			}
		}
		return nil
	})
}

var placeStates = map[recipes.State]coordv1.PlaceState{
	recipes.Holding: coordv1.PlaceState_PLACE_STATE_HOLDING,
	recipes.Waiting: coordv1.PlaceState_PLACE_STATE_WAITING,
	recipes.Delayed: coordv1.PlaceState_PLACE_STATE_DELAYED,
}

func (s *Server) place(p recipes.Place, epoch uint64) *coordv1.Place {
	place := &coordv1.Place{
		Shared: p.Shared, Attempt: path.Base(p.Key), Session: int64(p.Lease), Value: strings.ToValidUTF8(p.Value, "\uFFFD"),
		Identity: p.Holder.Identity, Host: p.Holder.Host, Reason: p.Holder.Reason,
		Weight: p.Holder.Weight, Slots: p.Holder.Slots,
		Key: []byte(p.Key), CreateRevision: p.Revision, State: placeStates[p.State],
	}
	if !p.Holder.Since.IsZero() {
		place.Since = p.Holder.Since.Format(time.RFC3339Nano)
	}
	if by := p.AskedBy; by != nil {
		place.ReleaseAsked = &coordv1.ReleaseAsked{Identity: by.Identity, Host: by.Host, Reason: by.Reason}
	}
	if token, ok := p.Token(s.ClusterID, epoch); ok {
		place.Token = token.String()
	}
	return place
}
