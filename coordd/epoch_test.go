package coordd

import (
	"context"
	"os"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/internal/storage"
	"github.com/coordd/coordd/coordd/internal/storage/datadir"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
	"github.com/coordd/coordd/recipes/fence"
)

// nextToken takes a lock, releases it, and returns its token.
func nextToken(t *testing.T, client *clientv3.Client) fence.Token {
	t.Helper()
	session, err := recipes.NewSession(t.Context(), client, nil)
	check(t, err)
	defer session.Close()

	hold, err := recipes.NewMutex(session, "report", nil).Lock(t.Context())
	check(t, err)
	return hold.Token()
}

func readEpoch(t *testing.T, client *clientv3.Client) uint64 {
	t.Helper()
	epoch, _, err := admin.ReadEpoch(t.Context(), client)
	check(t, err)
	return epoch
}

func putKey(t *testing.T, client *clientv3.Client, key string) {
	t.Helper()
	_, err := client.Put(t.Context(), key, "")
	check(t, err)
}

func TestTokensRiseWhenAMemberStartsEmpty(t *testing.T) {
	t.Parallel()
	cfg := machine(t, "a")
	server, stop := serveUntilCleanup(t, cfg)
	client := connectTo(t, server)
	nextToken(t, client)
	first := nextToken(t, client).SortKey()
	stop()

	cfg.DataDir = t.TempDir()
	server, _ = serveUntilCleanup(t, cfg)
	client = connectTo(t, server)
	putKey(t, client, "/coordd/semaphores/builds/limit") // as SetLimit does, without a read of the epoch
	second := nextToken(t, client).SortKey()
	if second <= first {
		t.Errorf("the new store has granted %s, and its predecessor %s", second, first)
	}

	_, err := client.Delete(t.Context(), "", clientv3.WithPrefix())
	check(t, err)
	if third := nextToken(t, client).SortKey(); third <= second {
		t.Errorf("the store has granted %s, and %s before all keys were deleted", third, second)
	}
}

func TestObserverOfANewMemberHasTheEpoch(t *testing.T) {
	t.Parallel()
	member, observing := machine(t, "a"), machine(t, "b")
	observing.Observe = member.ListenPeerURLs
	serveUntilCleanup(t, member)
	observer, _ := serveUntilCleanup(t, observing)

	if token := nextToken(t, connectTo(t, observer)); token.Fields().Epoch == 0 {
		t.Errorf("the observer has granted %s, without an epoch", token)
	}
}

func TestEachRequestForTheEpochGetsIt(t *testing.T) {
	t.Parallel()
	get := clientv3.OpGet(recipes.EpochKey)
	do := func(op clientv3.Op) func(context.Context, *clientv3.Client) error {
		return func(ctx context.Context, c *clientv3.Client) error {
			_, err := c.Do(ctx, op)
			return err
		}
	}
	exists := []clientv3.Cmp{clientv3.Compare(clientv3.Version(recipes.EpochKey), ">", 0)}

	for name, ask := range map[string]func(context.Context, *clientv3.Client) error{
		"read":               do(get),
		"serializable read":  do(clientv3.OpGet(recipes.EpochKey, clientv3.WithSerializable())),
		"compare":            do(clientv3.OpTxn(exists, nil, nil)),
		"compare in a write": do(clientv3.OpTxn(exists, []clientv3.Op{clientv3.OpDelete("k")}, nil)),
		"nested read":        do(clientv3.OpTxn(nil, nil, []clientv3.Op{clientv3.OpTxn(nil, []clientv3.Op{get}, nil)})),
		"watch": func(ctx context.Context, c *clientv3.Client) error {
			created := <-c.Watch(ctx, recipes.EpochKey, clientv3.WithCreatedNotify())
			return created.Err()
		},
		"session of coord.v1": func(ctx context.Context, c *clientv3.Client) error {
			_, err := coordv1.NewSessionsClient(c.ActiveConnection()).Open(ctx, &coordv1.OpenSessionRequest{})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			server, _ := serveUntilCleanup(t, machine(t, "a"))
			client := connectTo(t, server)
			all, err := client.Get(t.Context(), "", clientv3.WithPrefix())
			check(t, err)
			if all.Count != 0 || all.Header.Revision != 1 {
				t.Fatalf("a new store has %d keys at revision %d, want none at revision 1", all.Count, all.Header.Revision)
			}

			var requests sync.WaitGroup
			for range 8 {
				requests.Go(func() {
					if err := ask(t.Context(), client); err != nil || !server.storage.Store.HasEpoch() {
						t.Errorf("the answer came without an epoch: %v", err)
					}
				})
			}
			requests.Wait()
			if revision := server.storage.Store.Revision(); revision != 2 {
				t.Errorf("the store has revision %d, want one write", revision)
			}
		})
	}
}

func TestFullStoreWithUsersGetsAnEpochAfterARestart(t *testing.T) {
	t.Parallel()
	cfg := machine(t, "a")
	cfg.BcryptCost = 4
	cfg.DefaultRetention = false // with one, the leader would end the alarm
	server, stop := serveUntilCleanup(t, cfg)
	ctx, root := t.Context(), connectTo(t, server)
	must := func(_ any, err error) {
		t.Helper()
		check(t, err)
	}
	putKey(t, root, "config")
	for _, user := range []string{"root", "app"} {
		must(root.UserAdd(ctx, user, "password"))
		must(root.RoleAdd(ctx, user))
		must(root.UserGrantRole(ctx, user, user))
	}
	must(root.RoleGrantPermission(ctx, "app", recipes.EpochKey, "", clientv3.PermissionType(clientv3.PermRead)))
	full := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: server.storage.MemberID, Alarm: pb.AlarmType_NOSPACE}
	must(pb.NewMaintenanceClient(root.ActiveConnection()).Alarm(ctx, full))
	must(root.AuthEnable(ctx))
	stop()

	server, _ = serveUntilCleanup(t, cfg)
	if _, _, err := admin.ReadEpoch(ctx, connectTo(t, server)); err == nil || server.storage.Store.HasEpoch() {
		t.Errorf("a client without a user got %v, want a refusal that writes nothing", err)
	}
	app, err := clientv3.New(clientv3.Config{Endpoints: server.ClientURLs(), Username: "app", Password: "password"})
	check(t, err)
	defer app.Close()
	if readEpoch(t, app) == 0 {
		t.Error("the store has no epoch")
	}
}

// A new epoch would end the sessions that other members or earlier releases have served without one.
func TestOtherStoresGetNoEpoch(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(*testing.T, *Config){
		"founded with --initial-cluster": func(t *testing.T, cfg *Config) {
			cfg.InitialCluster = "a=" + cfg.ListenPeerURLs[0]
			_, stop := serveUntilCleanup(t, *cfg)
			stop()
			cfg.InitialCluster = ""
		},
		"founded by an earlier release": func(t *testing.T, cfg *Config) {
			_, stop := serveUntilCleanup(t, *cfg)
			stop()
			check(t, os.Remove(cfg.layout().NotePath(datadir.WritesEpoch)))
		},
		"with another member": func(t *testing.T, cfg *Config) {
			server, stop := serveUntilCleanup(t, *cfg)
			defer stop()
			_, err := connectTo(t, server).MemberAddAsLearner(t.Context(), []string{freeURL(t)})
			check(t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := machine(t, "a")
			prepare(t, &cfg)
			server, _ := serveUntilCleanup(t, cfg)
			if epoch := readEpoch(t, connectTo(t, server)); epoch != 0 {
				t.Errorf("the store has epoch %d, want none", epoch)
			}
		})
	}
}

func TestMemberWithOnlyItsEpochIsUnused(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		before, after []string // keys that are written before and after the epoch
		isUsed        bool
	}{{}, {before: []string{"k"}, isUsed: true}, {after: []string{"k"}, isUsed: true}} {
		cfg := machine(t, "a")
		server, stop := serveUntilCleanup(t, cfg)
		client := connectTo(t, server)
		for _, key := range c.before {
			putKey(t, client, key)
		}
		readEpoch(t, client)
		for _, key := range c.after {
			putKey(t, client, key)
		}
		if got := server.storage.WasWrittenTo(); got != c.isUsed {
			t.Errorf("%+v: WasWrittenTo = %t", c, got)
		}
		if epoch := server.storage.Describe(true).GetEpoch(); epoch != 0 {
			t.Errorf("%+v: other machines are told of a restore at %d", c, epoch)
		}
		stop()

		cfg.Join = []string{cfg.ListenPeerURLs[0], freeURL(t)}
		data, err := storage.Open(cfg.forStorage(nil, quiet))
		check(t, err)
		if keepsData := data.Store != nil; keepsData != c.isUsed {
			t.Errorf("%+v: with --join, the member keeps its data: %t", c, keepsData)
		}
		check(t, data.Close())
	}
}
