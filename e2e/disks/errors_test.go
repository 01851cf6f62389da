//go:build long

package disks_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/disks"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// failures are faults of a member's files while it runs. Each strikes once, unless it says otherwise. The kernel splits a
// write at a page that it has not cached. If only the second part fails, Go sees a short write and repeats the rest.
var failures = map[string]disks.Fault{
	"sync of the log":              {Op: "sync", Path: "*.wal", Nth: 20, Error: "EIO"},
	"write to the log":             {Op: "write", Path: "*.wal", Nth: 20, Times: 2, Error: "EIO"},
	"sync of the store's pages":    {Op: "sync", Path: "db", Nth: 1, Error: "EIO"},
	"sync of the store's meta":     {Op: "sync", Path: "db", Nth: 2, Error: "EIO"},
	"write to the store":           {Op: "write", Path: "db", Nth: 3, Error: "EIO"},
	"no space for the store":       {Op: "write", Path: "db", Nth: 2, Error: "ENOSPC"},
	"no space for the store's end": {Op: "truncate", Path: "db", Nth: 1, Error: "ENOSPC"},
	"no quota for the log":         {Op: "sync", Path: "*.wal", Nth: 20, Error: "EDQUOT"},
	"no quota for the store's end": {Op: "truncate", Path: "db", Nth: 1, Error: "EDQUOT"},
}

// TestDiskErrorStopsTheMember lets a write or sync fail. The member must stop at once, name the file, and not retry.
// After a restart, it continues with the data in the kernel's cache. A power cut after that must lose no acknowledged
// write.
func TestDiskErrorStopsTheMember(t *testing.T) {
	need(t)
	t.Parallel()
	for name, fault := range failures {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := lossyFixture(t, 1)
			l := startLoad(t, 4, r.Endpoints()...)
			l.await(t, 20)
			fault.Times = max(fault.Times, 1)
			inject(t, r.disks[0], fault)
			if fault.Op == "truncate" { // the store grows in steps
				go fill(t, r.Cluster, 40)
			}
			checkLastWords(t, awaitExit(t, r.Members[0]), fault)
			if after := stats(t, r.disks[0]).Seen[0] - fault.Nth; fault.Op == "sync" && after > 0 {
				t.Errorf("the member made %d more syncs after the failed one", after)
			}
			clearFaults(t, r.disks[0])
			r.start(t, 0)
			l.await(t, 50)
			r.cut(t, []int{0}, func(_ int, d *disks.Lossy) error { return d.Cut(disks.KeepNone, 0) })
			r.restart(t, []int{0})
			l.await(t, 20)
			if err := r.conclude(t, l); err != nil {
				t.Error(err)
			}
		})
	}
}

func inject(t testing.TB, d *disks.Lossy, f disks.Fault) {
	t.Helper()
	if err := d.Inject(f); err != nil {
		t.Fatal(err)
	}
}

func stats(t testing.TB, d *disks.Lossy) disks.Stats {
	t.Helper()
	s, err := d.Stats()
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// checkLastWords checks that the error names the file and the failure.
func checkLastWords(t testing.TB, words string, f disks.Fault) {
	t.Helper()
	file, what := "/"+strings.TrimPrefix(f.Path, "*"), "input/output error"
	if strings.HasPrefix(f.Path, "*") {
		file = f.Path[1:]
	}
	switch f.Error {
	case "ENOSPC":
		what = "no space left on device. The disk is full"
	case "EDQUOT":
		what = "disk quota exceeded. The disk is full"
	}
	for _, want := range []string{file, what, "this member stops"} {
		if !strings.Contains(words, want) {
			t.Errorf("the member's error does not contain %q: %s", want, words)
		}
	}
}

// fill puts a number of MiB, until a put fails.
func fill(t testing.TB, c *cluster.Cluster, mebibytes int) {
	client, err := clientv3.New(cluster.Config(c.Endpoints()...))
	if err != nil {
		t.Error(err)
		return
	}
	defer client.Close()
	value := strings.Repeat("x", 1<<20)
	for n := range mebibytes {
		if _, err := client.Put(t.Context(), fmt.Sprint("fill/", n), value); err != nil {
			return
		}
	}
}

// TestMetaPageOnlyInCache lets the sync of the store's meta page fail and restarts the member, which then reads
// that page from the cache. A power cut between the next syncs must not damage the store.
func TestMetaPageOnlyInCache(t *testing.T) {
	need(t)
	t.Parallel()
	for cutAt := 2; cutAt <= 4; cutAt++ {
		t.Run(fmt.Sprint("cut at sync ", cutAt), func(t *testing.T) {
			t.Parallel()
			r := lossyFixture(t, 1)
			d := r.disks[0]
			l := startLoad(t, 4, r.Endpoints()...)
			l.await(t, 200)
			inject(t, d, disks.Fault{Op: "sync", Path: "db", Nth: 2, Times: 1, Error: "EIO"})
			awaitExit(t, r.Members[0])
			clearFaults(t, d)
			inject(t, d, disks.Fault{Op: "sync", Path: "db", Nth: cutAt, Stall: true})
			r.start(t, 0)
			poll(t, "a sync of the store", func() bool { return stats(t, d).Hits[0] > 0 })
			r.cut(t, []int{0}, func(_ int, d *disks.Lossy) error { return d.Cut(disks.KeepNone, 0) })
			clearFaults(t, d)
			r.restart(t, []int{0})
			l.await(t, 20)
			if err := r.conclude(t, l); err != nil {
				t.Error(err)
			}
		})
	}
}

func clearFaults(t testing.TB, d *disks.Lossy) {
	t.Helper()
	if err := d.Clear(); err != nil {
		t.Fatal(err)
	}
}

// TestDiskErrorLeavesTheOthers lets the disk of one of three members fail. The others must continue, and the member
// must catch up after a restart.
func TestDiskErrorLeavesTheOthers(t *testing.T) {
	need(t)
	t.Parallel()
	r := lossyFixture(t, 3)
	l := startLoad(t, 6, r.Endpoints()...)
	for i, name := range []string{"sync of the log", "sync of the store's meta", "write to the log"} {
		l.await(t, 20)
		fault := failures[name]
		fault.Times = max(fault.Times, 1)
		inject(t, r.disks[i], fault)
		checkLastWords(t, awaitExit(t, r.Members[i]), fault)
		l.await(t, 20)
		clearFaults(t, r.disks[i])
		r.start(t, i)
	}
	all := []int{0, 1, 2}
	r.cut(t, all, func(_ int, d *disks.Lossy) error { return d.Cut(disks.KeepNone, 0) })
	r.restart(t, all)
	l.await(t, 20)
	if err := r.conclude(t, l); err != nil {
		t.Error(err)
	}
}

// TestEverySyncOfTheFirstStartFails lets each sync of the first start fail, one per start. The member must stop and
// name the file. After a power cut, it must start normally.
func TestEverySyncOfTheFirstStartFails(t *testing.T) {
	need(t)
	t.Parallel()
	for _, op := range []string{"sync", "syncdir"} {
		r := planFixture(t, 1, lossy, program(t, "coordd"))
		m, d := r.Members[0], r.disks[0]
		failed := 0
		for ; ; failed++ {
			inject(t, d, disks.Fault{Op: op, Nth: failed + 1, Times: 1, Error: "EIO"})
			if err := m.Start(); err != nil {
				t.Fatal(err)
			}
			if m.AwaitReady(harness.WithTimeout(t, time.Minute)) == nil {
				break
			}
			if words := awaitExit(t, m); !strings.Contains(words, d.Path()) || !strings.Contains(words, "input/output error") {
				t.Errorf("after %s %d failed, the error does not name the file and the reason: %s", op, failed+1, words)
			}
			clearFaults(t, d)
			if err := errors.Join(d.Cut(disks.KeepNone, 0), d.Restore()); err != nil {
				t.Fatal(err)
			}
		}
		m.Kill()
		if failed < 3 {
			t.Errorf("only %d starts failed with an error of %s", failed, op)
		}
		t.Logf("%d starts failed with an error of %s", failed, op)
	}
}

// TestFirstStartThatWasInterrupted lets the sync of a directory fail in the first start, so that the name of a new
// directory in it is not durable. The next start finds that directory. Its acknowledged writes must survive a power
// cut.
func TestFirstStartThatWasInterrupted(t *testing.T) {
	need(t)
	t.Parallel()
	for made, fault := range map[string]disks.Fault{
		"member":      {Nth: 1},
		"member/snap": {Path: "member", Nth: 1},
		"member/wal":  {Path: "member", Nth: 4}, // the second one comes before the role is read, the third is for began-empty
	} {
		t.Run(made, func(t *testing.T) {
			t.Parallel()
			r := planFixture(t, 1, lossy, program(t, "coordd"))
			m, d := r.Members[0], r.disks[0]
			fault.Op, fault.Times, fault.Error = "syncdir", 1, "EIO"
			inject(t, d, fault)
			if err := m.Start(); err != nil {
				t.Fatal(err)
			}
			awaitExit(t, m)
			if info, err := os.Stat(filepath.Join(d.Path(), made)); err != nil || !info.IsDir() {
				t.Fatalf("the first start did not create the directory: %v", err)
			}
			r.start(t, 0)
			l := startLoad(t, 1, r.Endpoints()...)
			l.await(t, 5)
			r.cut(t, []int{0}, func(_ int, d *disks.Lossy) error { return d.Cut(disks.KeepNone, 0) })
			r.restart(t, []int{0})
			if err := r.conclude(t, l); err != nil {
				t.Error(err)
			}
		})
	}
}

// TestFailedSyncOnExt4 lets a sync fail on a real file system, with strace.
func TestFailedSyncOnExt4(t *testing.T) {
	need(t)
	t.Parallel()
	traced := filepath.Join(t.TempDir(), "traced")
	script := fmt.Sprintf(`#!/bin/sh
mkdir "$0.once" 2>/dev/null && exec strace -f -qq -o /dev/null -e trace=fdatasync -e inject=fdatasync:error=EIO:when=60+ %[1]s "$@"
exec %[1]s "$@"
`, program(t, "coordd"))
	if err := os.WriteFile(traced, []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	testenv.NeedProgram(t, "strace")
	r := startFixture(t, 1, func(t testing.TB, path string) *disks.Ext4 { return ext4(t, path, 400) }, traced)
	l := startLoad(t, 4, r.Endpoints()...)
	words := awaitExit(t, r.Members[0])
	for _, want := range []string{r.Members[0].DataDir, "input/output error", "this member stops"} {
		if !strings.Contains(words, want) {
			t.Errorf("the member's error does not contain %q: %s", want, words)
		}
	}
	r.start(t, 0)
	l.await(t, 10)
	if err := r.conclude(t, l); err != nil {
		t.Error(err)
	}
}
