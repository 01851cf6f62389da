//go:build long

package disks_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/storeerr"
)

// TestStoreAboveHalfOfTheVolume: no machine has room for the store twice, and each one gets it.
func TestStoreAboveHalfOfTheVolume(t *testing.T) {
	need(t)
	t.Parallel()
	const keys, valueBytes = 330, 100_000
	c := startSmall(t, 3, tmpfsVolume)
	client, lagging := harness.NewClient(t, c.Members[0].ClientURL), c.Members[2]

	t.Log("A delta does not fit, but the file does.")
	harness.CheckHashes(t, c.Cluster)
	lagging.Stop()
	harness.Fill(t, client, keys, valueBytes)
	harness.StartReady(t, lagging)
	harness.CheckHashes(t, c.Cluster)
	harness.AwaitLog(t, lagging, "asking for the file")

	t.Log("An empty observer joins.")
	dir := string(tmpfsVolume(t, t.TempDir()))
	observer, err := c.Observer("--data-dir", dir)
	testenv.Must(t, err)
	t.Cleanup(observer.Kill)
	harness.StartReady(t, observer)
	harness.WantKeys(t, harness.NewClient(t, observer.ClientURL), "fill/", keys)
	observer.Kill()

	t.Log("Nothing fits beside the old store. The member says so, and its advice works.")
	lagging.Kill()
	for range 16 {
		harness.Fill(t, client, 10, valueBytes)
		harness.Compact(t, client, harness.Get(t, client, "x").Header.Revision)
	}
	testenv.Must(t, lagging.Start())
	harness.AwaitLog(t, lagging, "delete only the file "+harness.StoreFile(lagging))
	harness.Await(t, "the status does not name the disk", func() bool {
		status, err := client.Status(harness.Context(t), lagging.ClientURL)
		return strings.Contains(fmt.Sprint(status, err), "the disk has no room for a snapshot")
	})
	harness.Await(t, "the plan does not name the disk", func() bool {
		return strings.Contains(coordctl(t, c.Members[0], "member", "plan"), lagging.Name+" cannot catch up")
	})

	t.Log("etcd's client, which repeats no failed write, gives its logins and writes to the other members.")
	everywhere := harness.NewClient(t, c.Endpoints()...)
	for range 30 {
		if _, err := everywhere.Put(harness.Context(t), "k", "v"); storeerr.KindOf(err) == storeerr.Joining {
			t.Fatalf("beside a healthy majority: %v", err)
		}
	}
	lagging.Kill()
	harness.RemoveAll(t, harness.StoreFile(lagging))
	harness.StartReady(t, lagging, "--rebuild-from-peers")
	harness.CheckHashes(t, c.Cluster)
}
