package overview

import (
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/slots"
)

func TestMissingMachineSaysWhetherItStopsItsGroup(t *testing.T) {
	client, err := slots.NewClient(slots.ClientConfig{Endpoints: []string{coorddtest.Start(t)}})
	testenv.Must(t, err)
	t.Cleanup(func() { client.Close() })

	const (
		alone    = "No other machine of group web can reboot or update until this one returns or is forgotten"
		together = "Several machines are missing, and no other machine of group web can reboot or update until enough of them return or are forgotten"
	)
	everywhere := strings.NewReplacer("group web", "any group").Replace
	for name, test := range map[string]struct {
		group, cluster slots.Policy
		alsoMissing    string // the group of a second missing machine
		otherZone      string // of the live machine; lab has none
		holds          bool   // the live machine has a slot
		want           string
	}{
		"defaults":                   {want: alone},
		"a limit of 2":               {group: slots.Policy{Max: new(2)}},
		"a holder fills the limit":   {group: slots.Policy{Max: new(2)}, holds: true},
		"missing ones do not count":  {group: slots.Policy{IgnoreMissing: true}},
		"a limit of 0":               {group: slots.Policy{Max: new(0)}},
		"two fill the limit":         {group: slots.Policy{Max: new(2)}, alsoMissing: "web", want: together},
		"two exceed the limit":       {alsoMissing: "web", want: together},
		"another group has one":      {alsoMissing: "db", want: alone},
		"one fills the cluster":      {group: slots.Policy{Max: new(2)}, cluster: slots.Policy{Max: new(1)}, want: everywhere(alone)},
		"two fill the cluster":       {group: slots.Policy{Max: new(2)}, cluster: slots.Policy{Max: new(2)}, alsoMissing: "db", want: everywhere(together)},
		"it fills the only zone":     {group: slots.Policy{Max: new(2), PerZone: 1}, want: alone},
		"another zone has room":      {group: slots.Policy{Max: new(2), PerZone: 1}, otherZone: "b"},
		"no further zone is allowed": {group: slots.Policy{Max: new(2), Zones: 1}, otherZone: "b", want: alone},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, prefix := t.Context(), t.Name()
			web, err := slots.NewGroup(client, prefix, "web")
			testenv.Must(t, err)
			_, _, err = web.ChangePolicy(ctx, func(p *slots.Policy) { *p = test.group })
			testenv.Must(t, err)
			_, _, err = web.Fleet.ChangePolicy(ctx, func(p *slots.Policy) { *p = test.cluster })
			testenv.Must(t, err)

			testenv.Must(t, web.Report(ctx, clientv3.NoLease, slots.Status{ID: "live", Zone: test.otherZone, State: slots.AgentIdle}))
			if test.holds {
				_, err = web.Acquire(ctx, slots.Request{ID: "live"})
				testenv.Must(t, err)
			}
			missing := []string{"web/lab/lab"}
			if test.alsoMissing != "" {
				missing = append(missing, test.alsoMissing+"/spot/spot")
			}
			for _, path := range missing {
				for _, part := range []string{"/machines/", "/missing/"} {
					_, err = client.Put(ctx, prefix+part+path, "{}")
					testenv.Must(t, err)
				}
			}

			o, err := Read(ctx, client, prefix, now)
			testenv.Must(t, err)
			i := slices.IndexFunc(o.Problems, func(p report.Problem) bool { return p.Code == report.MachineMissing && p.ID == "lab" })
			if i < 0 {
				t.Fatalf("the problems are %+v, want that lab is missing", o.Problems)
			}
			if _, effect, _ := strings.Cut(o.Problems[i].Why, ". "); effect != test.want {
				t.Errorf("the message is %q, want it to end with %q", o.Problems[i].Why, test.want)
			}
		})
	}
}
