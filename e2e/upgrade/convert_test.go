//go:build long

package upgrade

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/google/go-cmp/cmp"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/testing/protocmp"
)

// TestConvertOneMember converts a cluster of one member, also of an installed etcd. coordd runs with etcd's flags, except
// for the data directory.
func TestConvertOneMember(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"peers", "installed"} {
		t.Run(name, func(t *testing.T) {
			program := harness.Etcd
			if name == "installed" {
				program = testenv.NeedProgram(t, "etcd")
			}
			c, m := startFurnished(t, program, 1)
			before, members := harness.ContentOf(t, m, 0), harness.ListMembers(t, harness.NewClient(t, m.ClientURL))
			m.Stop()
			to := filepath.Join(t.TempDir(), "new")
			harness.MustRun(t, harness.Coordctl, "convert", m.DataDir, "--to", to)
			checkConverted(t, c, to, before, members)
			checkUsers(t, c)
		})
	}
}

// startFurnished starts a cluster of etcd with content, and also returns its first member.
func startFurnished(t *testing.T, program string, size int) (*cluster.Cluster, *cluster.Member) {
	t.Helper()
	c := harness.Plan(t, cluster.Spec{Program: program, Size: size})
	harness.StartAll(t, c.Members...)
	furnish(t, c.Members[0])
	return c, c.Members[0]
}

// TestConvertThreeMembers converts members that stopped one after the other, so that their logs end at different
// entries.
func TestConvertThreeMembers(t *testing.T) {
	t.Parallel()
	c, first := startFurnished(t, harness.Etcd, 3)
	second, last := c.Members[1], c.Members[2]
	first.Stop()
	client := harness.NewClient(t, second.ClientURL, last.ClientURL)
	for i := range 10 {
		harness.Put(t, client, "late", fmt.Sprint(i))
	}
	before, members := harness.ContentOf(t, last, 0), harness.ListMembers(t, client)
	second.Stop()
	last.Stop()

	ends := map[string][2]uint64{}
	for _, m := range c.Members {
		var end struct{ Term, Index uint64 }
		testenv.Must(t, json.Unmarshal([]byte(harness.MustRun(t, harness.Coordctl, "-w", "json", "convert", m.DataDir)), &end))
		ends[m.Name] = [2]uint64{end.Term, end.Index}
	}
	newest := slices.MaxFunc(c.Members, func(a, b *cluster.Member) int {
		x, y := ends[a.Name], ends[b.Name]
		return slices.Compare(x[:], y[:])
	})
	if newest == first {
		t.Fatalf("the member that stopped first has the newest log: %v", ends)
	}
	dir := t.TempDir()
	harness.MustRun(t, harness.Coordctl, "convert", newest.DataDir, "--to", filepath.Join(dir, "newest"), "--newest")
	harness.MustRun(t, harness.Coordctl, "convert", first.DataDir, second.DataDir, last.DataDir, "--to", filepath.Join(dir, "all"))
	refuseConversion(t, newest.DataDir, filepath.Join(dir, "one"), "--newest")
	checkConverted(t, c, filepath.Join(dir, "all"), before, members)
	checkRaised(t, c, before.Revision)

	// A member from another conversion must not join.
	stray := c.Members[0]
	stray.Stop()
	testenv.Must(t, stray.Start("--data-dir", filepath.Join(dir, "newest", stray.Name)))
	harness.Put(t, harness.NewClient(t, c.Members[1].ClientURL, c.Members[2].ClientURL), "late", "without it")
	harness.AwaitLog(t, stray, "made by one run of coordctl convert")
	stray.Kill()

	checkWayBack(t, c.Members[1])
}

// TestConvertKilledMember converts a member whose store is as old as its first start. All data are only in the log,
// and coordd must apply it with the same result as etcd.
func TestConvertKilledMember(t *testing.T) {
	t.Parallel()
	c := harness.Plan(t, cluster.Spec{Program: harness.Etcd})
	m := c.Members[0]
	harness.StartReady(t, m)
	m.Stop()
	store := filepath.Join("member", "snap", "db")
	first := harness.ReadFile(t, harness.StoreFile(m))
	harness.StartReady(t, m)
	furnish(t, m)
	stir(t, m)
	m.Kill()
	dir := t.TempDir()
	from, to := filepath.Join(dir, "etcd"), filepath.Join(dir, "new")
	testenv.Must(t, errors.Join(os.CopyFS(from, os.DirFS(m.DataDir)), os.WriteFile(filepath.Join(from, store), first, 0o600)))
	harness.MustRun(t, harness.Coordctl, "convert", from, "--to", to)

	harness.StartReady(t, m)
	want, members := harness.ContentOf(t, m, 0), harness.ListMembers(t, harness.NewClient(t, m.ClientURL))
	m.Stop()
	checkConverted(t, c, to, want, members)
	checkUsers(t, c)
}

// TestEtcdDirectoriesAreNotChanged checks that coordd and coordctl never change an etcd directory, name the command
// that converts it, and refuse damaged ones.
func TestEtcdDirectoriesAreNotChanged(t *testing.T) {
	t.Parallel()
	_, m := startFurnished(t, harness.Etcd, 1)
	to := filepath.Join(t.TempDir(), "new")
	refuseConversion(t, m.DataDir, to, "stop it")
	m.Stop()
	before := digest(t, m.DataDir)
	m.Program = harness.Program(t, harness.Coordd)
	for _, flags := range [][]string{nil, {"--rebuild-from-peers"}, {"--force-new-cluster"}} {
		testenv.Must(t, m.Start(flags...))
		harness.ExpectExit(t, m, "coordctl convert "+m.DataDir)
	}
	for _, args := range [][]string{{"check", "data"}, {"debug", "wal"}, {"debug", "snap"}} {
		harness.MustExitWith(t, 1, append(args, "--data-dir", m.DataDir), "coordctl convert "+m.DataDir)
	}

	wal := func(dir string) string {
		return filepath.Join(dir, "member", "wal", "0000000000000000-0000000000000000.wal")
	}
	for name, bad := range map[string]struct {
		change func(dir string) error
		want   string
	}{
		"a log that is cut off": {func(dir string) error { return os.Truncate(wal(dir), 3000) }, "Start etcd on it to repair"},
		"a byte that changed":   {func(dir string) error { harness.FlipBit(t, wal(dir), 3000); return nil }, "Start etcd on it to repair"},
		"no log":                {func(dir string) error { return os.Remove(wal(dir)) }, "--wal-dir"},
		"no store":              {func(dir string) error { return os.Remove(filepath.Join(dir, "member", "snap", "db")) }, "no such file"},
		"a damaged store":       {func(dir string) error { return os.Truncate(filepath.Join(dir, "member", "snap", "db"), 8192) }, "cannot be read"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "etcd")
			testenv.Must(t, errors.Join(os.CopyFS(dir, os.DirFS(m.DataDir)), bad.change(dir)))
			refuseConversion(t, dir, to, bad.want)
		})
	}
	if left, err := os.ReadDir(filepath.Dir(to)); err != nil || len(left) > 0 {
		t.Errorf("refused conversions left the files %v, %v", left, err)
	}
	interrupted := to + ".converting"
	testenv.Must(t, os.Mkdir(interrupted, 0o700))
	refuseConversion(t, m.DataDir, to, "remove "+interrupted)
	testenv.Must(t, os.Remove(interrupted))
	harness.MustRun(t, harness.Coordctl, "convert", m.DataDir, "--to", to+"/")
	refuseConversion(t, m.DataDir, to, "exists")
	if diff := cmp.Diff(before, digest(t, m.DataDir)); diff != "" {
		t.Errorf("the directory of etcd has changed:\n%s", diff)
	}
}

func refuseConversion(t *testing.T, from, to, why string) {
	t.Helper()
	harness.MustExitWith(t, 1, []string{"convert", from, "--to", to}, why)
}

// checkConverted starts coordd instead of stopped etcd members, with the same flags except for the data directory. It
// compares the content of every member, and the list of members, with etcd's.
func checkConverted(t *testing.T, c *cluster.Cluster, dir string, want harness.Content, members []*pb.Member) {
	t.Helper()
	for _, m := range c.Members {
		m.Program = harness.Program(t, harness.Coordd)
		m.Flags = append(m.Flags, "--data-dir", filepath.Join(dir, m.Name))
	}
	harness.StartAll(t, c.Members...)
	harness.CheckContent(t, c, want)
	if diff := cmp.Diff(members, harness.ListMembers(t, harness.NewClient(t, c.Endpoints()...)), protocmp.Transform()); diff != "" {
		t.Errorf("list of members (-etcd +coordd):\n%s", diff)
	}
}

// stir makes all kinds of changes, allowed and refused ones, with and without authentication.
func stir(t *testing.T, m *cluster.Member) {
	t.Helper()
	client := harness.NewClient(t, m.ClientURL)
	harness.Retry(t, client.AuthEnable)
	root, alice := harness.Login(t, "root", "root", m.ClientURL), harness.Login(t, "alice", alicesPassword, m.ClientURL)
	random := rand.New(rand.NewPCG(1, 2))
	mix(t, root, random, 300)
	mix(t, alice, random, 100)
	for _, action := range []pb.AlarmRequest_AlarmAction{pb.AlarmRequest_ACTIVATE, pb.AlarmRequest_DEACTIVATE} {
		for _, kind := range []pb.AlarmType{pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT} {
			alarm := &pb.AlarmRequest{Action: action, MemberID: 123, Alarm: kind} // not the converted member
			_, err := pb.NewMaintenanceClient(root.ActiveConnection()).Alarm(harness.Context(t), alarm)
			testenv.Must(t, err)
			mix(t, root, random, 100)
			mix(t, alice, random, 100)
		}
	}
	harness.AddUser(t, root, "bob", "key/", authpb.READWRITE)
	mix(t, harness.Login(t, "bob", "bob", m.ClientURL), random, 300)
	ctx := harness.Context(t)
	_, errPassword := root.UserChangePassword(ctx, "bob", "new")
	_, errDelete := root.UserDelete(ctx, "bob")
	_, errDisable := root.AuthDisable(ctx)
	testenv.Must(t, errors.Join(errPassword, errDelete, errDisable))
	mix(t, client, random, 300)
	harness.Put(t, client, "key/b", "for checkUsers")
	changeMembers(t, client)
}

// changeMembers adds, removes and updates members. One learner remains that never ran.
func changeMembers(t *testing.T, client *clientv3.Client) {
	t.Helper()
	ctx := harness.Context(t)
	removed, err := client.MemberAddAsLearner(ctx, []string{"http://127.0.0.1:1"})
	testenv.Must(t, err)
	_, err = client.MemberRemove(ctx, removed.Member.ID)
	testenv.Must(t, err)
	added, err := client.MemberAddAsLearner(ctx, []string{"http://127.0.0.1:3"}) // its ID follows from the URL
	testenv.Must(t, err)
	_, err = client.MemberUpdate(ctx, added.Member.ID, []string{"http://127.0.0.1:2"})
	testenv.Must(t, err)
	if _, err := client.MemberAddAsLearner(ctx, []string{"http://127.0.0.1:4"}); err == nil {
		t.Fatal("etcd has accepted a second learner, want a refusal in its log")
	}
}

// mix makes n random changes of keys and leases. Many of them fail.
func mix(t *testing.T, client *clientv3.Client, random *rand.Rand, n int) {
	ctx := harness.Context(t)
	var leases []clientv3.LeaseID
	key := func() string { return "key/" + string(rune('a'+random.IntN(12))) }
	for i := range n {
		var opts []clientv3.OpOption
		if len(leases) > 0 && random.IntN(3) == 0 {
			opts = append(opts, clientv3.WithLease(leases[random.IntN(len(leases))]))
		}
		put := clientv3.OpPut(key(), fmt.Sprint(i), opts...)
		switch random.IntN(10) { // some requests fail, which is part of the mix
		case 0:
			if granted, err := client.Grant(ctx, 3600+int64(random.IntN(1000))); err == nil {
				leases = append(leases, granted.ID)
			}
		case 1:
			if len(leases) > 0 {
				_, _ = client.Revoke(ctx, leases[random.IntN(len(leases))]) // fails if it is already revoked
			}
		case 2:
			_, _ = client.Delete(ctx, key(), clientv3.WithRange(key()), clientv3.WithPrevKV())
		case 3:
			_, _ = client.Txn(ctx).If(clientv3.Compare(clientv3.Version(key()), ">", random.Int64N(4))).
				Then(put, clientv3.OpDelete("key/x"), clientv3.OpGet(key())).
				Else(clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpPut("key/x", "nested")}, nil)).Commit()
		case 4:
			_, _ = client.Put(ctx, key(), "", clientv3.WithIgnoreValue())
		case 5:
			_, _ = client.Put(ctx, key(), fmt.Sprint(i), clientv3.WithIgnoreLease())
		case 6:
			if got, err := client.Put(ctx, key(), "before a compaction"); err == nil && random.IntN(5) == 0 {
				_, _ = client.Compact(ctx, got.Header.Revision-random.Int64N(50))
			}
		default:
			_, _ = client.Do(ctx, put)
		}
	}
}

// digest returns the checksum of each file in dir.
func digest(t *testing.T, dir string) map[string][sha256.Size]byte {
	t.Helper()
	sums := map[string][sha256.Size]byte{}
	err := fs.WalkDir(os.DirFS(dir), ".", func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		data, err := os.ReadFile(filepath.Join(dir, path))
		sums[path] = sha256.Sum256(data)
		return err
	})
	testenv.Must(t, err)
	return sums
}
