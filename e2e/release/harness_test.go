//go:build release

package release

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
)

const version = "v1.2.3-rc.1"

// need skips a test that lacks root or a program. In CI it fails the test.
func need(t *testing.T, programs ...string) {
	t.Helper()
	testenv.NeedRoot(t)
	for _, program := range programs {
		testenv.NeedProgram(t, program)
	}
}

// try runs a program in a directory, and returns its output.
func try(dir string, argv ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 25*time.Minute) // not the test's: it ends before cleanups
	defer cancel()
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// run is try for a program that must succeed.
func run(t *testing.T, dir string, argv ...string) string {
	t.Helper()
	out, err := try(dir, argv...)
	if err != nil {
		t.Fatalf("%s: %v\n%s", strings.Join(argv, " "), err, out)
	}
	return out
}

// await runs a program until it succeeds.
func await(t *testing.T, argv ...string) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		if _, err := try("", argv...); err == nil {
			return
		}
	}
	run(t, "", argv...)
}

func contains(t *testing.T, what, got string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(got, want) {
			t.Errorf("%s lacks %q:\n%.2000s", what, want, got)
		}
	}
}

func read(t *testing.T, path ...string) string {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

// podman is the command line of a podman with a storage of its own.
type podman []string

func newPodman(t *testing.T) podman {
	root := t.TempDir()
	p := podman{"podman", "--runtime=runc", "--storage-driver=vfs", "--root=" + root}
	t.Cleanup(func() {
		p.run(t, "rm", "--all", "--force", "--volumes")
		// The monitor of each container runs podman once more after the container has ended, and that writes into root.
		for deadline := time.Now().Add(time.Minute); isArgument(root) && time.Now().Before(deadline); {
			time.Sleep(100 * time.Millisecond)
		}
	})
	return p
}

// isArgument reports whether a running process has path in its command line.
func isArgument(path string) bool {
	files, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is valid
	return slices.ContainsFunc(files, func(file string) bool {
		line, err := os.ReadFile(file)
		return err == nil && strings.Contains(string(line), path)
	})
}

func (p podman) with(args ...string) []string { return append(p[:len(p):len(p)], args...) }

func (p podman) run(t *testing.T, args ...string) string {
	t.Helper()
	return run(t, "", p.with(args...)...)
}

// container returns the command line that runs a container. Podman's default limits can be above those of a test.
func (p podman) container(args ...string) []string {
	return p.with(append([]string{"run", "--pull=never", "--ulimit=nofile=1024:1024", "--ulimit=nproc=1000:1000"}, args...)...)
}

// start starts a container in the background. If the test fails, it shows the container's log.
func (p podman) start(t *testing.T, name string, args ...string) {
	t.Helper()
	run(t, "", p.container(append([]string{"--detach", "--name", name}, args...)...)...)
	t.Cleanup(func() {
		if log, _ := try("", p.with("logs", "--tail=20", name)...); t.Failed() {
			t.Logf("the log of %s:\n%s", name, log)
		}
	})
}
