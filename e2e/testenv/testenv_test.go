package testenv

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"sync"
	"testing"
)

// fakeT notes how a test ends.
type fakeT struct {
	testing.TB
	end string
}

func (f *fakeT) Name() string { return "TestFake" }

func (f *fakeT) Skip(...any) {
	f.end = "skipped"
	runtime.Goexit()
}

func (f *fakeT) Fatalf(string, ...any) {
	f.end = "failed"
	runtime.Goexit()
}

func TestSkipsAreRecordedAndFailInCI(t *testing.T) {
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	slowEnd, slowReason := "passed", ""
	sequentialEnd, sequentialReason := "passed", ""
	if hasRaceDetector() {
		slowEnd, slowReason = "skipped", "is slow"
		sequentialEnd, sequentialReason = "skipped", "is sequential"
	}
	for _, c := range []struct {
		name, ci    string
		short       bool
		test        func(testing.TB)
		end, reason string
	}{
		{"nothing missing", "true", false, func(t testing.TB) { Need(t, nil) }, "passed", ""},
		{"missing", "", false, func(t testing.TB) { Need(t, errors.New("no disk\nand more")) }, "skipped", "no disk"},
		{"missing in CI", "true", false, func(t testing.TB) { Need(t, errors.New("no disk")) }, "failed", ""},
		{"program", "", false, func(t testing.TB) { NeedProgram(t, "no-such-program") }, "skipped", "no-such-program is not installed"},
		{"program in CI", "true", false, func(t testing.TB) { NeedProgram(t, "no-such-program") }, "failed", ""},
		{"installed program", "true", false, func(t testing.TB) { NeedProgram(t, "sh") }, "passed", ""},
		{"installed program, short", "true", true, func(t testing.TB) { NeedProgram(t, "sh") }, "skipped", "needs sh"},
		{"root, short", "true", true, NeedRoot, "skipped", "needs root"},
		{"slow", "true", false, Slow, slowEnd, slowReason},
		{"slow, short", "true", true, Slow, "skipped", "is slow"},
		{"long", "true", false, Long, "passed", ""},
		{"long, short", "true", true, Long, "skipped", "is long"},
		{"sequential", "true", false, Sequential, sequentialEnd, sequentialReason},
		{"sequential, short", "true", true, Sequential, sequentialEnd, sequentialReason},
		{"built", "true", false, func(t testing.TB) { NeedBuilt(t, "go.mod") }, "passed", ""},
		{"built, short", "true", true, func(t testing.TB) { NeedBuilt(t, "go.mod") }, "skipped", "needs go.mod"},
		{"not built", "", false, func(t testing.TB) { NeedBuilt(t, "bin/none") }, "skipped", "bin/none is missing; run 'make test-programs'"},
		{"not built in CI", "true", false, func(t testing.TB) { NeedBuilt(t, "bin/none") }, "failed", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "skipped")
			want := "an earlier line\n"
			if err := os.WriteFile(file, []byte(want), 0o600); err != nil {
				t.Fatal(err)
			}
			t.Setenv("TEST_SKIP_LOG", file)
			t.Setenv("CI", c.ci)
			setShort(t, c.short)
			fake := &fakeT{TB: t, end: "passed"}
			var running sync.WaitGroup
			running.Go(func() { c.test(fake) })
			running.Wait()
			if fake.end != c.end {
				t.Errorf("the test %s, want that it %s", fake.end, c.end)
			}
			if c.reason != "" {
				want += fmt.Sprintf("%s TestFake: %s\n", dir, c.reason)
			}
			if got, err := os.ReadFile(file); err != nil || string(got) != want {
				t.Errorf("the log has %q, %v; want %q", got, err, want)
			}
		})
	}
}

// setShort sets the flag -short until the test ends.
func setShort(t *testing.T, short bool) {
	before := testing.Short()
	Must(t, flag.Set("test.short", strconv.FormatBool(short)))
	t.Cleanup(func() { Must(t, flag.Set("test.short", strconv.FormatBool(before))) })
}
