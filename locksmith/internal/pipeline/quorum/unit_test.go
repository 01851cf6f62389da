package quorum

import (
	"context"
	"testing"
	"testing/fstest"
	"testing/synctest"

	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
)

// fakeSystemd says that each service requires store.socket.
type fakeSystemd struct{ *systemdtest.Manager }

func (fakeSystemd) Requirements(_ context.Context, unit string) ([]string, error) {
	return []string{unit, "store.socket"}, nil
}

// running returns a system with one process. It runs all its units but dead.service and queued.service.
func running(program, cgroup string) *system {
	units := fakeSystemd{&systemdtest.Manager{}}
	for _, name := range []string{"store.service", "store.socket", "nginx.service", "docker.service"} {
		units.Add(name)
	}
	units.Add("dead.service").Fail()
	units.Add("queued.service").Activity = systemdtest.RestartQueued
	return &system{fstest.MapFS{"7/comm": {Data: []byte(program + "\n")}, "7/cgroup": {Data: []byte(cgroup + "\n")}}, units}
}

func TestWhoWaits(t *testing.T) {
	var (
		service   = running("etcd", "0::/system.slice/store.service")
		legacy    = running("etcd", "1:name=systemd:/system.slice/store.service\n0::/")
		container = running("etcd", "0::/system.slice/docker-1.scope")
		nothing   = running("nginx", "0::/system.slice/nginx.service")

		one      = []raftState{after}
		healthy  = []raftState{after, after, after}
		degraded = []raftState{after, after, dead}
		hidden   = []raftState{after, dead, dead} // by a firewall: the store answers
	)
	for name, c := range map[string]struct {
		guard   Guard
		members []raftState
		member  string
		waits   bool
	}{
		"the store's unit":           {Guard{Setting: "n1", Unit: "store.service", fake: service}, healthy, "n1", false},
		"the store's unit, degraded": {Guard{Setting: "n1", Unit: "store.service", fake: service}, degraded, "n1", true},
		"the store's unit, hidden":   {Guard{Setting: "n1", Unit: "store.service", fake: service}, hidden, "n1", true},
		"the only voter's unit":      {Guard{Setting: "n1", Unit: "store.service", fake: service}, one, "n1", true},
		"with cgroup v1":             {Guard{Setting: "n1", Unit: "store.service", fake: legacy}, one, "n1", true},
		"the only voter's socket":    {Guard{Setting: "n1", Unit: "store.socket", fake: service}, one, "n1", true},
		"a frozen member's unit":     {Guard{Setting: "n3", Unit: "store.service", fake: service}, degraded, "n3", false},
		"a dead member's unit":       {Guard{Setting: "n3", Unit: "dead.service", fake: nothing}, degraded, "n3", false},
		"another unit":               {Guard{Setting: "n1", Unit: "nginx.service", fake: service}, healthy, "", false},
		"another unit, degraded":     {Guard{Setting: "n1", Unit: "nginx.service", fake: service}, degraded, "", true},
		"another unit, hidden":       {Guard{Setting: "n1", Unit: "nginx.service", fake: service}, hidden, "", false},
		"another unit, one voter":    {Guard{Setting: "n1", Unit: "nginx.service", fake: service}, one, "", false},
		"another unit, exempt":       {Guard{Setting: "n1", Unit: "nginx.service", Stops: "none", fake: service}, degraded, "", false},
		"another unit, a wrong name": {Guard{Setting: "n9", Unit: "nginx.service", fake: service}, healthy, "", false},
		"a container":                {Guard{Setting: "n1", Unit: "docker.service", fake: container}, healthy, "n1", false},
		"a container, degraded":      {Guard{Setting: "n1", Unit: "docker.service", fake: container}, degraded, "n1", true},
		"a container, one voter":     {Guard{Setting: "n1", Unit: "docker.service", fake: container}, one, "", false},
		"a container, named":         {Guard{Unit: "docker.service", Stops: "n1", fake: container}, one, "n1", true},
		"unclaimed":                  {Guard{fake: nothing}, healthy, "", false},
		"unclaimed, degraded":        {Guard{fake: nothing}, degraded, "", true},
		"unclaimed, one to spare":    {Guard{fake: nothing}, []raftState{after, after, after, after, dead}, "", false},
		"unclaimed, hidden":          {Guard{fake: nothing}, hidden, "", false},
		"unclaimed, one voter":       {Guard{fake: nothing}, one, "", false},
		"unclaimed, none here":       {Guard{Setting: "none", fake: nothing}, degraded, "", false},
		"unclaimed, a dead unit":     {Guard{Unit: "dead.service", fake: nothing}, degraded, "", false},
		"unclaimed, a crashed unit":  {Guard{Unit: "queued.service", fake: nothing}, degraded, "", false},
		"unclaimed, a live unit":     {Guard{Unit: "store.service", fake: service}, degraded, "", true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c.guard.Store, c.guard.Strict = newScriptedStore([]scene{at(0, c.members...)}), true
				if member, err := c.guard.Member(t.Context()); member != c.member || err != nil {
					t.Errorf("the member is %q, %v; want %q", member, err, c.member)
				}
				if why := c.guard.Check(t.Context()); (why != nil) != c.waits {
					t.Errorf("the reasons are %q; should it wait: %t", why, c.waits)
				}
			})
		})
	}
}
