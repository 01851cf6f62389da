package main

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/coordd/coordd/e2e/trial"
)

// usage is what a side's members together, and this program, have used so far.
type usage struct {
	at          time.Time
	cpu, client time.Duration
}

func (s *side) usage(t *trial.T) usage {
	u := usage{at: time.Now()}
	for _, m := range s.Members {
		line := string(trial.Must(os.ReadFile(fmt.Sprintf("/proc/%d/stat", m.PID()))))
		stat := strings.Fields(line[strings.LastIndexByte(line, ')')+1:]) // after the name, which may contain spaces
		var user, system time.Duration                                    // in ticks of 10 ms
		trial.Must(fmt.Sscan(stat[11]+" "+stat[12], &user, &system))
		u.cpu += (user + system) * 10 * time.Millisecond
	}
	var own syscall.Rusage
	t.Check(syscall.Getrusage(syscall.RUSAGE_SELF, &own))
	u.client = time.Duration(own.Utime.Nano() + own.Stime.Nano())
	return u
}

// since returns what each of n operations used between two moments.
func (u usage) since(begin usage, n int) result {
	each := func(d time.Duration) float64 { return d.Seconds() * 1e6 / float64(n) }
	return result{
		perSecond: float64(n) / u.at.Sub(begin.at).Seconds(),
		cpuPerOp:  each(u.cpu - begin.cpu), clientCPU: each(u.client - begin.client),
	}
}

// resident returns the anonymous memory of the members, in MB.
func (s *side) resident(t *trial.T) (total float64) {
	for _, m := range s.Members {
		total += float64(field(t, m.PID(), "RssAnon")) * 1024 / 1e6
	}
	return total
}

// memory measures the resident memory of idle members.
func memory(t *trial.T, s *side) result {
	s.rest(t)
	return result{resident: s.resident(t)}
}

// field returns a number of kB from a process's status.
func field(t *trial.T, pid int, name string) (kB int64) {
	_, rest, _ := strings.Cut(string(trial.Must(os.ReadFile(fmt.Sprintf("/proc/%d/status", pid)))), "\n"+name+":")
	trial.Must(fmt.Sscan(rest, &kB))
	return kB
}

// cpuDuring waits for d, and returns the processor time that the members have used meanwhile.
func (s *side) cpuDuring(t *trial.T, d time.Duration) time.Duration {
	begin := s.usage(t)
	t.Pause(d)
	return s.usage(t).cpu - begin.cpu
}

// rest waits until the members are almost idle. It observes them for a long interval, because a
// process gets little processor time on a busy machine.
func (s *side) rest(t *trial.T) {
	for s.cpuDuring(t, 500*time.Millisecond) > 20*time.Millisecond {
	}
}
