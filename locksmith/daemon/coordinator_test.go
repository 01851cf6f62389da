package daemon

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

// greeting returns the text about reboots that Flatcar prints at login.
func greeting(t *testing.T, path string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "sh", "-c", `flock --nonblock --exclusive "$1" true && echo No Reboots && exit; . "$1"; echo "$NAME $STRATEGY $STATE"`, "sh", path).Output()
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(out))
}

func TestCoordinator(t *testing.T) {
	testenv.NeedProgram(t, "flock")
	defer syscall.Umask(syscall.Umask(0o077)) // UMask= of locksmithd.service
	path := filepath.Join(t.TempDir(), "update-engine", "coordinator.conf")
	f, err := claimCoordinator(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, state := range []struct{ agent, want string }{
		{"starting", "starting"}, {"idle", "running"}, {"queued", "reboot-planned"}, {"draining", "reboot-planned"}, {"gone", "rebooting"}, {"verifying", "running"},
	} {
		if err := writeCoordinator(f, "etcd-lock", state.agent); err != nil {
			t.Fatal(err)
		}
		if got := greeting(t, path); got != "locksmithd etcd-lock "+state.want {
			t.Errorf("state %s: the greeting is %q, want %s", state.agent, got, state.want)
		}
	}
	if _, err := claimCoordinator(path); !errors.Is(err, errTaken) || !strings.Contains(err.Error(), "NAME=locksmithd") {
		t.Errorf("a second Claim returned %v, want errTaken with the owner's name", err)
	}
	for _, name := range []string{path, filepath.Dir(path)} {
		if info, err := os.Stat(name); err != nil || info.Mode().Perm()&0o004 == 0 {
			t.Errorf("not every user can read %s: %v, %v", name, info.Mode(), err)
		}
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	if got := greeting(t, path); got != "No Reboots" {
		t.Errorf("after Close the greeting is %q, want No Reboots", got)
	}
	if f, err = claimCoordinator(path); err != nil || writeCoordinator(f, "reboot", "starting") != nil || greeting(t, path) != "locksmithd reboot starting" {
		t.Errorf("Claim after Close failed or left a wrong greeting: %v", err)
	} else if err := f.Close(); err != nil {
		t.Error(err)
	}
}

func TestCannotClaim(t *testing.T) {
	for name, path := range map[string]string{"two missing parent folders": filepath.Join(t.TempDir(), "a", "b", "c"), "a folder": t.TempDir()} {
		if _, err := claimCoordinator(path); err == nil || errors.Is(err, errTaken) {
			t.Errorf("%s: Claim returned %v", name, err)
		}
	}
}
