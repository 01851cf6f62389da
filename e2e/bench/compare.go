package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/trial"
)

// rig is a cluster that some workloads share, and the number of keys in its store.
type rig struct {
	members, keys int                       // 0: the workloads start their own members
	secure        bool                      // with TLS for clients and members, and with users
	prepare       func(t *trial.T, s *side) // runs before the workloads; may be nil
	workloads     []workload
}

// workload is what both sides execute, with the targets for coordd.
type workload struct {
	name    string
	measure measure
	targets []target

	etcd, coordd int // number of measurements: once or never; 0: as many as -pairs says
}

const once, never = 1, -1

// measure runs a workload on one side, for about d unless the workload has its own end.
type measure func(t *trial.T, s *side, d time.Duration) result

// limit is the longest duration of one measurement.
const limit = 5 * time.Minute

// selected returns the workloads of a rig that -run selects.
func (b *bench) selected(r rig) []workload {
	return slices.DeleteFunc(r.workloads, func(w workload) bool { return !b.only.MatchString(w.name) })
}

// start starts the cluster of a rig, and loads the keys.
func (r rig) start(t *trial.T, s *side, flags ...string) *side {
	if r.members == 0 {
		return s
	}
	progress("%s: %d member(s), %s keys", s.name, r.members, thousands(r.keys))
	s = s.start(t, cluster.Spec{Size: r.members, Plain: !r.secure, Flags: flags})
	leader := slices.Index(s.Members, s.leader(t))
	slices.Reverse(s.Members[:leader+1]) // a single client calls the first member: on both sides the leader
	fill(t, s, r.keys)
	if r.prepare != nil {
		r.prepare(t, s)
	}
	return s
}

// compare measures the workloads of a rig. If one fails, it records the error and continues with the next one.
func (b *bench) compare(t *trial.T, r rig) {
	workloads, etcd := b.selected(r), &b.etcd
	if len(workloads) == 0 {
		return
	}
	if slices.ContainsFunc(workloads, func(w workload) bool { return w.etcd != never }) {
		etcd = r.start(t, etcd)
	}
	coordd := r.start(t, &b.coordd)
	for _, w := range workloads {
		found := &row{Name: w.name, Results: map[string][]result{}, targets: w.targets}
		b.rows = append(b.rows, found)
		err := b.alternate(t, w, found, etcd, coordd)
		t.Check(t.Err())
		if err != nil {
			found.Error = err.Error()
			progress("%s: %v\n", w.name, err)
		}
	}
}

// alternate measures a workload on both sides in turn.
func (b *bench) alternate(ctx context.Context, w workload, found *row, etcd, coordd *side) error {
	rounds := map[*side]int{etcd: cmp.Or(w.etcd, b.pairs), coordd: cmp.Or(w.coordd, b.pairs)}
	for round := range max(rounds[etcd], rounds[coordd]) {
		for _, s := range []*side{etcd, coordd} {
			if round >= rounds[s] {
				continue
			}
			progress("%s: %s, %d of %d", w.name, s.name, round+1, rounds[s])
			bounded, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("not finished after %s", limit))
			err := try(bounded, func(t *trial.T) { found.add(s.name, w.measure(t, s, b.duration)) })
			cancel()
			if err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
		}
	}
	return nil
}

// profile writes a CPU profile of coordd under the workloads of a rig to file, for profile-guided optimization (PGO).
// It takes a minute.
func (b *bench) profile(t *trial.T, r rig, file string) {
	s, workloads := r.start(t, &b.coordd, "--enable-pprof"), b.selected(r)
	profiled := make(chan error, 1)
	go func() {
		url := s.Members[0].ClientURL + "/debug/pprof/profile?seconds=60"
		profiled <- command(t, "go", "tool", "pprof", "-proto", "-output", file, url)
	}()
	for i := 0; len(profiled) == 0 && len(workloads) > 0; i++ {
		w := workloads[i%len(workloads)]
		progress("%s", w.name)
		w.measure.apart(t, s, b.duration)
	}
	t.Check(<-profiled)
}
