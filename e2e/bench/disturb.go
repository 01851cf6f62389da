package main

import (
	"io"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/trial"
)

// beside measures puts alone, and then while other runs.
func beside(puts load, other func(t *trial.T, s *side, d time.Duration)) measure {
	return func(t *trial.T, s *side, d time.Duration) result {
		return puts.disturb(t, s, puts.drive(t, s, d), func() { other(t, s, d) })
	}
}

// disturb measures a load while other runs, and how much worse that is than quiet.
func (l load) disturb(t *trial.T, s *side, quiet result, other func()) result {
	var lasted time.Duration
	r := l.driveWhile(t, s, func() {
		begin := time.Now()
		other()
		lasted = time.Since(begin)
	})
	r[took], r[p99Quiet], r[slower] = lasted.Seconds(), quiet[p99], r[p99]/quiet[p99]
	r[lost] = 100 * max(0, 1-r[perSecond]/quiet[perSecond])
	return r
}

func defragment(t *trial.T, s *side, _ time.Duration) {
	_, err := s.client(t).Defragment(t, s.Members[0].ClientURL)
	t.Check(err)
}

// compact removes all history, and returns when it is deleted from the store.
func compact(t *trial.T, s *side, _ time.Duration) {
	client := s.client(t)
	_, err := client.Compact(t, revision(t, client), clientv3.WithCompactPhysical())
	t.Check(err)
}

func snapshot(t *trial.T, s *side, _ time.Duration) {
	stream, err := s.client(t).Snapshot(t)
	t.Check(err)
	defer stream.Close()
	_, err = io.Copy(io.Discard, stream)
	t.Check(err)
}
