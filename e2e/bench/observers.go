package main

import (
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
)

// idleObservers measures what n observers without clients cost: the TCP segments of each, and the members' CPU time for all.
func idleObservers(n int) measure {
	return func(t *experiment.T, s *system) result {
		s.rest(t)
		before := s.cpuDuring(t, s.duration)
		observers := s.fronts(t, n).Members
		t.Sleep(3 * time.Second) // their starts end
		first, begin := segmentsOf(t, observers), time.Now()
		during := s.cpuDuring(t, s.duration)
		return result{
			segments:   float64(segmentsOf(t, observers)-first) / time.Since(begin).Seconds() / float64(n),
			membersCPU: (during - before).Seconds() / s.duration.Seconds(),
		}
	}
}

// segmentsOf returns how many TCP segments the open connections of the servers have sent and received. It needs ss of iproute2.
func segmentsOf(t *experiment.T, servers []*cluster.Member) int {
	var pids []int
	for _, m := range servers {
		pids = append(pids, m.PID())
	}
	sockets := must.Get(exec.CommandContext(t, "ss", "--tcp", "--numeric", "--info", "--processes", "--oneline").Output())
	n := countSegments(string(sockets), pids)
	if n == 0 {
		t.Fatalf("ss shows no connection of the observers")
	}
	return n
}

// countSegments sums up the segments of these processes in the output of ss.
func countSegments(sockets string, pids []int) (n int) {
	counters := regexp.MustCompile(`\bsegs_(?:in|out):(\d+)`)
	for line := range strings.Lines(sockets) {
		if slices.ContainsFunc(pids, func(pid int) bool { return strings.Contains(line, fmt.Sprintf("pid=%d,", pid)) }) {
			for _, counter := range counters.FindAllStringSubmatch(line, -1) {
				n += must.Get(strconv.Atoi(counter[1]))
			}
		}
	}
	return n
}
