package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/internal/wire"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	heldLeases  = 1000
	phaseLength = 10 * time.Second
	stallBegins = 5 * time.Second // after the load has begun
	stallLength = 30 * time.Second
	stallAfter  = 15 * time.Second
	// applyTime is how long a member takes to apply a request, so that machines have similar results.
	applyTime = 2 * time.Millisecond
	// recoveredShare of the peak counts as recovered.
	recoveredShare = 0.8
	floodKeys      = 100_000
	floodReads     = 5 // one request in this many is a read, the others are puts
)

// overloadSetup returns the workloads of -overload.
func overloadSetup(members int) setup {
	var peak float64 // answers per second in a closed loop
	row := func(name string, times float64, stalls bool) *workload {
		return &workload{
			Name: name, measure: func(t *experiment.T, s *system) result { return overload(t, s, peak, times, stalls) }, etcd: never, coordd: once,
			targets: []target{alone(highWater, 512), alone(elections, 0), alone(leasesLost, 0), alone(recovered, 10)},
		}
	}
	return setup{members: members, prepare: func(t *experiment.T, s *system) { peak = slowDown(t, s) }, workloads: []*workload{
		row("1 × the peak", 1, false),
		row("10 × the peak", 10, false),
		row(fmt.Sprint("10 × the peak, nothing applied for ", stallLength), 10, true),
	}}
}

// buildSlow builds a coordd that applies slowly, or not at all, if files in its data directory say so.
func buildSlow(t *experiment.T) (program string) {
	program = filepath.Join(t.TempDir(), "coordd")
	t.Command(nil, "go", "build", "-tags", "applystall", "-o", program, "./cmd/coordd")
	return program
}

// slowDown moves the members to one half of the CPUs and this program to the other, and lets the members apply slowly.
// It grants leases that are renewed until the experiment ends. Then it returns how many requests are answered per second.
func slowDown(t *experiment.T, s *system) (peak float64) {
	confine := func(pid, first, end int) {
		t.Command(nil, "taskset", "-a", "-c", "-p", fmt.Sprintf("%d-%d", first, end-1), fmt.Sprint(pid))
	}
	cpus := runtime.NumCPU()
	for _, m := range s.Members {
		confine(m.PID(), 0, max(cpus/2, 1))
		t.Check(os.WriteFile(filepath.Join(m.DataDir, "slow"), []byte(applyTime.String()), 0o600))
	}
	confine(os.Getpid(), cpus/2, cpus)
	for range 10 {
		client := s.client(t)
		for range heldLeases / 10 {
			go renew(t, client, must.Get(client.Grant(t, 10)).ID)
		}
	}
	puts, reads := putOf(floodKeys), rangeOf(floodKeys, false)
	mix := operation{keys: floodKeys, request: func(client int) *wire.Request {
		if rand.IntN(floodReads) == 0 {
			return reads.request(client)
		}
		return puts.request(client)
	}}
	return loop(100, 100, mix).driveWhile(t, s, func() { t.Sleep(phaseLength) })[perSecond]
}

// renew renews a lease until ctx ends.
func renew(ctx context.Context, client *clientv3.Client, lease clientv3.LeaseID) {
	for retry.Sleep(ctx, 100*time.Millisecond) {
		replies, err := client.KeepAlive(ctx, lease)
		for err == nil && <-replies != nil { // the client gives up after a TTL without a reply
		}
	}
}

// overload sends a multiple of the peak. With stalls, the members meanwhile apply nothing for stallLength. It returns how many
// requests are answered in time, and how soon they are again. Larger batches can raise that above the peak.
func overload(t *experiment.T, s *system, peak, times float64, stalls bool) result {
	length, from := phaseLength, 0 // second from which on members should answer
	var stalling errgroup.Group
	if stalls {
		length, from = stallBegins+stallLength+stallAfter, int((stallBegins+stallLength)/time.Second)
		for _, m := range s.Members {
			file := filepath.Join(m.DataDir, "stall")
			stalling.Go(func() error {
				retry.Sleep(t, stallBegins)
				if err := os.WriteFile(file, nil, 0o600); err != nil {
					return err
				}
				retry.Sleep(t, stallLength)
				return errors.Join(context.Cause(t), os.Remove(file))
			})
		}
	}
	before := s.term(t)
	good := flood(t, s, times*peak, length)
	t.Check(stalling.Wait())
	r := result{recovered: float64(len(good) - from + 1)}
	if i := slices.IndexFunc(good[from:], func(n int64) bool { return float64(n) >= recoveredShare*peak }); i >= 0 {
		r[recovered] = float64(i + 1)
	}
	const last = 9 // the seconds that count; the first one is incomplete
	for _, n := range good[len(good)-last:] {
		r[ofPeak] += 100 * float64(n) / last / peak
	}
	r[elections] = float64(s.term(t) - before)
	r[leasesLost] = float64(heldLeases - len(must.Get(s.client(t).Leases(t)).Leases))
	for _, m := range s.Members {
		r[highWater] = max(r[highWater], float64(statusOf(m.PID()).VmHWM)/(1<<20))
	}
	return r
}

// term returns the highest term that a member knows. Elections raise it.
func (s *system) term(t *experiment.T) (term uint64) {
	client := s.client(t)
	for _, m := range s.Members {
		term = max(term, must.Get(client.Status(t, m.ClientURL)).RaftTerm)
	}
	return term
}

// flood sends requests at a rate per second, whether or not answers come. Half of them have a deadline of one second, and
// half of five. It returns how many were answered in time, by the second in which the answer came.
func flood(t *experiment.T, s *system, rate float64, length time.Duration) []int64 {
	clients := s.clients(t, 100)
	var requests sync.WaitGroup
	good, begin := make([]int64, length/time.Second), time.Now()
	for i := range int(rate * length.Seconds()) {
		time.Sleep(time.Duration(float64(i)/rate*float64(time.Second)) - time.Since(begin))
		t.Check(t.Err())
		requests.Go(func() {
			ctx, cancel := context.WithTimeout(t, time.Duration(1+4*(i%2))*time.Second)
			defer cancel()
			key := string(keyAt(rand.IntN(floodKeys)))
			op := clientv3.OpPut(key, string(value))
			if rand.IntN(floodReads) == 0 {
				op = clientv3.OpGet(key)
			}
			_, err := clients[i%len(clients)].Do(ctx, op)
			if second := int(time.Since(begin) / time.Second); err == nil && second < len(good) {
				atomic.AddInt64(&good[second], 1)
			}
		})
	}
	requests.Wait()
	return good
}
