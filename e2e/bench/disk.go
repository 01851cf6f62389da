package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
)

// diskSetup returns the workloads that compare written bytes with etcd's, and the latency of syncs with that of a released
// coordd. TMPDIR must be on a block device to which nothing else writes.
func diskSetup(shrink int, released string) setup {
	var all setup
	locks, puts, kubernetes := typicalLoads(shrink)
	for _, l := range []fixedLoad{locks, puts, kubernetes} {
		all.workloads = append(all.workloads, &workload{
			Name: "disk: " + l.name, measure: besideRelease(released, syncTime, syncRatio, l.on.fresh(diskWrites(l.measure))),
			targets: []target{atMost(deviceWrites, 1), atMost(countedWrites, 1.25), alone(syncRatio, 1)},
		})
	}
	return all
}

// besideRelease repeats each measurement of coordd with a released program, and adds the ratio of one metric.
func besideRelease(program string, compared, ratio metric, m measure) measure {
	return func(t *experiment.T, s *system) result {
		r := m.apart(t, s)
		if s.name == "coordd" {
			released := *s
			released.program = program
			r[ratio] = r[compared] / m.apart(t, &released)[compared]
		}
		return r
	}
}

// diskWrites measures what the members of a new cluster write for a load, and how long the syncs of their logs take.
func diskWrites(load measure) measure {
	return func(t *experiment.T, s *system) result {
		device, counted := deviceBytes(t), s.countedBytes()
		r := load(t, s)
		t.Sleep(time.Second) // the stores follow the logs
		const syncs = "etcd_disk_wal_fsync_duration_seconds"
		return result{
			perSecond:     r[perSecond],
			deviceWrites:  (deviceBytes(t) - device) / 1e6,
			countedWrites: (s.countedBytes() - counted) / 1e6,
			syncTime:      1000 * s.sumOf(t, syncs+"_sum") / s.sumOf(t, syncs+"_count"),
		}
	}
}

// deviceBytes returns how much has been written to the device of TMPDIR.
func deviceBytes(t *experiment.T) float64 {
	const writtenSectorsField, sectorBytes = 6, 512
	var dir unix.Stat_t
	t.Check(unix.Stat(os.TempDir(), &dir))
	device := uint64(dir.Dev) //nolint:unconvert // its type differs between systems
	stat, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(device), unix.Minor(device)))
	if err != nil {
		t.Fatalf("set TMPDIR to a directory on a block device: %w", err)
	}
	return sectorBytes * must.Get(strconv.ParseFloat(strings.Fields(string(stat))[writtenSectorsField], 64))
}

// countedBytes returns the written bytes that the kernel accounts to the members, as iotop shows them.
func (s *system) countedBytes() (total float64) {
	for _, m := range s.Members {
		total += float64(must.Get(must.Get(procfs.NewProc(m.PID())).IO()).WriteBytes)
	}
	return total
}

// sumOf returns the sum of a Prometheus metric without labels over all members.
func (s *system) sumOf(t *experiment.T, name string) (total float64) {
	for _, m := range s.Members {
		_, rest, found := strings.Cut(string(httpGet(t, m.ClientURL+"/metrics")), "\n"+name+" ")
		t.Check(expect(found, "the metric "+name))
		value, _, _ := strings.Cut(rest, "\n")
		total += must.Get(strconv.ParseFloat(value, 64))
	}
	return total
}
