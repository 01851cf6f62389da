//go:build long

package languages

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
)

// site is a cluster of three members with TLS and users. Its clients need no certificate.
type site struct {
	*cluster.Cluster
	root        *clientv3.Client
	credentials string // folder of a user who may only use locks
}

var siteFlags = []string{"--client-cert-auth=false", "--trusted-ca-file=", "--bcrypt-cost=4"}

func newSite(t *testing.T) *site {
	t.Helper()
	c := harness.StartCluster(t, 3, siteFlags...)
	s := &site{Cluster: c, root: harness.NewClient(t, c.Endpoints()...)}
	harness.AddUser(t, s.root, "app", "/coordd/", authpb.READWRITE)
	s.credentials = newCredentials(t, "app", c.Endpoints()...)
	return s
}

// newCredentials returns the folder of a user whose password is the name.
func newCredentials(t *testing.T, user string, endpoints ...string) string {
	t.Helper()
	dir := t.TempDir()
	replace(t, dir, "user", user)
	replace(t, dir, "password", user)
	replace(t, dir, "endpoints", strings.Join(endpoints, ",\n"))
	replace(t, dir, "ca.pem", string(harness.ReadFile(t, os.Getenv("ETCDCTL_CACERT"))))
	return dir
}

// replace sets a file of a credentials folder to a line.
func replace(t *testing.T, dir, name, line string) {
	t.Helper()
	harness.WriteFile(t, filepath.Join(dir, "new"), []byte(line+"\n"))
	testenv.Must(t, os.Rename(filepath.Join(dir, "new"), filepath.Join(dir, name)))
}

// stage is what a scenario has: a library, a site that it shares with others, and a name of its own.
type stage struct {
	*site
	language language
	lock     string
}

// start starts a contender. By default it uses the stage's name and user, and outlasts any stall of the machine.
func (s stage) start(t *testing.T, task task) *contender {
	t.Helper()
	task.Name = s.lock
	if task.Credentials == "" && task.Endpoints == "" {
		task.Credentials = s.credentials
	}
	return start(t, s.language, task)
}

// mutex returns the stage's lock for Go.
func (s stage) mutex(t *testing.T) *recipes.Mutex {
	t.Helper()
	return recipes.NewMutex(harness.NewSession(t, s.root), s.lock, nil)
}

// hold takes the stage's lock in Go.
func (s stage) hold(t *testing.T) *recipes.Hold {
	t.Helper()
	hold, err := s.mutex(t).Lock(harness.Context(t))
	testenv.Must(t, err)
	return hold
}

// places returns the holders and waiters of the stage's lock.
func (s stage) places(t *testing.T) []recipes.Place {
	t.Helper()
	mutex := recipes.NewMutex(recipes.AttachSession(t.Context(), s.root, clientv3.NoLease), s.lock, nil)
	return harness.Retry(t, func(ctx context.Context) ([]recipes.Place, error) { return mutex.Places(ctx) })
}

// awaitPlaces waits until the stage's lock has n holders and waiters.
func (s stage) awaitPlaces(t *testing.T, n int) (places []recipes.Place) {
	t.Helper()
	harness.Await(t, "the lock has another number of holders and waiters", func() bool {
		places = s.places(t)
		return len(places) == n
	})
	return places
}

// wantPlaces checks that the stage's lock has n holders and waiters now.
func (s stage) wantPlaces(t *testing.T, n int) {
	t.Helper()
	if places := s.places(t); len(places) != n {
		t.Fatalf("the lock has the holders and waiters %+v, want %d", places, n)
	}
}
