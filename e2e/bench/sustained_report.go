package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/proto/coordv1"
)

const (
	mib = 1 << 20
	// promisedMemory is what docs/reference/requirements.md promises for a member, in bytes, without the mapped file.
	promisedMemory = 256 * mib
	// allowedGrowth is how much higher a value may be in the last third of a run than before. Steady growth would make it 1.5.
	allowedGrowth = 1.15
)

// peaks has the highest values of any member in each third of a run, in bytes.
type peaks struct {
	memory, file [3]float64 // owned by sample while the load runs
	// The peak of memory is that of a single moment, so only the mean shows whether memory grows. sample owns these too.
	memorySums, samples [3]float64
	// inUse shows growth that the file hides, because that grows in large steps.
	inUse [3]float64 // owned by showProgress while the load runs
}

// raise records a value in the peak of the present third.
func (r *sustainedRun) raise(thirds *[3]float64, value float64) {
	third := r.third()
	thirds[third] = max(thirds[third], value)
}

func (r *sustainedRun) third() int { return int(min(3*r.elapsed()/r.length, 2)) }

// meanMemory returns the mean memory of the largest member in each third.
func (p peaks) meanMemory() (means [3]float64) {
	for i := range means {
		means[i] = p.memorySums[i] / p.samples[i]
	}
	return means
}

// sample finds the peaks of memory and the file. It asks the kernel, and so also sees a member that is starting.
func (r *sustainedRun) sample(t *experiment.T) {
	for !r.over() {
		memory, third := float64(largest(r.Members)), r.third()
		r.raise(&r.peaks.memory, memory)
		r.peaks.memorySums[third] += memory
		r.peaks.samples[third]++

		for _, m := range r.Members {
			r.raise(&r.peaks.file, fileBytes(m))
		}
		t.Sleep(100 * time.Millisecond)
	}
}

// fileBytes returns the size of a member's store; 0 while a snapshot replaces it.
func fileBytes(m *cluster.Member) float64 {
	info, err := os.Stat(filepath.Join(m.DataDir, "member", "snap", "db"))
	if err != nil {
		return 0
	}
	return float64(info.Size())
}

// check returns an error if memory has exceeded the promise, or if memory or the file still grow.
func (p peaks) check() error {
	var errs []error
	if highest := slices.Max(p.memory[:]); highest > promisedMemory {
		errs = append(errs, fmt.Errorf("a member has had %.0f MiB of memory, more than %d MiB", highest/mib, promisedMemory/mib))
	}
	return errors.Join(append(errs, checkLevel("the mean memory", p.meanMemory()), checkLevel("the file", p.file), checkLevel("the space in use", p.inUse))...)
}

func checkLevel(what string, thirds [3]float64) error {
	before, last := max(thirds[0], thirds[1]), thirds[2]
	if last > before*allowedGrowth {
		return fmt.Errorf("%s has not levelled off: it grew from %.0f to %.0f MiB in the last third of the run", what, before/mib, last/mib)
	}
	return nil
}

// showProgress prints the rates and the state of the members 30 times in a run, but at most every 5 s.
func (r *sustainedRun) showProgress(t *experiment.T) {
	interval := max(r.length/30, 5*time.Second)
	var goBefore, pythonBefore lockCounts
	var before time.Duration

	for next := interval; next <= r.length; next += interval {
		t.Sleep(next - r.elapsed())
		goNow, pythonNow, now := r.goLocks.get(), r.pythonLocks.get(), r.elapsed()
		seconds := (now - before).Seconds()

		parts := []string{fmt.Sprintf("Go %.0f/s, Python %.0f/s, %d failed, backup %d MiB",
			float64(goNow.Locks-goBefore.Locks)/seconds, float64(pythonNow.Locks-pythonBefore.Locks)/seconds,
			goNow.Failures+pythonNow.Failures, r.backup.bytes()/mib)}
		for _, m := range r.Members {
			parts = append(parts, m.Name+": "+r.describe(t, m))
		}
		r.printf("%s", strings.Join(parts, " | "))

		goBefore, pythonBefore, before = goNow, pythonNow, now
	}
}

// describe returns the sizes of a member, and how far its history reaches. It records the space in use.
func (r *sustainedRun) describe(ctx context.Context, m *cluster.Member) (text string) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	err := experiment.Run(ctx, func(t *experiment.T) {
		page := httpGetWith(t, m.ClientURL+"/metrics", r.tls)
		compacted := gauge(t, page, "etcd_debugging_mvcc_compact_revision")
		inUse := gauge(t, page, "etcd_mvcc_db_total_size_in_use_in_bytes")
		r.raise(&r.peaks.inUse, inUse)
		text = fmt.Sprintf("file %.0f, in use %.0f, memory %d MiB, %.0f revisions",
			fileBytes(m)/mib, inUse/mib, statusOf(m.PID()).RssAnon/mib,
			gauge(t, page, "etcd_debugging_mvcc_current_revision")-compacted)

		// The oldest revision has no time if the store is new, or if the next compaction has come.
		oldest := &coordv1.MomentRequest{Moment: &coordv1.MomentRequest_Revision{Revision: int64(max(compacted, 1)) + 1}}
		if moment, err := coordv1.NewHistoryClient(r.root.ActiveConnection()).Moment(t, oldest); err == nil {
			text += fmt.Sprintf(" of %v", time.Since(time.UnixMilli(moment.TimeMillis)).Round(time.Second))
		}
	})
	if err != nil {
		return "no answer" // it may be restarting
	}
	return text
}

// gauge returns a metric without labels from a page of metrics.
func gauge(t *experiment.T, page []byte, name string) float64 {
	match := regexp.MustCompile(`(?m)^` + name + ` (\S+)$`).FindSubmatch(page)
	if match == nil {
		t.Fatalf("no metric %s", name)
	}
	return must.Get(strconv.ParseFloat(string(match[1]), 64))
}

// printf prints a line with the time since the load began.
func (r *sustainedRun) printf(format string, args ...any) {
	fmt.Printf("%6v  %s\n", r.elapsed().Round(time.Second), fmt.Sprintf(format, args...))
}

func (r *sustainedRun) printSummary(revision int64) {
	inGo, inPython := r.goLocks.get(), r.pythonLocks.get()
	rate := func(locks int64) float64 { return float64(locks) / r.length.Seconds() }
	describe := func(thirds [3]float64) string {
		return fmt.Sprintf("%.0f MiB; in each third %.0f, %.0f and %.0f MiB", slices.Max(thirds[:])/mib, thirds[0]/mib, thirds[1]/mib, thirds[2]/mib)
	}

	locks := inGo.Locks + inPython.Locks
	fmt.Printf("\nLocks:           %d in %v, %d failed\n", locks, r.length, inGo.Failures+inPython.Failures)
	fmt.Printf("Sustained rate:  %.0f locks/s: Go %.0f, Python %.0f\n", rate(locks), rate(inGo.Locks), rate(inPython.Locks))
	fmt.Printf("Peak memory:     %s\n", describe(r.peaks.memory))
	fmt.Printf("Mean memory:     %s\n", describe(r.peaks.meanMemory()))
	fmt.Printf("Peak file size:  %s\n", describe(r.peaks.file))
	fmt.Printf("Peak in use:     %s\n", describe(r.peaks.inUse))
	fmt.Printf("Backup:          %d MiB for %d revisions\n", r.backup.bytes()/mib, revision)
}
