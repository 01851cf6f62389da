package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/cmd/local"
	"github.com/coordd/coordd/e2e/cluster"
)

// The programs that 'make build peers released' builds.
const (
	coordd         = "bin/coordd"
	coordctl       = "bin/coordctl"
	locksmithctl   = "bin/locksmithctl"
	released       = "bin/released/coordd"
	firstReleased  = "bin/released/first/coordd"
	secondReleased = "bin/released/second/coordd"
	etcd           = "e2e/peers/bin/etcd"
	etcdctl        = "e2e/peers/bin/etcdctl"
	etcdutl        = "e2e/peers/bin/etcdutl"
)

// program returns the absolute path of an executable. A relative one begins at the root of the module.
func program(t *testing.T, path string) string {
	t.Helper()
	if filepath.IsAbs(path) {
		return path
	}
	abs, err := filepath.Abs(filepath.Join("..", path))
	must(t, err)
	if _, err := os.Stat(abs); err != nil {
		t.Fatalf("%v: run 'make build peers released' first", err)
	}
	return abs
}

// command returns a command of a program. It is killed when it takes too long, or when the test ends.
func command(t *testing.T, path string, args ...string) *exec.Cmd {
	t.Helper()
	cmd := exec.CommandContext(within(t, patience), program(t, path), args...)
	cmd.SysProcAttr = local.Apart()
	return cmd
}

// background runs a [command] until the test ends. Its errors go to the test's output.
func background(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	cmd.Stderr = t.Output()
	must(t, cmd.Start())
	t.Cleanup(func() { cmd.Wait() })
}

// mustRun runs a program that must succeed.
func mustRun(t *testing.T, path string, args ...string) (stdout string) {
	t.Helper()
	var stderr strings.Builder
	cmd := command(t, path, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", path, strings.Join(args, " "), err, &stderr)
	}
	return string(out)
}

// mustExitWith runs coordctl, which must end with an exit code and say some texts.
func mustExitWith(t *testing.T, code int, args []string, texts ...string) {
	t.Helper()
	cmd := command(t, coordctl, args...)
	if out, err := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != code || !containsAll(string(out), texts) {
		t.Errorf("coordctl %s: %v\n%s\nwant exit code %d and %q", strings.Join(args, " "), err, out, code, texts)
	}
}

func containsAll(s string, texts []string) bool {
	return !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(s, text) })
}

// ctl runs etcdctl with the arguments alone, not the environment, and returns its output.
func ctl(t *testing.T, endpoints string, args ...string) (string, error) {
	t.Helper()
	cmd := command(t, etcdctl, append([]string{"--endpoints", endpoints, "--dial-timeout=2m", "--command-timeout=2m"}, args...)...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// wantCtl runs ctl, which must succeed and print a text.
func wantCtl(t *testing.T, want, endpoints string, args ...string) {
	t.Helper()
	if out, err := ctl(t, endpoints, args...); err != nil || !strings.Contains(out, want) {
		t.Errorf("etcdctl %s: %v: %s; want %q", strings.Join(args, " "), err, out, want)
	}
}

// saveSnapshot saves the store of a member with etcdctl or coordctl.
func saveSnapshot(t *testing.T, tool string, m *cluster.Member, flags ...string) (file string) {
	t.Helper()
	file = filepath.Join(t.TempDir(), "snapshot.db")
	mustRun(t, tool, append([]string{"--endpoints", m.ClientURL, "snapshot", "save", file}, flags...)...)
	return file
}

// restore gives members of a cluster their data from a backup, with coordctl or etcdutl and the documented arguments.
// It removes their previous data.
func restore(t *testing.T, tool, backup string, c *cluster.Cluster, members []*cluster.Member, flags ...string) {
	t.Helper()
	var initial []string
	for _, m := range c.Members {
		initial = append(initial, m.Name+"="+m.PeerURL)
	}
	for _, m := range members {
		remove(t, m.DataDir)
		mustRun(t, tool, append([]string{
			"snapshot", "restore", backup, "--data-dir", m.DataDir, "--name", m.Name,
			"--initial-advertise-peer-urls", m.PeerURL, "--initial-cluster", strings.Join(initial, ","), "--initial-cluster-token", "e2e",
		}, flags...)...)
	}
}

// startRestored starts a new cluster from a backup.
func startRestored(t *testing.T, spec cluster.Spec, backup string, flags ...string) *cluster.Cluster {
	t.Helper()
	c, tool := plan(t, spec), coordctl
	if spec.Program == etcd {
		tool = etcdutl
	}
	restore(t, tool, backup, c, c.Members, flags...)
	startAll(t, c.Members...)
	return c
}
