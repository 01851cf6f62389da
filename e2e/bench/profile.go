package main

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime/pprof"
	"time"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
)

// profile writes a CPU profile of coordd to file, for profile-guided optimization (PGO). It is the sum of the profiles of
// all members under each selected workload.
func (b *bench) profile(t *experiment.T, setups []setup, file string) {
	dir := t.TempDir()
	for _, r := range setups {
		if workloads := b.selected(r); len(workloads) > 0 {
			t.Check(experiment.Run(t, func(t *experiment.T) {
				s := r.start(t, &b.coordd, "--enable-pprof")
				for _, w := range workloads {
					s.profile(t, w, dir)
				}
			}))
		}
	}
	parts := must.Get(filepath.Glob(filepath.Join(dir, "*")))
	if len(parts) == 0 {
		t.Fatalf("-run selects no workload that can be profiled")
	}
	t.Command(nil, "go", append([]string{"tool", "pprof", "-proto", "-output", file}, parts...)...)
}

// profile repeats a workload for the system's duration, and adds a profile of each member to dir.
func (s *system) profile(t *experiment.T, w *workload, dir string) {
	progress("%s", w.Name)
	fetch := func(i int) {
		profile := httpGet(t, fmt.Sprintf("%s/debug/pprof/profile?seconds=%d", s.Members[i].ClientURL, max(s.duration/time.Second, 1)))
		part := must.Get(os.CreateTemp(dir, ""))
		defer part.Close()
		must.Get(part.Write(profile))
	}
	profiled := make(chan error, 1)
	go func() { profiled <- must.Catch(func() { t.Each(len(s.Members), fetch) }) }()
	for len(profiled) == 0 {
		w.measure.apart(t, s)
	}
	t.Check(<-profiled)
}

// profileClients writes a CPU profile of this program to file, until the experiment ends.
func profileClients(t *experiment.T, file string) {
	out := must.Get(os.Create(file))
	t.Check(pprof.StartCPUProfile(out))
	t.Cleanup(func() {
		pprof.StopCPUProfile()
		t.Check(out.Close())
	})
}
