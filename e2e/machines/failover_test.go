//go:build long

package machines_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	defaultTTL, shortestTTL = 15 * time.Second, 6 * time.Second

	// stampedUnit writes the times of its first and its last command, and its machine. The machines share one clock.
	stampedUnit = `[Service]
ExecStartPre=/bin/sh -c 'date "+%%s%%N %H" > /srv/shared/started'
ExecStart=/bin/sleep infinity
ExecStopPost=/bin/sh -c 'date "+%%s%%N %H" > /srv/shared/stopped'
`
	memberUnit = `[Service]
ExecStart=/usr/bin/coordd --name %%H --data-dir /var/lib/coordd --allow-open --initial-cluster %s \
  --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://%s:2379 \
  --listen-peer-urls http://%[2]s:2380 --initial-advertise-peer-urls http://%[2]s:2380
`
)

// failover is a store on the machines a, b and c, and a service on a and b.
type failover struct {
	*testing.B
	ttl        time.Duration
	candidates []*machines.Machine
	third      *machines.Machine
	shared     string
	cuts       int // of the power, so far
}

// BenchmarkFailover measures the time until the standby has begun to start the service: from the end of a planned stop, and from
// a power cut.
func BenchmarkFailover(b *testing.B) { besideLastRelease(b, benchmarkFailover) }

// besideLastRelease runs a benchmark with the locksmithctl of the last release, and with the present one.
func besideLastRelease(b *testing.B, benchmark func(b *testing.B, program string)) {
	released, err := filepath.Abs("../../bin/released/locksmithctl")
	testenv.Must(b, err)

	b.Run("last release", func(b *testing.B) { benchmark(b, released) })
	b.Run("present", func(b *testing.B) { benchmark(b, testenv.Program(b, "locksmithctl")) })
}

func benchmarkFailover(b *testing.B, program string) {
	b.Run("stop", func(b *testing.B) {
		f := newFailover(b, program, defaultTTL)
		f.measure(250*time.Millisecond, func(leader *machines.Machine) time.Time {
			f.sh(leader, "systemctl restart lock-leader@app")
			stopped, _ := f.stamp("stopped")
			return stopped
		}, func(*machines.Machine) {})
	})

	for _, ttl := range []time.Duration{defaultTTL, shortestTTL} {
		b.Run(fmt.Sprintf("power cut, TTL %v", ttl), func(b *testing.B) {
			newFailover(b, program, ttl).cutPower(ttl+time.Second, false)
		})
		b.Run(fmt.Sprintf("power cut of the store's leader, TTL %v", ttl), func(b *testing.B) {
			newFailover(b, program, ttl).cutPower(ttl+3*time.Second, true)
		})
	}
}

// cutPower measures power cuts of the machine with the service, whose member leads the store or does not.
func (f *failover) cutPower(target time.Duration, leadsStore bool) {
	f.measure(target, func(leader *machines.Machine) time.Time {
		storeLeader := f.third
		if leadsStore {
			storeLeader = leader
		}
		f.sh(f.third, ". /etc/locksmith/services/app.env; export COORDCTL_ENDPOINTS=$LOCKSMITHCTL_ENDPOINT; "+
			"until coordctl move-leader $(coordctl member list | grep "+storeLeader.IP+" | cut -d, -f1); do sleep 0.2; done")

		// A new leader of the store extends all leases, so wait for a renewal, and then for another part of its period.
		f.cuts++
		time.Sleep(f.ttl/3 + time.Duration(f.cuts)*700*time.Millisecond%(f.ttl/3))
		leader.PowerCut()
		return time.Now()
	}, func(leader *machines.Machine) {
		boots := len(leader.Boots())
		leader.Start()
		leader.WaitBoots(harness.WithTimeout(f, time.Minute), boots+1)
	})
}

// BenchmarkIdleElection measures the CPU time of an idle lock-leader@ with systemd and D-Bus, beside that of the last release.
func BenchmarkIdleElection(b *testing.B) {
	besideLastRelease(b, func(b *testing.B, program string) {
		f := newFailover(b, program, defaultTTL)
		leader := f.awaitLeader()
		standby := f.candidates[1-slices.Index(f.candidates, leader)]
		time.Sleep(defaultTTL) // a leader looks at its service more often at first

		began, leaderBefore, standbyBefore := time.Now(), f.electionCPU(leader), f.electionCPU(standby)
		for f.Loop() {
			time.Sleep(time.Minute)
		}

		percent := func(used time.Duration) float64 { return 100 * used.Seconds() / time.Since(began).Seconds() }
		f.ReportMetric(0, "ns/op")
		f.ReportMetric(percent(f.electionCPU(leader)-leaderBefore), "leader-%core")
		f.ReportMetric(percent(f.electionCPU(standby)-standbyBefore), "standby-%core")
	})
}

// electionCPU returns the CPU time of all processes of a machine but its member.
func (f *failover) electionCPU(m *machines.Machine) time.Duration {
	used := func(cgroup string) time.Duration {
		var micros int64
		_, err := fmt.Sscanf(string(must.Get(os.ReadFile(filepath.Join(m.Group(), cgroup, "cpu.stat")))), "usage_usec %d", &micros)
		testenv.Must(f, err)
		return time.Duration(micros) * time.Microsecond
	}
	return used(".") - used("payload/system.slice/member.service")
}

func newFailover(b *testing.B, locksmithctl string, ttl time.Duration) *failover {
	testenv.Need(b, lacking)
	f, fleet := &failover{B: b, ttl: ttl, shared: b.TempDir()}, machines.NewFleet(b, b.TempDir())
	endpoints := address("http://10.0.0.1:2379,http://10.0.0.2:2379,http://10.0.0.3:2379")
	members := address("a=http://10.0.0.1:2380,b=http://10.0.0.2:2380,c=http://10.0.0.3:2380")

	for i, name := range []string{"a", "b", "c"} {
		files := map[string]string{
			"/etc/systemd/system/member.service": fmt.Sprintf(memberUnit, members, address(guideIP(i))) + "Restart=always\n",
			"/etc/systemd/system/app.service":    stampedUnit,
			"/etc/locksmith/services/app.env":    "LOCKSMITHCTL_ENDPOINT=" + endpoints + "\nLOCKSMITHCTL_TTL=" + ttl.String() + "\n",
		}
		for name, dir := range map[string]string{"lock-leader@.service": "system", "lock-guard@.service": "system", "locksmith-generator": "system-generators"} {
			files[filepath.Join("/usr/lib/systemd", dir, name)] = string(must.Get(os.ReadFile("../../deploy/systemd/" + name)))
		}

		fleet.Add(machines.Spec{
			Name: name, Files: files, Units: []string{"member.service"}, Volumes: map[string]string{"/srv/shared": f.shared},
			Programs: map[string]string{
				"/usr/bin/coordd": testenv.Program(b, "coordd"), "/usr/bin/coordctl": testenv.Program(b, "coordctl"),
				"/usr/bin/locksmithctl": locksmithctl,
			},
		})
	}

	fleet.Start()
	for _, m := range fleet.Machines {
		m.WaitBoots(harness.WithTimeout(b, time.Minute), 1)
	}

	f.candidates, f.third = fleet.Machines[:2], fleet.Machines[2]
	for _, m := range f.candidates {
		f.sh(m, "systemctl enable --now lock-leader@app")
	}
	return f
}

// awaitLeader returns the machine with the service when the other one stands by.
func (f *failover) awaitLeader() *machines.Machine {
	f.sh(f.third, "export $(head -1 /etc/locksmith/services/app.env); "+
		"until locksmithctl service list app | grep -cE 'since|standby$' | grep -qx 2 && test -s /srv/shared/started; do sleep 0.2; done")
	_, host := f.stamp("started")
	return f.candidates[host[0]-'a']
}

func (f *failover) sh(m *machines.Machine, script string) {
	_, err := m.Exec(harness.WithTimeout(f, time.Minute), "sh", "-ec", script)
	testenv.Must(f, err)
}

// stamp reads a file of stampedUnit.
func (f *failover) stamp(name string) (at time.Time, host string) {
	text, _ := os.ReadFile(filepath.Join(f.shared, name)) // the caller waits until it is there
	nanoseconds, host, _ := strings.Cut(strings.TrimSpace(string(text)), " ")
	n, _ := strconv.ParseInt(nanoseconds, 10, 64)
	return time.Unix(0, n), host
}

// measure reports the minimum, the median and the maximum of the time from what end returns until the other machine starts, and the
// target for that maximum.
func (f *failover) measure(target time.Duration, end func(leader *machines.Machine) time.Time, repair func(*machines.Machine)) {
	var took []time.Duration
	for f.Loop() {
		leader := f.awaitLeader()
		ended := end(leader)
		if !retry.Until(harness.WithTimeout(f, time.Minute), 50*time.Millisecond, func() bool { _, now := f.stamp("started"); return now != leader.Name && now != "" }) {
			f.Fatal("the standby does not start the service")
		}
		started, _ := f.stamp("started")
		took = append(took, started.Sub(ended))
		repair(leader)
	}
	slices.Sort(took)
	f.ReportMetric(0, "ns/op")
	f.ReportMetric(float64(took[0].Milliseconds()), "min-ms")
	f.ReportMetric(float64(took[len(took)/2].Milliseconds()), "median-ms")
	f.ReportMetric(float64(took[len(took)-1].Milliseconds()), "max-ms")
	f.ReportMetric(float64(target.Milliseconds()), "target-ms")
}
