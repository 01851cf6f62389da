//go:build long

package membership

import (
	"os"
	"testing"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestMemberOfErasedClusterStaysOut erases two of three machines, and starts a new cluster there with the same settings. The
// third one returns with its old data. It must end and say what to do, and its keys must not return. Following its
// advice makes it a member of the new cluster.
func TestMemberOfErasedClusterStaysOut(t *testing.T) {
	t.Parallel()
	t.Run("erased", func(t *testing.T) { testErasedCluster(t, false) })
	t.Run("restored from a backup", func(t *testing.T) { testErasedCluster(t, true) })
}

func testErasedCluster(t *testing.T, isRestored bool) {
	t.Parallel()
	c := harness.StartSpec(t, cluster.Spec{Size: 3, NoUsers: true})
	backup := harness.SaveSnapshot(t, harness.Coordctl, c.Members[0])
	harness.Put(t, harness.NewClient(t, c.Endpoints()...), "old", "")
	for _, m := range c.Members {
		m.Stop()
	}
	renewed, old := c.Members[:2], c.Members[2]
	harness.RemoveAll(t, renewed[0].DataDir, renewed[1].DataDir)
	if isRestored {
		harness.Restore(t, harness.Coordctl, backup, c, renewed)
	}
	harness.StartAll(t, renewed...)
	harness.Put(t, harness.NewClient(t, renewed[0].ClientURL, renewed[1].ClientURL), "new", "")

	harness.ExpectRefusal(t, old, "move "+old.DataDir+" away and add "+harness.RebuildFlag)
	testenv.Must(t, os.Rename(old.DataDir, old.DataDir+".old"))
	harness.StartReady(t, old, harness.RebuildFlag)
	client := harness.NewClient(t, old.ClientURL)
	harness.WantKeys(t, client, "new", 1)
	harness.WantKeys(t, client, "old", 0)
}

// TestErasedMemberStaysOut erases one of three members while the others are down, and starts it first, when nobody can
// tell that it has run before. It must not vote with the others: it does not know what it has acknowledged.
func TestErasedMemberStaysOut(t *testing.T) {
	t.Parallel()
	c := harness.StartSpec(t, cluster.Spec{Size: 3, NoUsers: true})
	harness.Put(t, harness.NewClient(t, c.Endpoints()...), "kept", "1")
	for _, m := range c.Members {
		m.Stop()
	}
	erased, others := c.Members[0], c.Members[1:]
	harness.RemoveAll(t, erased.DataDir)
	testenv.Must(t, erased.Start())
	harness.AwaitLog(t, erased, `"msg":"raft state"`)
	for _, m := range others {
		testenv.Must(t, m.Start())
	}
	harness.ExpectExit(t, erased, "move "+erased.DataDir+" away and add "+harness.RebuildFlag)
	harness.WantKeys(t, harness.NewClient(t, others[0].ClientURL, others[1].ClientURL), "kept", 1)
	testenv.Must(t, os.Rename(erased.DataDir, erased.DataDir+".old"))
	testenv.Must(t, erased.Start(harness.RebuildFlag))
	harness.AwaitLog(t, erased, harness.RebuildComplete)
	harness.CheckHashes(t, c)
}

// TestMemberWithoutItsDataIsRefused checks that a member without its data refuses to start, because it has forgotten
// its votes and acknowledgements. It must also refuse the data of another member.
func TestMemberWithoutItsDataIsRefused(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3)
	lost, other := c.Members[0], c.Members[1]
	lost.Kill()
	testenv.Must(t, lost.Start("--data-dir", t.TempDir()))
	harness.ExpectExit(t, lost, "has run in this cluster before")
	other.Kill()
	testenv.Must(t, lost.Start("--data-dir", other.DataDir))
	harness.ExpectExit(t, lost, "belongs to member "+other.Name)
	harness.StartAll(t, lost, other)
}

// Two members that have lost their data would be a majority with an empty store. They must not take a restart of the third for
// permission, but may begin again when that one is erased too.
func TestErasedMembersRememberTheirRefusal(t *testing.T) {
	t.Parallel()
	c := harness.StartSpec(t, cluster.Spec{Size: 3, NoUsers: true})
	witness, erased := c.Members[0], c.Members[1:]
	harness.Put(t, harness.NewClient(t, witness.ClientURL), "kept", "1")
	for _, m := range erased {
		m.Kill()
		harness.RemoveAll(t, m.DataDir)
	}
	for _, m := range erased {
		harness.ExpectRefusal(t, m, "according to "+witness.Name)
	}
	witness.Kill()
	for _, m := range erased {
		harness.ExpectRefusal(t, m, "remembers this member")
	}

	harness.RemoveAll(t, witness.DataDir)
	testenv.Must(t, witness.Start())
	harness.AwaitLog(t, witness, `"msg":"raft state"`)
	harness.StartAll(t, erased...)
	harness.WantKeys(t, harness.NewClient(t, c.Endpoints()...), "kept", 0)
}
