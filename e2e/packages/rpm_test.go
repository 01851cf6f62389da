//go:build long

package packages

import (
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
)

func testRPM(t *testing.T, rpms []string) {
	s := newRPMSystem(t)
	s.rpm(t, "--install", find(t, build(t, "export VERSION=v0~0", "rpm"), "rpm")...) // the lowest version
	s.checkInstalled(t)
	s.wantEnabled(t, "")
	s.use(t)
	s.rpm(t, "--upgrade", rpms...)
	s.checkUpgraded(t)

	// Without noreplace (n), the first package with a new default would move the edited file aside.
	flags := harness.RunInRoot(t, "rpm", "--root="+string(s), "--query", "--all", "--queryformat", `[%{FILENAMES} %{FILEFLAGS:fflags}\n]`)
	for _, name := range settings {
		if !strings.Contains(flags, "/"+name+" cn\n") {
			t.Errorf("/%s is not marked as config(noreplace)", name)
		}
	}

	s.rpm(t, "--erase", "coordd", "locksmith")
	s.checkRemoved(t)
	for _, name := range settings {
		s.wantFile(t, name+".rpmsave", edited)
	}
}

// newRPMSystem returns a system with the programs that the packages' scripts call, because rpm runs them in a chroot.
func newRPMSystem(t *testing.T) system {
	t.Helper()
	const copyPrograms = `for name in sh systemctl systemd-sysusers systemd-tmpfiles; do
			program=$(command -v $name)
			cp "$program" "$0/bin"
			cp --dereference --parents --update $(ldd "$program" | grep -o '/[^ ]*') "$0"
		done
		mknod -m 666 "$0/dev/null" c 1 3`
	s := newSystem(t, "bin", "dev", "proc")
	harness.RunInRoot(t, "sh", "-ec", copyPrograms, string(s))
	harness.WriteFile(t, s.path("etc/passwd"), []byte("root:x:0:0::/root:/bin/sh\n"))
	harness.WriteFile(t, s.path("etc/group"), []byte("root:x:0:\n"))
	return s
}

// rpm runs rpm with the /proc that systemd's programs need. A failed script is only a warning for rpm, but fails the test.
func (s system) rpm(t *testing.T, action string, packages ...string) {
	t.Helper()
	out := harness.RunInRoot(t, append([]string{"unshare", "--mount-proc=" + s.path("proc"), "rpm", "--root=" + string(s), "--nodeps", action}, packages...)...)
	if strings.Contains(out, "scriptlet failed") {
		t.Errorf("rpm %s:\n%s", action, out)
	}
}
