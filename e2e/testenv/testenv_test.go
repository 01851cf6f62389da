package testenv

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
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
	for _, c := range []struct {
		name, ci    string
		test        func(testing.TB)
		end, reason string
	}{
		{"nothing missing", "true", func(t testing.TB) { Need(t, nil) }, "passed", ""},
		{"missing", "", func(t testing.TB) { Need(t, errors.New("no disk\nand more")) }, "skipped", "no disk"},
		{"missing in CI", "true", func(t testing.TB) { Need(t, errors.New("no disk")) }, "failed", ""},
		{"program", "", func(t testing.TB) { NeedProgram(t, "no-such-program") }, "skipped", "no-such-program is not installed"},
		{"program in CI", "true", func(t testing.TB) { NeedProgram(t, "no-such-program") }, "failed", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "skipped")
			want := "an earlier line\n"
			if err := os.WriteFile(file, []byte(want), 0o600); err != nil {
				t.Fatal(err)
			}
			t.Setenv("TEST_SKIP_LOG", file)
			t.Setenv("CI", c.ci)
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
