package main

import (
	"context"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/recipes/retry"
)

// usage is what a system's members together, and this program, have used so far.
type usage struct {
	at          time.Time
	cpu, client time.Duration
}

func (s *system) usage(t *experiment.T) usage {
	u := usage{at: time.Now()}
	for _, m := range s.Members {
		stat := must.Get(must.Get(procfs.NewProc(m.PID())).Stat())
		u.cpu += time.Duration(stat.CPUTime() * float64(time.Second))
	}
	var own syscall.Rusage
	t.Check(syscall.Getrusage(syscall.RUSAGE_SELF, &own))
	u.client = time.Duration(own.Utime.Nano() + own.Stime.Nano())
	return u
}

// cpuOfEndedChildren leaves out the members, which still run.
func cpuOfEndedChildren(t *experiment.T) time.Duration {
	var children syscall.Rusage
	t.Check(syscall.Getrusage(syscall.RUSAGE_CHILDREN, &children))
	return time.Duration(children.Utime.Nano() + children.Stime.Nano())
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
func (s *system) resident(t *experiment.T) (total float64) {
	for _, m := range s.Members {
		total += float64(statusOf(m.PID()).RssAnon) / 1e6
	}
	return total
}

// withPeak measures, and adds the highest anonymous memory of any member meanwhile, unless the measurement has its own. The
// kernel's high-water mark would include the mapped store, which is only a cache.
func (m measure) withPeak(t *experiment.T, s *system) result {
	if s.Cluster == nil {
		return m(t, s)
	}
	ctx, stop := context.WithCancel(t)
	defer stop()
	highest := make(chan uint64, 1)
	go func() {
		most := largest(s.Members)
		for retry.Sleep(ctx, 20*time.Millisecond) {
			most = max(most, largest(s.Members))
		}
		highest <- max(most, largest(s.Members))
	}()
	r := m(t, s)
	stop()
	if _, ok := r[peakMemory]; !ok {
		r[peakMemory] = float64(<-highest) / 1e6
	}
	return r
}

// largest returns the anonymous memory of the largest member that runs, in bytes.
func largest(members []*cluster.Member) (most uint64) {
	for _, m := range members {
		_ = must.Catch(func() { most = max(most, statusOf(m.PID()).RssAnon) }) // some measurements kill members
	}
	return most
}

func statusOf(pid int) procfs.ProcStatus {
	return must.Get(must.Get(procfs.NewProc(pid)).NewStatus())
}

// cpuDuring waits for d, and returns the CPU time that the members have used meanwhile.
func (s *system) cpuDuring(t *experiment.T, d time.Duration) time.Duration {
	begin := s.usage(t)
	t.Sleep(d)
	return s.usage(t).cpu - begin.cpu
}

// rest waits until the members are almost idle. It observes them for a long interval, because a
// process gets little CPU time on a busy machine.
func (s *system) rest(t *experiment.T) {
	for s.cpuDuring(t, 500*time.Millisecond) > 20*time.Millisecond {
	}
}
