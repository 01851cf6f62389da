package coordapi

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
)

// placesSeen is the state that an observer has built from the stream.
type placesSeen struct {
	t      *testing.T
	stream grpc.ServerStreamingClient[coordv1.ObservePlacesResponse]
	all    map[string]*coordv1.Listing // by path
	resets int
	parts  int // messages
}

func (r *harness) observePlaces(t *testing.T, ctx context.Context) *placesSeen {
	t.Helper()
	return r.observePlacesWith(t, ctx, &coordv1.ObservePlacesRequest{})
}

func (r *harness) observePlacesWith(t *testing.T, ctx context.Context, request *coordv1.ObservePlacesRequest) *placesSeen {
	t.Helper()
	stream, err := coordv1.NewPlacesClient(r.Conn).Observe(ctx, request)
	if err != nil {
		t.Fatal(err)
	}
	return &placesSeen{t: t, stream: stream, all: map[string]*coordv1.Listing{}}
}

// next applies the next change.
func (p *placesSeen) next() {
	p.t.Helper()
	for more := true; more; p.parts++ {
		response, err := p.stream.Recv()
		if err != nil {
			p.t.Fatal(err)
		}
		if more = response.GetMore(); response.GetReset_() {
			clear(p.all)
			p.resets++
		}
		for _, l := range response.GetListings() {
			if p.all[string(l.Path)] = l; l.PlaceCount == 0 && l.Limit == nil {
				delete(p.all, string(l.Path))
			}
		}
	}
}

// outline returns a line for each place, and one for each name without places.
func (p *placesSeen) outline() string {
	var lines []string
	for _, path := range slices.Sorted(maps.Keys(p.all)) {
		l := p.all[path]
		kind := strings.ToLower(strings.TrimPrefix(l.Kind.String(), "KIND_"))
		for _, place := range l.Places {
			state := strings.ToLower(strings.TrimPrefix(place.State.String(), "PLACE_STATE_"))
			lines = append(lines, fmt.Sprintf("%s %s %s %s%s", kind, l.Name, state, place.Reason, place.Value))
		}
		if len(l.Places) == 0 {
			lines = append(lines, fmt.Sprintf("%s %s of %d", kind, l.Name, l.GetLimit()))
		}
	}
	return strings.Join(lines, "\n")
}

// await reads until the contenders are as expected: the server may combine quick changes.
func (p *placesSeen) await(want ...string) {
	p.t.Helper()
	for p.outline() != strings.Join(want, "\n") {
		if p.t.Context().Err() != nil {
			p.t.Fatalf("the contenders are\n%s\nwant\n%s", p.outline(), strings.Join(want, "\n"))
		}
		p.next()
	}
}

func (r *harness) session(t *testing.T) *recipes.Session {
	t.Helper()
	s, err := recipes.NewSession(t.Context(), r.Client, &recipes.SessionOptions{TTLSeconds: 600})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// enableAuthAfter detaches a session, whose keys stay, and enables authentication. Otherwise the session's watches would be
// refused again and again, and etcd's client (3.7.5) hangs in Close if a refusal arrives at that moment.
func (r *harness) enableAuthAfter(t *testing.T, s *recipes.Session) {
	t.Helper()
	s.Detach()
	r.EnableAuth(t)
}

// TestObservePlaces checks that the first message has contenders of all kinds, and later ones only changes.
func TestObservePlaces(t *testing.T) {
	r := newHarness(t, nil)
	ctx, s := t.Context(), r.session(t)
	lock, err := recipes.NewMutex(s, "l", &recipes.MutexOptions{Reason: "why"}).Lock(ctx)
	if err != nil {
		t.Fatal(err)
	}
	_, semaphoreErr := recipes.NewSemaphore(s, "s", &recipes.SemaphoreOptions{Limit: 3, Reason: "job"}).Acquire(ctx, 2)
	_, electionErr := recipes.NewElection(s, "e", &recipes.ElectionOptions{NoEtcdKey: true}).Campaign(ctx, "\xff10.0.0.7")
	barrier := recipes.NewBarrier(s, "b", &recipes.BarrierOptions{Reason: "migration"})
	etcds, sessionErr := concurrency.NewSession(r.Client)
	if err := errors.Join(semaphoreErr, electionErr, barrier.Hold(ctx), sessionErr); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { etcds.Close() })
	if err := errors.Join(concurrency.NewMutex(etcds, "theirs").Lock(ctx), concurrency.NewElection(etcds, "e").Campaign(ctx, "v")); err != nil {
		t.Fatal(err)
	}
	seen := r.observePlaces(t, ctx)
	seen.next()
	all := []string{
		"barrier b holding migration", "election e holding \uFFFD10.0.0.7", "lock l holding why", "semaphore s holding job",
		"election e holding v", "lock theirs holding ",
	}
	if got := seen.outline(); got != strings.Join(all, "\n") {
		t.Fatalf("the first message has the contenders\n%s", got)
	}
	place := seen.all["/coordd/locks/l"].Places[0]
	if place.Token != lock.Token().String() || string(place.Key) != lock.Key() || place.Since == "" || place.Identity == "" {
		t.Errorf("the lock's holder is %v", place)
	}
	if err := errors.Join(barrier.Release(ctx), lock.Unlock(ctx), etcds.Close()); err != nil {
		t.Fatal(err)
	}
	seen.await("election e holding \uFFFD10.0.0.7", "semaphore s holding job")
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	seen.await() // an idle semaphore is left out
	if seen.resets != 1 {
		t.Errorf("the stream was reset %d times, want 1", seen.resets)
	}
}

// TestObservePlacesPermissions checks that observers see only what they may read, and learn when their
// permissions change.
func TestObservePlacesPermissions(t *testing.T) {
	r := newHarness(t, nil)
	s := r.session(t)
	for _, name := range []string{"a", "b"} {
		if _, err := recipes.NewMutex(s, name, nil).Lock(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	r.enableAuthAfter(t, s)
	root, alice := r.WithAlice(t)
	if _, err := r.observePlaces(t, t.Context()).stream.Recv(); !errors.Is(rpctypes.Error(err), rpctypes.ErrUserEmpty) {
		t.Errorf("Observe without a user returned %v", err)
	}
	seen := r.observePlaces(t, alice)
	if seen.next(); len(seen.all) != 0 {
		t.Errorf("without permission, alice sees\n%s", seen.outline())
	}
	read := clientv3.PermissionType(clientv3.PermRead)
	if _, err := r.Client.RoleGrantPermission(root, "role", "/coordd/locks/a/", "/coordd/locks/a0", read); err != nil {
		t.Fatal(err)
	}
	seen.await("lock a holding ")
	if _, err := r.Client.RoleRevokePermission(r.Login(t, "root", "r"), "role", "/coordd/locks/a/", "/coordd/locks/a0"); err != nil {
		t.Fatal(err)
	}
	seen.await("")
	whole := r.observePlaces(t, r.Login(t, "root", "r"))
	whole.await("lock a holding ", "lock b holding ")
}

// TestPlacesBehindAForeignKey checks that a waiter gets no token, and that only those who may read the key learn its name.
func TestPlacesBehindAForeignKey(t *testing.T) {
	r := newHarness(t, nil)
	s, both := r.session(t), &recipes.MutexOptions{BothLayouts: true}
	foreign := fmt.Sprintf("blocked/%d", int64(s.Lease()))
	if _, err := r.Client.Put(t.Context(), foreign, "", clientv3.WithLease(s.Lease())); err != nil {
		t.Fatal(err)
	}
	if _, err := recipes.NewMutex(s, "free", both).Lock(t.Context()); err != nil {
		t.Fatal(err)
	}
	r.Put(t, "/coordd/locks/blocked/q/w/0123456789abcdef0123456789abcdef", recipes.Holder{Host: "h", BothLayouts: true}.String())
	r.enableAuthAfter(t, s)
	root, _ := r.WithAlice(t)
	if _, err := r.Client.RoleGrantPermission(root, "role", "/coordd/", "/coordd0", clientv3.PermissionType(clientv3.PermRead)); err != nil {
		t.Fatal(err)
	}
	for ctx, blocker := range map[context.Context]string{r.Login(t, "root", "r"): foreign, r.Login(t, "alice", "a"): ""} {
		seen := r.observePlaces(t, ctx)
		seen.next()
		for name, want := range map[string]string{"blocked": "PLACE_STATE_WAITING false " + blocker, "free": "PLACE_STATE_HOLDING true "} {
			listed, err := coordv1.NewLocksClient(r.Conn).List(ctx, &coordv1.ListRequest{Name: name})
			if err != nil {
				t.Fatal(err)
			}
			for _, p := range []*coordv1.Place{listed.Places[0], seen.all["/coordd/locks/"+name].Places[0]} {
				if got := fmt.Sprintf("%v %t %s", p.State, p.Token != "", p.BlockedBy); got != want {
					t.Errorf("%s: state, token and blocker are %q, want %q", name, got, want)
				}
			}
		}
	}
}

// TestBreakPlace checks that a holder loses its place, and learns the reason if it uses recipes.
func TestBreakPlace(t *testing.T) {
	r := newHarness(t, nil)
	ctx, s := t.Context(), r.session(t)
	hold, err := recipes.NewMutex(s, "l", nil).Lock(ctx)
	if err != nil {
		t.Fatal(err)
	}
	etcds, err := concurrency.NewSession(r.Client)
	if err != nil {
		t.Fatal(err)
	}
	defer etcds.Close()
	barrier := recipes.NewBarrier(s, "b", nil)
	if err := errors.Join(concurrency.NewMutex(etcds, "theirs").Lock(ctx), barrier.Hold(ctx)); err != nil {
		t.Fatal(err)
	}
	seen, places := r.observePlaces(t, ctx), coordv1.NewPlacesClient(r.Conn)
	seen.await("barrier b holding ", "lock l holding ", "lock theirs holding ")
	// The holder begins to watch its key a moment after the grant. It has begun once it hears a request.
	ask := &coordv1.AskToReleaseRequest{Token: hold.Token().String(), Name: "l", Reason: "are you there?"}
	if _, err := coordv1.NewHoldsClient(r.Conn).AskToRelease(ctx, ask); err != nil {
		t.Fatal(err)
	}
	<-hold.ReleaseAsked()
	for _, l := range seen.all {
		request := &coordv1.BreakRequest{Key: l.Places[0].Key, CreateRevision: l.Places[0].CreateRevision, Reason: "it burnt down"}
		if _, err := places.Break(ctx, request); err != nil {
			t.Errorf("Break of %s failed: %v", l.Path, err)
		}
		if _, err := places.Break(ctx, request); status.Code(err) != codes.NotFound {
			t.Errorf("a second Break of %s returned %v", l.Path, err)
		}
	}
	<-hold.Context().Done()
	if by := hold.Asker(); by == nil || by.Reason != "it burnt down" {
		t.Errorf("the holder learned %v, want the reason of Break", by)
	}
	seen.await("")
	for _, bad := range []*coordv1.BreakRequest{
		{}, {Key: []byte("k")}, {Reason: "r"}, {Key: []byte("k"), Reason: strings.Repeat("r", recipes.MaxReasonBytes+1)},
	} {
		if _, err := places.Break(ctx, bad); status.Code(err) != codes.InvalidArgument {
			t.Errorf("Break(%v) returned %v, want InvalidArgument", bad, err)
		}
	}
}

// putLocks puts n keys with the same value, 100 in each transaction.
func (r *harness) putLocks(t *testing.T, key func(i int) string, n int, value string) {
	t.Helper()
	for i := 0; i < n; {
		var ops []clientv3.Op
		for ; len(ops) < 100 && i < n; i++ {
			ops = append(ops, clientv3.OpPut(key(i), value))
		}
		if _, err := r.Client.Txn(t.Context()).Then(ops...).Commit(); err != nil {
			t.Fatal(err)
		}
	}
}

// TestObserveManyPlaces checks that messages stay within the 4 MiB that clients accept, even for a name with many
// waiters.
func TestObserveManyPlaces(t *testing.T) {
	r := newHarness(t, nil)
	who := recipes.Holder{Host: "h", Reason: strings.Repeat("r", recipes.MaxReasonBytes)}.String()
	r.putLocks(t, func(i int) string { return fmt.Sprintf("/coordd/locks/l%04d/q/w/%032x", i, i) }, 2000, who)
	r.putLocks(t, func(i int) string { return fmt.Sprintf("/coordd/locks/one/q/w/%032x", i) }, maxShownContenders+1, who)
	seen := r.observePlaces(t, t.Context())
	seen.next()
	one := seen.all["/coordd/locks/one"]
	if len(seen.all) != 2001 || seen.parts < 3 || len(one.GetPlaces()) != maxShownContenders || one.GetPlaceCount() != maxShownContenders+1 {
		t.Errorf("got %d names in %d messages, and %d of %d contenders of one name", len(seen.all), seen.parts, len(one.GetPlaces()), one.GetPlaceCount())
	}
}

// TestObserveTooManyPlaces checks that a stream fails if the contenders would take too much memory, and that the member
// still works.
func TestObserveTooManyPlaces(t *testing.T) {
	r := newHarness(t, nil)
	value := strings.Repeat("v", 1<<20)
	for i := range maxViewBytes>>20 + 1 {
		r.Put(t, fmt.Sprintf("/coordd/elections/e/q/%032x", i), value)
	}
	if _, err := r.observePlaces(t, t.Context()).stream.Recv(); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("Observe of too many places returned %v, want ResourceExhausted", err)
	}
}

// TestObservePlacesWithBinaryNames checks names, keys and values with any bytes: gRPC cannot send strings that are
// not UTF-8.
func TestObservePlacesWithBinaryNames(t *testing.T) {
	r := newHarness(t, nil)
	etcds, err := concurrency.NewSession(r.Client)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { etcds.Close() })
	if err := concurrency.NewMutex(etcds, "\xfe/q/theirs").Lock(t.Context()); err != nil {
		t.Fatal(err)
	}
	r.Put(t, "/coordd/locks/\xff/q/w/0123456789abcdef0123456789abcdef", "\xff")
	seen := r.observePlaces(t, t.Context())
	seen.next()
	if got, want := seen.outline(), "election %FF holding \uFFFD\nlock %FE%2Fq%2Ftheirs holding "; got != want {
		t.Errorf("the contenders are\n%s\nwant\n%s", got, want)
	}
}

// TestBreakEndsTheHoldersCall checks that a caller of Locks.Acquire learns who took its lock away and why, even
// if another client asked for a release before.
func TestBreakEndsTheHoldersCall(t *testing.T) {
	r := newHarness(t, nil)
	a := r.Acquire(t, t.Context(), &coordv1.LockRequest{Name: "l"})
	held := a.Granted()
	if _, err := r.Client.Put(t.Context(), held.GetKey()+"/a", `{"reason":"an upgrade"}`); err != nil {
		t.Fatal(err)
	}
	if e, err := a.Next(); e.GetReleaseAsked().GetReason() != "an upgrade" {
		t.Fatalf("the stream returned %v, %v; want the request to release", e, err)
	}
	request := &coordv1.BreakRequest{Key: []byte(held.GetKey()), CreateRevision: held.GetCreateRevision(), Reason: "it burnt down"}
	if _, err := coordv1.NewPlacesClient(r.Conn).Break(t.Context(), request); err != nil {
		t.Fatal(err)
	}
	e, err := a.Next()
	if e.GetReleaseAsked().GetReason() != "it burnt down" {
		t.Fatalf("the stream returned %v, %v; want the reason of Break", e, err)
	}
	if err := a.Ended(); status.Code(err) != codes.Aborted {
		t.Errorf("after Break, the stream ended with %v, want Aborted", err)
	}
}

// coordctl status of earlier releases counts each kind that it does not know as a lock.
func TestObserveShowsRoundsAndLatchesOnRequest(t *testing.T) {
	r := newHarness(t, nil)
	ctx, s := t.Context(), r.session(t)
	latch := recipes.NewLatch(s, "step", nil)
	if err := errors.Join(latch.Set(ctx, 2), latch.CountDown(ctx, "north"), recipes.NewBarrier(s, "b", nil).Hold(ctx)); err != nil {
		t.Fatal(err)
	}
	go func() { // it waits until the session is closed
		_, _ = recipes.NewDoubleBarrier(s, "start", 3, &recipes.DoubleBarrierOptions{Reason: "south"}).Enter(ctx)
	}()

	seen := r.observePlacesWith(t, ctx, &coordv1.ObservePlacesRequest{RoundsAndLatches: true})
	seen.await("barrier b holding ", "double_barrier start waiting south", "latch step unspecified north")
	for _, l := range seen.all {
		if want := map[string]int64{"start": 3, "step": 2}[l.GetName()]; l.GetLimit() != want {
			t.Errorf("%s has the limit %d, want %d", l.GetName(), l.GetLimit(), want)
		}
	}

	unasked := r.observePlaces(t, ctx)
	unasked.next()
	if got := unasked.outline(); got != "barrier b holding " {
		t.Errorf("a caller that has not asked for rounds and latches gets\n%s", got)
	}
}

func TestForgottenLatchesDoNotHideLocks(t *testing.T) {
	r := newHarness(t, nil)
	ctx, large := t.Context(), strings.Repeat("x", 1<<20)
	for i := range maxViewBytes/len(large) + 1 {
		if _, err := r.Client.Put(ctx, fmt.Sprint(recipes.DefaultLatchPrefix, "/old/d/", i), large); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := recipes.NewMutex(r.session(t), "l", nil).Lock(ctx); err != nil {
		t.Fatal(err)
	}
	r.observePlacesWith(t, ctx, &coordv1.ObservePlacesRequest{RoundsAndLatches: true}).await("lock l holding ")
}
