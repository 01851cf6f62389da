package coordapi

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/api/etcdapi"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
)

const (
	// settleTime is how long to wait after a change for related changes, such as a release and the next grant.
	settleTime = 50 * time.Millisecond
	// restFactor limits the load: after a read of all contenders, the next one waits restFactor times as long as the read
	// took.
	restFactor = 50
	// maxViewBytes limits how much of the store one read of all contenders may take.
	maxViewBytes = 32 << 20
	// maxShownContenders limits the contenders that are sent per name. maxShownBytes limits each value.
	maxShownContenders = 1000
	maxShownBytes      = 1024
)

// contenderView lists holders and waiters. It is immutable.
type contenderView struct {
	revision int64                       // includes all changes up to this revision
	listings map[string]*coordv1.Listing // by path
}

// changed returns the sorted paths whose listings are not the same messages as before.
func (v contenderView) changed(before contenderView) []string {
	paths := slices.AppendSeq(slices.Collect(maps.Keys(v.listings)), maps.Keys(before.listings))
	paths = slices.DeleteFunc(paths, func(path string) bool { return v.listings[path] == before.listings[path] })
	slices.Sort(paths)
	return slices.Compact(paths)
}

// readContenders reads the contenders again if the store has changed. Listings that have not changed are the same messages as
// before.
func (s *placesServer) readContenders(latest contenderView) (now contenderView, next time.Time, err error) {
	begun := time.Now()
	if latest.revision == s.Store.Revision() {
		return latest, begun, nil
	}
	now, err = s.readAll(s.Stopping)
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

func (s *service) readAll(ctx context.Context) (contenderView, error) {
	client := s.storeClient(ctx, kvcore.ReadOptions{Budget: rpc.BudgetOf(maxViewBytes, errTooManyContenders)})
	defer client.Close()
	view := contenderView{revision: s.Store.Revision(), listings: map[string]*coordv1.Listing{}}
	epoch, _, err := admin.ReadEpoch(ctx, client)
	if err != nil {
		return view, err
	}
	kinds, err := admin.ListKinds(ctx, client, append(admin.Kinds(), admin.Barriers, admin.DoubleBarriers))
	if err != nil {
		return view, err
	}

	// Latches remain until somebody deletes them. They come last, so that forgotten ones cannot hide the locks.
	latches, err := admin.ListKinds(ctx, client, []recipes.Kind{admin.Latches})
	if err != nil && !errors.Is(err, errTooManyContenders) {
		return view, err
	}

	for _, of := range append(kinds, latches...) {
		for _, l := range of.Listings {
			shown := s.listing(of.Kind, l, epoch)
			view.listings[string(shown.Path)] = shown
		}
	}

	locks := kinds[slices.IndexFunc(kinds, func(of admin.KindListing) bool { return of.Kind == admin.Locks })]
	return view, addShares(ctx, client, locks.Listings, view)
}

var kinds = map[string]coordv1.Kind{
	"lock": coordv1.Kind_KIND_LOCK, "semaphore": coordv1.Kind_KIND_SEMAPHORE, "election": coordv1.Kind_KIND_ELECTION,
	"queue": coordv1.Kind_KIND_QUEUE, "barrier": coordv1.Kind_KIND_BARRIER,
	"double-barrier": coordv1.Kind_KIND_DOUBLE_BARRIER, "latch": coordv1.Kind_KIND_LATCH,
}

func (s *service) listing(kind recipes.Kind, l admin.Listing, epoch uint64) *coordv1.Listing {
	shown := &coordv1.Listing{
		Kind: kinds[kind.Name], Name: shownName(l.Name), Limit: l.Limit, PlaceCount: int64(len(l.Places)), Path: []byte(cmp.Or(l.Path, l.Name)),
	}
	for _, p := range l.Places[:min(len(l.Places), maxShownContenders)] {
		p.Value = p.Value[:min(len(p.Value), maxShownBytes)]
		place := s.place(p, epoch)
		if kind == admin.Barriers || kind == admin.Latches {
			place.Attempt = "" // it has none
		}
		shown.Places = append(shown.Places, place)
	}
	return shown
}

// shownName returns a name as valid UTF-8.
func shownName(name string) string {
	if !utf8.ValidString(name) {
		return url.PathEscape(name)
	}
	return name
}

// storeClient returns a client that reads the store directly, without a read index and without permission checks.
func (s *service) storeClient(ctx context.Context, options kvcore.ReadOptions) *clientv3.Client {
	var mu sync.Mutex // guards the budget in options
	conn := s.GRPC.InProcess(func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, _ grpc.UnaryHandler) (response any, err error) {
		mu.Lock()
		defer mu.Unlock()
		switch r := req.(type) {
		case *pb.RangeRequest:
			response, err = s.Store.RangeWith(ctx, r, options)
		case *pb.TxnRequest:
			response, err = s.Store.Txn(ctx, r, options)
		case *pb.LeaseLeasesRequest:
			response = &pb.LeaseLeasesResponse{Leases: etcdapi.LeaseStatuses(s.Store.Leases().List())}
		case *pb.LeaseTimeToLiveRequest:
			response = &pb.LeaseTimeToLiveResponse{ID: r.GetID(), Keys: etcdapi.LeaseKeys(s.Store.Leases(), r.GetID())}
		}
		return response, rpc.WireError(err)
	}, nil)
	client := rpc.KVClient(ctx, conn)
	client.Lease = clientv3.NewLeaseFromLeaseClient(pb.NewLeaseClient(conn), client, 0)
	return client
}

// list returns contenders, with tokens for the holders. The tokens have the current epoch. If the epoch is raised
// meanwhile, they have the previous one and count as stale.
func (s *service) list(ctx context.Context, name string, places func(context.Context, *recipes.Session) ([]recipes.Place, error)) (*coordv1.ListResponse, error) {
	response := &coordv1.ListResponse{}
	return response, s.withSession(ctx, name, func(ctx context.Context, session *recipes.Session) error {
		client, _ := s.etcd.ClientFor(ctx)
		defer client.Close()
		epoch, _, err := admin.ReadEpoch(ctx, client)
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

// resolveUnknown replaces the state Unknown in the contenders of a lock, for a caller who may not read the keys below its
// name. It reveals none of those keys. The store is at least as new as the contenders, which were read from it.
func (s *service) resolveUnknown(ctx context.Context, name string, places []recipes.Place) error {
	if !slices.ContainsFunc(places, func(p recipes.Place) bool { return p.State == recipes.Unknown }) {
		return nil
	}
	client := s.storeClient(ctx, kvcore.ReadOptions{})
	defer client.Close()
	session := recipes.AttachSession(ctx, client, clientv3.NoLease)
	defer session.Close()
	known, err := recipes.NewMutex(session, name, &recipes.MutexOptions{NoEtcdKey: true}).Places(ctx)
	if err != nil {
		return err
	}
	states := map[int64]recipes.State{} // by create revision
	for _, p := range known {
		states[p.Revision] = p.State
	}
	for i, p := range places {
		if state, ok := states[p.Revision]; ok && p.State == recipes.Unknown {
			places[i].State = state
		}
	}
	return nil
}

var placeStates = map[recipes.State]coordv1.PlaceState{
	recipes.Holding: coordv1.PlaceState_PLACE_STATE_HOLDING,
	recipes.Waiting: coordv1.PlaceState_PLACE_STATE_WAITING,
	recipes.Delayed: coordv1.PlaceState_PLACE_STATE_DELAYED,
	recipes.Unknown: coordv1.PlaceState_PLACE_STATE_UNKNOWN,
}

func (s *service) place(p recipes.Place, epoch uint64) *coordv1.Place {
	place := &coordv1.Place{
		Shared: p.Shared, Attempt: path.Base(p.Key), Session: int64(p.Lease), Value: strings.ToValidUTF8(p.Value, "\uFFFD"),
		Identity: p.Holder.Identity, Host: p.Holder.Host, Reason: p.Holder.Reason,
		Weight: p.Holder.Weight, Slots: p.Holder.Slots,
		Key: []byte(p.Key), CreateRevision: p.Revision, State: placeStates[p.State], BlockedBy: []byte(p.BlockedBy),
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

var errTooManyContenders = status.Error(codes.ResourceExhausted, "rpc: too many holders and waiters to show them all; list single names instead")
