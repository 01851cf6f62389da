package agent

import (
	"syscall"
	"testing"
	"time"
)

// BenchmarkStall stops all members for 5 s, as a snapshot of their virtual machines does, and measures what idle
// machines make of that. The load is back to normal after the last second with more than twice the usual requests.
func BenchmarkStall(b *testing.B) {
	for _, n := range []int{50, 500} {
		onEachSite(b, n, measureStall)
	}
}

func measureStall(b *testing.B, s *site) {
	const (
		stall           = 5 * time.Second
		usualSeconds    = 8
		observedSeconds = 20
	)
	leases := s.startApplications()
	term := s.term()
	time.Sleep(2 * time.Second) // the last machines still start their monitors
	s.takeCosts()
	time.Sleep(usualSeconds * time.Second)
	usual := s.takeCosts().requests / usualSeconds
	dialed := s.countDials()
	cpu := s.cpuSeconds()

	s.signalMembers(syscall.SIGSTOP)
	time.Sleep(stall)
	s.signalMembers(syscall.SIGCONT)
	b.ReportMetric(s.takeCosts().requests, "requests/stall")

	resumed := time.Now()
	var recovery time.Duration
	var requests []float64
	for range observedSeconds {
		time.Sleep(time.Second)
		sent := s.takeCosts().requests
		requests = append(requests, sent)
		if sent > 2*usual {
			recovery = time.Since(resumed)
		}
	}
	b.Logf("requests per second: usually %.0f, after the stall %v", usual, requests)
	b.ReportMetric(s.cpuSeconds()-cpu, "store-cpu-s")
	reportAtMost(b, float64(s.countDials()-dialed), 0, "new-connections")
	reportAtMost(b, recovery.Seconds(), 10, "s/recovery")
	s.reportHarm(b, leases, term)
}

func (s *site) signalMembers(signal syscall.Signal) {
	for _, m := range s.store.Members {
		m.Signal(signal)
	}
}

// countDials returns how many connections the machines have opened since the last cutOff.
func (s *site) countDials() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.conns)
}
