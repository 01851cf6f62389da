package main

import (
	"io"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
)

// beside measures puts alone, and then while other runs.
func beside(puts load, other func(t *experiment.T, s *system)) measure {
	return func(t *experiment.T, s *system) result {
		quiet, lasted := puts.drive(t, s), time.Duration(0)
		r := puts.driveWhile(t, s, func() {
			begin := time.Now()
			other(t, s)
			lasted = time.Since(begin)
		})
		r[took] = lasted.Seconds()
		return r.comparedWith(quiet)
	}
}

// besideLists is beside for lists. It adds their rate, which shows whether the system has kept up.
func besideLists(puts, lists load) measure {
	return func(t *experiment.T, s *system) result {
		var rate float64
		r := beside(puts, func(t *experiment.T, s *system) { rate = lists.drive(t, s)[perSecond] })(t, s)
		r[listed] = rate
		return r
	}
}

// whileIdle measures how long a task takes on the first member while no other client calls.
func whileIdle(task func(t *experiment.T, s *system)) measure {
	return func(t *experiment.T, s *system) result {
		s.rest(t)
		begin := time.Now()
		task(t, s)
		return result{took: time.Since(begin).Seconds()}
	}
}

// comparedWith adds how much worse r is than the same load alone, and returns r.
func (r result) comparedWith(quiet result) result {
	r[slower], r[lost] = r[p99]/quiet[p99], 100*max(0, 1-r[perSecond]/quiet[perSecond])
	return r
}

func defragment(t *experiment.T, s *system) {
	must.Get(s.admin(t).Defragment(t, s.Members[0].ClientURL))
}

// compact removes all history, and returns when it is deleted from the store.
func compact(t *experiment.T, s *system) {
	client := s.client(t)
	must.Get(client.Compact(t, revision(t, client), clientv3.WithCompactPhysical()))
}

func snapshot(t *experiment.T, s *system) {
	must.Get(io.Copy(io.Discard, must.Get(s.admin(t).Snapshot(t))))
}

// revision returns the store's current revision.
func revision(t *experiment.T, client *clientv3.Client) int64 {
	return must.Get(client.Get(t, "bench/revision")).Header.Revision
}
