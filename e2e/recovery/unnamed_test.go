//go:build long

package recovery

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd/datatool"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// restoreUnnamed replaces the data of all members as Kubernetes' documentation teaches: with only --data-dir, and these flags.
func restoreUnnamed(t *testing.T, c *cluster.Cluster, flags ...string) {
	t.Helper()
	harness.Put(t, harness.NewClient(t, c.Endpoints()...), "kept", "1")
	backup := harness.SaveSnapshot(t, harness.Coordctl, c.Members[0])
	for _, m := range c.Members {
		erase(t, m)
		harness.MustRun(t, harness.Coordctl, append([]string{"snapshot", "restore", backup, "--data-dir", m.DataDir}, flags...)...)
	}
}

func restoreAsAdvised(t *testing.T, m *cluster.Member) {
	t.Helper()
	shell := exec.CommandContext(t.Context(), "sh", "-c", advised(t, m, "`(mv .*?)`"))
	shell.Env = append(os.Environ(), "PATH="+filepath.Dir(harness.Program(t, harness.Coordctl))+":"+os.Getenv("PATH"))
	if out, err := shell.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", shell, err, out)
	}
}

func TestRestoredMemberAdoptsItsFlags(t *testing.T) {
	t.Parallel()
	c := harness.StartSpec(t, cluster.Spec{NoUsers: true, Flags: []string{"--strict-reconfig-check=false"}})
	m := c.Members[0]
	restoreUnnamed(t, c)
	harness.StartReady(t, m)
	client := harness.NewClient(t, m.ClientURL)
	if got := harness.ListMembers(t, client); len(got) != 1 || got[0].Name != m.Name || !slices.Equal(got[0].PeerURLs, []string{m.PeerURL}) {
		t.Errorf("the members are %v, want only %s at %s", got, m.Name, m.PeerURL)
	}

	added, _ := harness.AddMember(t, c, client, false)
	harness.StartReady(t, added)
	harness.WantKeys(t, harness.NewClient(t, added.ClientURL), "kept", 1)
	harness.CheckHashes(t, c)
}

func TestRestoreForOtherFlagsPrintsTheCommand(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		size  int
		flags []string // of the restore
	}{
		"the flags list three members":      {3, nil},
		"a bumped revision":                 {3, []string{"--bump-revision", "1000", "--mark-compacted"}},
		"restored with its name, but alone": {3, []string{"--name", "n1"}},
		"restored with a name":              {1, []string{"--name", "other"}},
		"restored with a URL":               {1, []string{"--initial-advertise-peer-urls", "http://127.0.0.1:1"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := harness.StartSpec(t, cluster.Spec{Size: test.size, NoUsers: true})
			restoreUnnamed(t, c, test.flags...)
			for _, m := range c.Members {
				harness.ExpectRefusal(t, m, "was restored for member")
				restoreAsAdvised(t, m)
			}

			harness.StartAll(t, c.Members...)
			client := harness.NewClient(t, c.Endpoints()...)
			harness.WantKeys(t, client, "kept", 1)
			if got := harness.ListMembers(t, client); len(got) != test.size {
				t.Errorf("the members are %v, want %d", got, test.size)
			}
			harness.CheckHashes(t, c)
		})
	}
}

// The advised restore must not raise the revision of one member a second time.
func TestAdvisedRestoreAgreesWithTheOtherMembers(t *testing.T) {
	t.Parallel()
	c := harness.StartSpec(t, cluster.Spec{Size: 3, NoUsers: true})
	restoreUnnamed(t, c)
	m := c.Members[0]
	before, err := datatool.InspectSnapshot(harness.StoreFile(m))
	testenv.Must(t, err)

	harness.ExpectRefusal(t, m, "was restored for member")
	restoreAsAdvised(t, m)
	if after, err := datatool.InspectSnapshot(harness.StoreFile(m)); err != nil || after.Revision != before.Revision {
		t.Errorf("the revision is %d, %v; want %d", after.Revision, err, before.Revision)
	}
}

// Without the list, each of three members would take itself for the whole cluster.
func TestRestoredMemberAdoptsOnlyAListOfItself(t *testing.T) {
	t.Parallel()
	c := harness.StartSpec(t, cluster.Spec{NoUsers: true})
	m := c.Members[0]
	restoreUnnamed(t, c)

	usual := slices.Clone(m.Flags)
	m.Flags = append(slices.Clone(usual), "--initial-cluster=")
	harness.ExpectRefusal(t, m, "was restored for member", "add --initial-cluster with all members")

	m.Flags = append(slices.Clone(usual), "--initial-cluster="+m.Name+"="+m.PeerURL+",other=https://127.0.0.1:1")
	harness.ExpectRefusal(t, m, "was restored for member", "list only this one in --initial-cluster")

	m.Flags = usual
	harness.StartReady(t, m, "--initial-cluster-state=existing")
	harness.WantKeys(t, harness.NewClient(t, m.ClientURL), "kept", 1)
}

// The empty member asks for votes long before the others do.
func TestEmptyMemberStopsNoRestoredMajority(t *testing.T) {
	t.Parallel()
	c := harness.StartSpec(t, cluster.Spec{Size: 3, NoUsers: true})
	empty, restored := c.Members[0], c.Members[1:]
	harness.Put(t, harness.NewClient(t, empty.ClientURL), "kept", "1")
	backup := harness.SaveSnapshot(t, harness.Coordctl, empty)
	for _, m := range c.Members {
		erase(t, m)
	}
	harness.Restore(t, harness.Coordctl, backup, c, restored)

	empty.Flags = append(empty.Flags, "--heartbeat-interval=20", "--election-timeout=100")
	testenv.Must(t, empty.Start())
	harness.AwaitLog(t, empty, "cannot reach the member")
	harness.StartAll(t, restored...)
	for _, m := range restored {
		harness.WantKeys(t, harness.NewClient(t, m.ClientURL), "kept", 1)
	}

	harness.ExpectExit(t, empty, "has begun empty before it could reach")
	restoreAsAdvised(t, empty)
	harness.StartReady(t, empty)
	harness.WantKeys(t, harness.NewClient(t, empty.ClientURL), "kept", 1)
}

// The restored member asks for votes long before the others do.
func TestEmptyMembersElectNoRestoredOne(t *testing.T) {
	t.Parallel()
	c := harness.StartSpec(t, cluster.Spec{Size: 3, NoUsers: true})
	restored, empty := c.Members[0], c.Members[1:]
	backup := harness.SaveSnapshot(t, harness.Coordctl, restored)
	for _, m := range c.Members {
		erase(t, m)
	}
	harness.Restore(t, harness.Coordctl, backup, c, c.Members[:1])

	for _, m := range empty {
		testenv.Must(t, m.Start("--election-timeout=5000"))
		harness.AwaitLog(t, m, "cannot reach the member")
	}
	testenv.Must(t, restored.Start("--heartbeat-interval=20", "--election-timeout=100"))
	harness.ExpectExit(t, restored, "have not begun with the backup")
}

// The leader sends the late member entries or, if it has dropped the beginning of its log, a snapshot.
func TestLateRestoredMemberFollowsOnlyItsBackup(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		restored    int
		keptEntries string
	}{
		"entries of an empty cluster":    {1, "5000"},
		"snapshot of an empty cluster":   {1, "1"},
		"entries after the same backup":  {3, "5000"},
		"snapshot after the same backup": {3, "1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := harness.StartSpec(t, cluster.Spec{Size: 3, NoUsers: true, Flags: []string{"--snapshot-catchup-entries", test.keptEntries}})
			late, others := c.Members[0], c.Members[1:]
			harness.Put(t, harness.NewClient(t, late.ClientURL), "kept", "1")
			backup := harness.SaveSnapshot(t, harness.Coordctl, late)
			for _, m := range c.Members {
				erase(t, m)
			}
			harness.Restore(t, harness.Coordctl, backup, c, c.Members[:test.restored])

			harness.StartAll(t, others...)
			harness.Fill(t, harness.NewClient(t, others[0].ClientURL), 20, 10)
			for _, m := range others {
				m.Stop() // it flushes its store
			}
			harness.StartAll(t, others...)

			if test.restored == 1 {
				harness.ExpectRefusal(t, late, "have not begun with the backup")
				if out := harness.MustRun(t, harness.Coordctl, "snapshot", "status", harness.StoreFile(late), "-w", "json"); !strings.Contains(out, `"revision":1000000002,`) {
					t.Errorf("the store is no longer that of the backup: %s", out)
				}
				restoreAsAdvised(t, late)
			}

			harness.StartReady(t, late)
			if test.keptEntries == "1" {
				harness.AwaitLog(t, late, "received a snapshot")
			}
			harness.CheckHashes(t, c)
		})
	}
}

func TestRestoredMemberThatHasRunAdoptsNothing(t *testing.T) {
	t.Parallel()
	c := harness.StartSpec(t, cluster.Spec{Plain: true})
	m := c.Members[0]
	restoreUnnamed(t, c)
	const defaultURL = "http://127.0.0.1:2380" // nobody listens or calls there
	harness.StartReady(t, m, "--name", "default", "--initial-advertise-peer-urls", defaultURL, "--initial-cluster", "default="+defaultURL)
	m.Stop()

	harness.ExpectRefusal(t, m, "belongs to member default")
	restoreAsAdvised(t, m)
	harness.StartReady(t, m)
	harness.WantKeys(t, harness.NewClient(t, m.ClientURL), "kept", 1)
}
