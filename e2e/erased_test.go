package e2e

import (
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/cluster"
)

// TestMemberOfErasedClusterStaysOut erases two of three machines, and starts a new cluster there with the same settings. The
// third one returns with its old data. It must end and say what to do, and its keys must not return. Following its
// advice makes it a member of the new cluster.
func TestMemberOfErasedClusterStaysOut(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		release  string
		restored bool
	}{
		"erased":                  {coordd, false},
		"erased after an upgrade": {secondReleased, false},
		"restored from a backup":  {coordd, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startSpec(t, cluster.Spec{Program: test.release, Size: 3, NoUsers: true})
			backup := saveSnapshot(t, coordctl, c.Members[0])
			put(t, newClient(t, c.Endpoints()...), "old", "")
			if test.release == secondReleased {
				for _, m := range c.Members {
					upgrade(t, m)
				}
				awaitLogIDs(t, c.Members[2])
			}
			for _, m := range c.Members {
				m.Stop()
			}
			renewed, old := c.Members[:2], c.Members[2]
			remove(t, renewed[0].DataDir, renewed[1].DataDir)
			if test.restored {
				restore(t, coordctl, backup, c, renewed)
			}
			startAll(t, renewed...)
			put(t, newClient(t, renewed[0].ClientURL, renewed[1].ClientURL), "new", "")

			expectRefusal(t, old, "move "+old.DataDir+" away and add "+rebuildFlag)
			must(t, os.Rename(old.DataDir, old.DataDir+".old"))
			startReady(t, old, rebuildFlag)
			client := newClient(t, old.ClientURL)
			wantKeys(t, client, "new", 1)
			wantKeys(t, client, "old", 0)
		})
	}
}

// awaitLogIDs waits until the store of a member knows the logs of three members.
func awaitLogIDs(t *testing.T, m *cluster.Member) {
	t.Helper()
	published := regexp.MustCompile(`"name":"(n\d)"[^}]*"coorddLogID":`)
	awaitEvery(t, 100*time.Millisecond, m.Name+" does not know the logs of all members", func() bool {
		known := map[string]bool{}
		for _, match := range published.FindAllSubmatch(read(t, storeOf(m)), -1) {
			known[string(match[1])] = true
		}
		return len(known) == 3
	})
}

// TestErasedMemberStaysOut erases one of three members while the others are down, and starts it first, when nobody can
// tell that it has run before. It must not vote with the others: it does not know what it has acknowledged.
func TestErasedMemberStaysOut(t *testing.T) {
	t.Parallel()
	c := startSpec(t, cluster.Spec{Size: 3, NoUsers: true})
	put(t, newClient(t, c.Endpoints()...), "kept", "1")
	for _, m := range c.Members {
		m.Stop()
	}
	erased, others := c.Members[0], c.Members[1:]
	remove(t, erased.DataDir)
	must(t, erased.Start())
	awaitLog(t, erased, `"msg":"raft state"`)
	for _, m := range others {
		must(t, m.Start())
	}
	expectExit(t, erased, "move "+erased.DataDir+" away and add "+rebuildFlag)
	wantKeys(t, newClient(t, others[0].ClientURL, others[1].ClientURL), "kept", 1)
	must(t, os.Rename(erased.DataDir, erased.DataDir+".old"))
	must(t, erased.Start(rebuildFlag))
	awaitLog(t, erased, rebuildComplete)
	checkHashes(t, c)
}

// TestMemberWithoutItsDataIsRefused checks that a member without its data refuses to start, because it has forgotten
// its votes and acknowledgements. It must also refuse the data of another member.
func TestMemberWithoutItsDataIsRefused(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	lost, other := c.Members[0], c.Members[1]
	lost.Kill()
	must(t, lost.Start("--data-dir", t.TempDir()))
	expectExit(t, lost, "has run in this cluster before")
	other.Kill()
	must(t, lost.Start("--data-dir", other.DataDir))
	expectExit(t, lost, "belong to member "+other.Name)
	startAll(t, lost, other)
}
