package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/experiment"
)

// setup is a cluster that some workloads share, and the number of keys in its store.
type setup struct {
	members, keys int                              // 0: the workloads start their own members
	secure        bool                             // with TLS for clients and members, and with users
	prepare       func(t *experiment.T, s *system) // runs before the workloads; may be nil
	workloads     []*workload
}

// workload is what both systems execute, with the targets for coordd and the results.
type workload struct {
	Name    string
	measure measure
	targets []target

	etcd, coordd int         // number of measurements, or once, or never; 0: as many as -pairs says
	zookeeper    zkOperation // nil: ZooKeeper is not measured

	Results map[string][]result // by the name of the system
	Error   string              `json:",omitempty"` // why measurements are missing
	figures []figure            // set by the report
}

const once, never = 1, -1

// measure runs a workload on one system, for about the system's duration unless the workload has its own end.
type measure func(t *experiment.T, s *system) result

// limit is the longest duration of one measurement.
const limit = 5 * time.Minute

// apart measures in an experiment of its own: all that the measurement starts has ended afterwards.
func (m measure) apart(t *experiment.T, s *system) (r result) {
	ctx, cancel := context.WithTimeoutCause(t, limit, fmt.Errorf("not finished after %s", limit))
	defer cancel()
	if err := experiment.Run(ctx, func(t *experiment.T) { r = m.withPeak(t, s) }); err != nil {
		t.Fatalf("%s: %w", s.name, err)
	}
	return r
}

// selected returns the workloads of a setup that -run selects.
func (b *bench) selected(r setup) []*workload {
	return slices.DeleteFunc(r.workloads, func(w *workload) bool { return !b.only.MatchString(w.Name) })
}

// start starts the cluster of a setup, and loads the keys.
func (r setup) start(t *experiment.T, s *system, flags ...string) *system {
	if r.members == 0 {
		return s
	}
	progress("%s: %d member(s), %d keys", s.name, r.members, r.keys)
	s = s.start(t, cluster.Spec{Size: r.members, Plain: !r.secure, Flags: flags})
	leader := slices.Index(s.Members, s.leader(t))
	slices.Reverse(s.Members[:leader+1]) // a single client calls the first member: on both systems the leader
	fill(t, s, r.keys)
	if r.prepare != nil {
		r.prepare(t, s)
	}
	return s
}

// fresh returns a measurement on a new cluster of this setup.
func (r setup) fresh(m measure, flags ...string) measure {
	return func(t *experiment.T, s *system) result { return m.withPeak(t, r.start(t, s, flags...)) }
}

// compare measures the workloads of a setup. If one fails, it records the error and continues with the next one.
func (b *bench) compare(t *experiment.T, r setup) {
	workloads, etcd := b.selected(r), &b.etcd
	if len(workloads) == 0 {
		return
	}
	if b.alone {
		for _, w := range workloads {
			w.etcd, w.zookeeper = never, nil
		}
	}
	t.Check(experiment.Run(t, func(t *experiment.T) { // the clusters end before ZooKeeper starts
		if slices.ContainsFunc(workloads, func(w *workload) bool { return w.etcd != never }) {
			etcd = r.start(t, etcd)
		}
		coordd := r.start(t, &b.coordd)
		for _, w := range workloads {
			w.Results, b.done = map[string][]result{}, append(b.done, w)
			if err := experiment.Run(t, func(t *experiment.T) { b.alternate(t, w, etcd, coordd) }); err != nil {
				t.Check(t.Err())
				w.Error = err.Error()
				progress("%s: %v\n", w.Name, err)
			}
		}
	}))
	b.addZooKeeper(t, workloads, r.keys)
}

// alternate measures a workload on both systems in turn.
func (b *bench) alternate(t *experiment.T, w *workload, etcd, coordd *system) {
	rounds := map[*system]int{etcd: cmp.Or(w.etcd, b.pairs), coordd: cmp.Or(w.coordd, b.pairs)}
	for round := range max(rounds[etcd], rounds[coordd]) {
		for _, s := range []*system{etcd, coordd} {
			if round < rounds[s] {
				progress("%s: %s, %d of %d", w.Name, s.name, round+1, rounds[s])
				w.Results[s.name] = append(w.Results[s.name], w.measure.apart(t, s))
			}
		}
	}
}
