package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/trial"
)

// bench is one comparison of etcd and coordd.
type bench struct {
	settings
	sides  []*side // etcd, coordd
	table  table
	claims []claim
}

// compare measures the workloads of all rigs. If a workload fails, it records the error and
// continues with the next one.
func (b *bench) compare(ctx context.Context, rigs []rig) error {
	for _, r := range rigs {
		if err := b.compareOn(ctx, r); err != nil {
			return err
		}
	}
	return nil
}

func (b *bench) compareOn(ctx context.Context, r rig) error {
	r.workloads = slices.DeleteFunc(r.workloads, func(w workload) bool { return !b.run.MatchString(w.name) })
	if len(r.workloads) == 0 {
		return nil
	}
	if r.members > 0 {
		defer b.end()
		if err := trial.Run(ctx, func(t *trial.T) { b.begin(t, r) }); err != nil {
			return err
		}
	}
	for _, w := range r.workloads {
		m := b.table.of(w.name)
		if err := b.measure(ctx, w, m); ctx.Err() != nil {
			return ctx.Err()
		} else if err != nil {
			m.Error = err.Error()
			fmt.Fprintf(os.Stderr, "\r\033[K%s: %v\n", w.name, err)
		}
		b.judge(m, w.targets)
	}
	return nil
}

// begin starts the sides that are measured, and loads the keys.
func (b *bench) begin(t *trial.T, r rig) {
	for _, s := range b.sides {
		if s.name == "etcd" && !slices.ContainsFunc(r.workloads, func(w workload) bool { return w.etcd != never }) {
			continue
		}
		progress("%s: %d member(s), %s keys", s.name, r.members, thousands(r.keys))
		s.start(t, cluster.Spec{Size: r.members, Plain: !r.secure})
		leader := slices.Index(s.cluster.Members, s.leader(t))
		slices.Reverse(s.cluster.Members[:leader+1]) // a single client calls the first member: on both sides the leader
		fill(t, s, r.keys, randomValue(valueBytes))
	}
}

func (b *bench) end() {
	for _, s := range b.sides {
		s.end()
	}
}

// limit is the longest duration of one measurement.
const limit = 5 * time.Minute

// measure runs a workload alternately on both sides.
func (b *bench) measure(ctx context.Context, w workload, m *measured) error {
	all := map[string]int{"etcd": cmp.Or(w.etcd, b.pairs), "coordd": cmp.Or(w.coordd, b.pairs)}
	for round := range max(all["etcd"], all["coordd"]) {
		for _, s := range b.sides {
			if round >= all[s.name] {
				continue
			}
			progress("%s: %s, %d of %d", w.name, s.name, round+1, all[s.name])
			bounded, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("not finished after %s", limit))
			err := trial.Run(bounded, func(t *trial.T) { m.add(s.name, w.measure(t, s, b.duration)) })
			cancel()
			if err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
		}
	}
	return nil
}

// judge compares the measurements with the targets.
func (b *bench) judge(m *measured, targets []target) {
	for _, t := range targets {
		other := b.table.of(cmp.Or(t.against, m.Name)).Results[t.side()]
		values, met := t.judge(other, m.Results["coordd"])
		b.claims = append(b.claims, claim{m.Name + ": " + string(t.figure), t.String(), spread(values), met && m.Error == ""})
	}
}

func progress(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "\r\033[K"+format, args...)
}

// conclude saves and prints the results. With -check, it returns an error if a target was missed.
func (b *bench) conclude(w io.Writer, f facts) error {
	progress("")
	f.Took = time.Since(f.Began).Round(time.Second)
	r := b.report(f)
	for _, s := range r.Sections {
		if err := printTable(w, s); err != nil {
			return err
		}
	}
	if b.json != "" {
		text, err := json.MarshalIndent(map[string]any{"Facts": f, "Workloads": b.table, "Claims": b.claims}, "", "\t")
		if err == nil {
			err = os.WriteFile(b.json, text, 0o644)
		}
		if err != nil {
			return err
		}
	}
	if b.html != "" {
		if err := r.writePage(b.html); err != nil {
			return err
		}
	}
	if b.check && !r.Good {
		return errors.New("a target is missed")
	}
	return nil
}
