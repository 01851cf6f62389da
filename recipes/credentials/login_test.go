package credentials

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/proto/storeerr"
)

// rotation is a client's folder, and a member that accepts one password.
type rotation struct {
	*testing.T
	folder    *Folder
	intercept grpc.UnaryClientInterceptor
	accepted  atomic.Pointer[string]
	logins    atomic.Int64
}

// withRotation runs a test on a fake clock. The client has not logged in yet.
func withRotation(t *testing.T, test func(*rotation)) {
	folder, err := Read(newFolder(t, newKeyring(t)))
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		r := &rotation{T: t, folder: folder, intercept: folder.renewLogins()}
		r.accepted.Store(&folder.Password)
		test(r)
	})
}

func (r *rotation) logIn(ctx context.Context) error {
	member := func(_ context.Context, _ string, request, _ any, _ *grpc.ClientConn, _ ...grpc.CallOption) error {
		r.logins.Add(1)
		if login, _ := request.(*pb.AuthenticateRequest); login.GetPassword() != *r.accepted.Load() {
			return rpctypes.ErrGRPCAuthFailed
		}
		return nil
	}
	return r.intercept(ctx, "", &pb.AuthenticateRequest{Name: r.folder.User, Password: r.folder.Password}, nil, nil, member)
}

func (r *rotation) mustLogIn() {
	r.Helper()
	if err := r.logIn(r.Context()); err != nil {
		r.Error(err)
	}
}

func TestFirstLoginWaitsForNoPassword(t *testing.T) {
	withRotation(t, func(r *rotation) {
		r.accepted.Store(new("other"))
		began := time.Now()
		if err := r.logIn(r.Context()); !storeerr.IsPermanent(err) || time.Since(began) > 0 {
			r.Errorf("%v after %v, want an immediate refusal", err, time.Since(began))
		}
	})
}

func TestEachRotationGetsTheWholeGracePeriod(t *testing.T) {
	withRotation(t, func(r *rotation) {
		r.mustLogIn()
		for _, password := range []string{"second", "third"} {
			r.accepted.Store(&password)
			r.logins.Store(0)
			var calls sync.WaitGroup
			for range 20 {
				calls.Go(r.mustLogIn)
				synctest.Wait()
			}

			time.Sleep(29 * time.Second)
			if n := r.logins.Load(); n > 30 {
				r.Errorf("%d logins in 29 s, want at most one a second", n)
			}
			write(r.T, r.folder.Dir, PasswordFile, password)
			calls.Wait()
		}
	})
}

// The recipes repeat short calls while the error is transient.
func TestShortCallsOfADeletedUserEnd(t *testing.T) {
	withRotation(t, func(r *rotation) {
		r.mustLogIn()
		r.accepted.Store(new(""))
		began := time.Now()
		var err error
		for range 100 {
			ctx, cancel := context.WithTimeout(r.Context(), 700*time.Millisecond)
			err = r.logIn(ctx)
			cancel()
			if !storeerr.IsTransient(err) {
				break
			}
			if !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, rpctypes.ErrAuthFailed) || !storeerr.IsAccess(err) {
				r.Fatalf("a call that ends during the wait: %v, want both the deadline and the refusal", err)
			}
		}

		if took := time.Since(began).Truncate(time.Second); !errors.Is(err, rpctypes.ErrGRPCAuthFailed) || took != 30*time.Second {
			r.Errorf("%v after %v, want the store's refusal after 30s", err, took)
		}
	})
}
