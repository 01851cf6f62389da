//go:build long

package upgrade

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
)

// TestLimitsAndEarlierRelease upgrades a cluster from a release without limits. A limit waits for the last member. After that, no
// member can go back until the limit ends: it would accept what the others refuse.
func TestLimitsAndEarlierRelease(t *testing.T) {
	t.Parallel()
	c := harness.StartSpec(t, cluster.Spec{Program: harness.SecondReleased, Size: 3})
	limit := func(m *cluster.Member) (string, error) {
		out, err := harness.Command(t, harness.Coordctl, "--endpoints", m.ClientURL, "limit", "team/", "--keys", "1").CombinedOutput()
		return string(out), err
	}
	for i, m := range c.Members {
		harness.Upgrade(t, m)
		switch out, err := limit(m); {
		case i == 2 && err != nil:
			t.Fatalf("with all members upgraded: %v\n%s", err, out)
		case i < 2 && (err == nil || !strings.Contains(out, "upgrade it first")):
			t.Fatalf("with %d of 3 members upgraded, want a refusal that says what to do: %v\n%s", i+1, err, out)
		}
	}
	for i, m := range c.Members {
		_, err := harness.NewClient(t, m.ClientURL).Put(harness.Context(t), "team/"+m.Name, "")
		if want := map[bool]codes.Code{true: codes.OK, false: codes.ResourceExhausted}[i == 0]; status.Code(err) != want {
			t.Errorf("put number %d below a limit of one key: %v, want %v", i+1, err, want)
		}
	}

	back := c.Members[2]
	back.Stop()
	back.Program = harness.Program(t, harness.SecondReleased)
	harness.ExpectRefusal(t, back, "coorddChain: 17 bytes, not 16")
	back.Program = harness.Program(t, harness.Coordd)
	harness.StartReady(t, back)
	if _, err := harness.NewClient(t, back.ClientURL).Put(harness.Context(t), "team/again", ""); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("a put at the member that came back: %v, want ResourceExhausted", err)
	}

	harness.MustRun(t, harness.Coordctl, "--endpoints", back.ClientURL, "limit", "team/", "--keys", "0")
	harness.RestartWith(t, back, harness.SecondReleased)
	harness.CheckChains(t, c, harness.NewClient(t, c.Endpoints()...))
}

// TestReserveAndEarlierRelease upgrades a cluster that is at a limit. The reserve waits for the last member.
// Then it works while a member is down, and a continuous backup has its writes. No member can go back while a key has a loan.
func TestReserveAndEarlierRelease(t *testing.T) {
	t.Parallel()
	c, dir := harness.StartSpec(t, cluster.Spec{Program: harness.ThirdReleased, Size: 3}), filepath.Join(t.TempDir(), "backup")
	observer, m := harness.StartObserver(t, c), c.Members[0]
	client := harness.NewClient(t, m.ClientURL)
	harness.MustRun(t, harness.Coordctl, "--endpoints", m.ClientURL, "limit", "team/", "--bytes", "1")
	finish := func(ctx context.Context) (*clientv3.TxnResponse, error) {
		return client.Txn(coordv1.WithReserve(ctx)).Then(clientv3.OpPut("team/done", "")).Commit()
	}
	for _, next := range append([]*cluster.Member{observer}, c.Members...) {
		if err := untilLimited(harness.Context(t), func(int) error {
			_, err := finish(harness.Context(t))
			if err == nil {
				t.Fatalf("the reserve is used before the upgrade of %s", next.Name)
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
		harness.Upgrade(t, next)
	}
	harness.StartBackup(t, dir, []string{m.ClientURL})
	harness.AwaitBackedUp(t, dir, client)
	for ctx := harness.Context(t); ; time.Sleep(100 * time.Millisecond) { // the member asks the others again after some seconds
		if _, err := finish(ctx); err == nil {
			break
		} else if ctx.Err() != nil {
			t.Fatalf("after the upgrade: %v", err)
		}
	}
	harness.AwaitBackedUp(t, dir, client)
	restored := harness.StartRestored(t, cluster.Spec{}, dir)
	harness.WantKeys(t, harness.NewClient(t, restored.Endpoints()...), "team/", 1)
	harness.WantKeys(t, harness.NewClient(t, observer.ClientURL), "team/", 1)

	back := c.Members[2]
	harness.WantKeys(t, harness.NewClient(t, back.ClientURL), "team/", 1)
	back.Stop()
	back.Program = harness.Program(t, harness.ThirdReleased)
	harness.ExpectRefusal(t, back, "the store has format 3")
	harness.Retry(t, func(ctx context.Context) (*clientv3.DeleteResponse, error) { return client.Delete(ctx, "team/done") })
	harness.Retry(t, finish)
	harness.MustRun(t, harness.Coordctl, "--endpoints", m.ClientURL, "limit", "team/", "--bytes", "1MB")
	harness.Upgrade(t, back)
	harness.WantKeys(t, harness.NewClient(t, back.ClientURL), "team/", 1)
	harness.RestartWith(t, back, harness.ThirdReleased)
	harness.CheckChains(t, c, harness.NewClient(t, c.Endpoints()...))
}

// TestNoUserFillsTheStore lets users with a limit write much more than the quota, in several ways, at all members, at an observer and with
// many calls at once. Another user can still write.
func TestNoUserFillsTheStore(t *testing.T) {
	t.Parallel()
	const quota, limit, callers = 32 << 20, 256 << 10, 300
	ctx := coordv1.WithReserve(harness.WithTimeout(t, 3*harness.Timeout)) // it counts only for transactions
	c := harness.StartCluster(t, 3, "--quota-backend-bytes", fmt.Sprint(quota))
	root := harness.NewClient(t, c.Endpoints()...)
	endpoints := append(c.Endpoints(), harness.StartObserver(t, c, "--quota-backend-bytes", fmt.Sprint(quota)).ClientURL)
	// user creates a user who may write the keys that begin with the name.
	user := func(name string) *clientv3.Client {
		harness.AddUser(t, root, name, name, authpb.READWRITE)
		_, err := coordv1.NewSpaceClient(root.ActiveConnection()).Limit(ctx, &coordv1.LimitRequest{Prefix: []byte(name), MaxBytes: new(int64(limit))})
		testenv.Must(t, err)
		return harness.Login(t, name, name, endpoints...)
	}
	value := strings.Repeat("v", limit/2)
	ways := []struct {
		name string
		op   func(key string, i int) clientv3.Op
	}{
		{"copies", func(key string, _ int) clientv3.Op { return clientv3.OpPut(key, "", clientv3.WithIgnoreValue()) }},
		{"rewrites", func(key string, _ int) clientv3.Op { return clientv3.OpPut(key, value) }},
		{"new-keys", func(key string, i int) clientv3.Op { return clientv3.OpPut(fmt.Sprint(key, i), value) }},
		{"reserve", func(key string, i int) clientv3.Op {
			return clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpPut(fmt.Sprint(key, i%8), value)}, nil)
		}},
	}
	other, clients := user("other"), map[string]*clientv3.Client{}
	for _, way := range ways { // each limit makes the shares of history smaller
		clients[way.name] = user(way.name)
	}
	for _, way := range ways {
		client := clients[way.name]
		harness.Put(t, client, way.name, value)
		var all errgroup.Group
		for caller := range callers {
			all.Go(func() error {
				return untilLimited(ctx, func(i int) error { _, err := client.Do(ctx, way.op(way.name, i*callers+caller)); return err })
			})
		}
		if err := all.Wait(); err != nil {
			t.Fatalf("%s: %v", way.name, err)
		}
	}
	harness.Put(t, other, "other", value)
}

// untilLimited repeats a write until the limit of a prefix refuses it. A busy member may refuse it meanwhile.
func untilLimited(ctx context.Context, write func(i int) error) error {
	for i := 0; ctx.Err() == nil; i++ {
		switch err := write(i); {
		case err != nil && strings.Contains(err.Error(), "coordd: the prefix"):
			return nil
		case errors.Is(err, rpctypes.ErrNoSpace), errors.Is(err, rpctypes.ErrPermissionDenied):
			return err
		case err != nil:
			time.Sleep(100 * time.Millisecond)
		}
	}
	return ctx.Err()
}
