package slots_test

import (
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
)

func TestWishKeepsItsAgeUntilTheReboot(t *testing.T) {
	client, err := slots.NewClient(slots.ClientConfig{Endpoints: []string{coorddtest.Start(t)}})
	testenv.Must(t, err)
	t.Cleanup(func() { client.Close() })
	g, err := slots.NewGroup(client, t.Name(), "web")
	testenv.Must(t, err)

	since := time.Date(2026, 3, 1, 2, 0, 0, 0, time.UTC)
	for _, step := range []struct {
		name   string
		status slots.Status
		want   time.Time
	}{
		{"a trigger asks", slots.Status{BootID: "1", Wanted: "kernel", WantedSince: since}, since},
		{"the agent restarts", slots.Status{BootID: "1", Undecided: true}, since},
		{"the machine reboots", slots.Status{BootID: "2", Undecided: true}, time.Time{}},
	} {
		step.status.ID = "a"
		testenv.Must(t, g.Report(t.Context(), clientv3.NoLease, step.status))
		fleet, err := g.Snapshot(t.Context())
		testenv.Must(t, err)
		if got := fleet.Groups["web"].Machines[0].WantedSince; !got.Equal(step.want) {
			t.Errorf("after %s, the entry wants a reboot since %v, want %v", step.name, got, step.want)
		}
	}
}
