//go:build long

package authz

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/e2e/internal/harness"
)

// watch is a stream with one watcher.
type watch struct {
	pb.Watch_WatchClient
	cancel context.CancelFunc
}

// openWatch requests a watcher. The first response says whether it was created.
func (m *member) openWatch(ctx context.Context, request *pb.WatchCreateRequest) (*watch, error) {
	ctx, cancel := context.WithCancel(ctx)
	stream, err := pb.NewWatchClient(m.conn).Watch(ctx)
	if err == nil {
		err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: request}})
	}
	if err != nil && !errors.Is(err, io.EOF) { // after EOF, Recv has the reason
		cancel()
		return nil, err
	}
	return &watch{stream, cancel}, nil
}

// watch opens a watch of a prefix with a token, or without one if it is "". It returns when the watcher is created.
func (m *member) watch(t *testing.T, token, prefix string) *watch {
	t.Helper()
	w := m.askToWatch(t, token, prefix)
	if next := w.next(); next != "created" {
		t.Fatalf("the member does not create the watch of %s: %s", prefix, next)
	}
	return w
}

// askToWatch is watch without the wait for the first response.
func (m *member) askToWatch(t *testing.T, token, prefix string) *watch {
	t.Helper()
	ctx := t.Context()
	if token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token)
	}
	w, err := m.openWatch(ctx, &pb.WatchCreateRequest{Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix))})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.cancel)
	return w
}

// next returns the next result of the stream: see await.
func (w *watch) next() string {
	defer time.AfterFunc(waitTimeout, w.cancel).Stop()
	return w.await()
}

// await returns "created", a key and its value, the reason of a cancellation, or the code with which the stream ended.
func (w *watch) await() string {
	for {
		m, err := w.Recv()
		switch {
		case err != nil:
			return status.Code(err).String()
		case m.Canceled:
			return m.CancelReason
		case m.Created:
			return "created"
		case len(m.Events) > 0:
			return fmt.Sprintf("%s=%s", m.Events[0].Kv.Key, m.Events[0].Kv.Value)
		}
	}
}

func wantNext(t *testing.T, w *watch, want string) {
	t.Helper()
	if got := w.next(); got != want {
		t.Errorf("the watch got %q, want %q", got, want)
	}
}

// put writes a key as root.
func (r *fixture) put(t *testing.T, key, value string) {
	t.Helper()
	if _, err := r.admin.Put(harness.WithTimeout(t, waitTimeout), key, value); err != nil {
		t.Fatal(err)
	}
}

// testOldWatches checks that watches from before 'auth enable' end at each member.
func (r *fixture) testOldWatches(t *testing.T) {
	r.put(t, "/a/x", "secret")
	for _, w := range r.oldWatches {
		wantNext(t, w, codes.Unavailable.String())
	}
}

// addUser creates a user who may read below a prefix, and returns a token.
func (r *fixture) addUser(t *testing.T, name, prefix string) (token string) {
	t.Helper()
	ctx := harness.WithTimeout(t, waitTimeout)
	_, err := r.admin.UserAdd(ctx, name, "old")
	if err == nil {
		_, err = r.admin.RoleAdd(ctx, name)
	}
	if err == nil {
		_, err = r.admin.RoleGrantPermission(ctx, name, prefix, clientv3.GetPrefixRangeEnd(prefix), clientv3.PermissionType(clientv3.PermRead))
	}
	if err == nil {
		_, err = r.admin.UserGrantRole(ctx, name, name)
	}
	if err != nil {
		t.Fatal(err)
	}
	return r.leader.logIn(t, name, "old")
}

// testRoleTakenAway checks that the revocation of a role on one member ends a watch on another.
func (r *fixture) testRoleTakenAway(t *testing.T) {
	token := r.addUser(t, "dismissed", "/d/")
	w := r.follower.watch(t, token, "/d/")
	r.put(t, "/d/x", "1")
	wantNext(t, w, "/d/x=1")
	if _, err := r.admin.UserRevokeRole(harness.WithTimeout(t, waitTimeout), "dismissed", "dismissed"); err != nil {
		t.Fatal(err)
	}
	r.put(t, "/d/x", "secret")
	wantNext(t, w, rpctypes.ErrGRPCPermissionDenied.Error())
}

// testNewPassword checks that a new password ends the streams of its user only.
func (r *fixture) testNewPassword(t *testing.T) {
	changed := r.follower.watch(t, r.addUser(t, "changed", "/e/"), "/e/")
	other := r.follower.watch(t, r.addUser(t, "other", "/e/"), "/e/")
	if _, err := r.admin.UserChangePassword(harness.WithTimeout(t, waitTimeout), "changed", "new"); err != nil {
		t.Fatal(err)
	}
	r.put(t, "/e/x", "secret")
	wantNext(t, changed, codes.Unavailable.String())
	wantNext(t, other, "/e/x=secret")
}

// TestExpiredTokenEndsNoWatch checks that a watch outlives its token, even if users change after the token has expired.
func TestExpiredTokenEndsNoWatch(t *testing.T) {
	t.Parallel()
	r := start(t, 1, "--auth-token", webTokens(t, 2*time.Second))
	r.take(t, makeRoot)
	r.switchUsersOn(t)
	token := r.addUser(t, "user", "/f/")
	w := r.leader.askToWatch(t, token, "/f/")
	for tries := 1; w.next() != "created"; tries++ { // on a busy machine, the token may have expired already
		if tries == 20 {
			t.Fatal("the member creates no watch with a new token")
		}
		token = r.leader.logIn(t, "user", "old")
		w = r.leader.askToWatch(t, token, "/f/")
	}
	ctx := metadata.AppendToOutgoingContext(harness.WithTimeout(t, waitTimeout), rpctypes.TokenFieldNameGRPC, token)
	for look := time.NewTicker(20 * time.Millisecond); ; <-look.C {
		if _, err := pb.NewKVClient(r.leader.conn).Range(ctx, &pb.RangeRequest{Key: []byte("/f/x")}); status.Code(err) == codes.Unauthenticated {
			break
		} else if err != nil {
			t.Fatal(err)
		}
	}
	r.put(t, "/f/x", "1")
	wantNext(t, w, "/f/x=1")
	r.addUser(t, "new", "/g/")
	r.put(t, "/f/x", "2")
	wantNext(t, w, "/f/x=2")
}

// spy is a caller without credentials who tries to watch all keys at a starting member. It retries while the member is
// unavailable.
type spy struct {
	at   *member
	told chan string // the first other answer
}

func (m *member) spy(t *testing.T) *spy {
	s := &spy{m, make(chan string, 1)}
	go func() {
		again := time.NewTicker(10 * time.Millisecond)
		defer again.Stop()
		for ; t.Context().Err() == nil; <-again.C {
			if told := m.watchAll(t.Context()); told != codes.Unavailable.String() {
				s.told <- told
				return
			}
		}
	}()
	return s
}

// watchAll watches all keys from the first revision on. It returns the first result after the creation of the watcher,
// or the error if there is no watcher.
func (m *member) watchAll(ctx context.Context) string {
	w, err := m.openWatch(ctx, &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: 1})
	if err != nil {
		return status.Code(err).String()
	}
	defer w.cancel()
	said := w.await()
	if said == "created" {
		said = w.await()
	}
	return said
}

// testSpies checks that a joining member, and one that was down when authentication was enabled, never show data to
// callers without credentials.
func (r *fixture) testSpies(t *testing.T) {
	r.fronts[0].Heal()
	if err := r.joining.AwaitReady(harness.WithTimeout(t, waitTimeout)); err != nil {
		t.Fatal(err)
	}
	r.put(t, "/a/x", "secret")
	for _, s := range r.spies {
		select {
		case told := <-s.told:
			if told != rpctypes.ErrGRPCUserEmpty.Error() {
				t.Errorf("at %s, a stranger's watch got %q, want %q", s.at.role, told, rpctypes.ErrGRPCUserEmpty.Error())
			}
		case <-harness.WithTimeout(t, waitTimeout).Done():
			t.Errorf("at %s, a stranger's watch is neither refused nor ended", s.at.role)
		}
	}
}
