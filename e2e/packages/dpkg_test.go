//go:build long

package packages

import (
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
)

func testDpkg(t *testing.T, debs []string) {
	s := newDebianSystem(t)
	s.dpkg(t, "--install", debs...)
	s.checkInstalled(t)
	s.wantEnabled(t, "")
	s.use(t)
	s.dpkg(t, "--install", debs...) // runs the scripts of these packages as in an upgrade
	s.checkUpgraded(t)

	s.dpkg(t, "--remove", "coordd", "locksmith")
	s.checkRemoved(t)
	for _, name := range settings {
		s.wantFile(t, name, edited)
	}
	s.dpkg(t, "--purge", "coordd", "locksmith")
	s.checkRemoved(t)
	for _, name := range settings {
		s.wantMissing(t, name)
	}
}

// testDpkgUpgrade fails if a file of settings differs from that of the last release: dpkg then asks what to do with the
// edited one, and an unattended upgrade stops.
func testDpkgUpgrade(t *testing.T, debs []string) {
	// The last release builds its packages with its own script. Its programs record no version, so the date gives one.
	const buildReleased = `release=$(sed -n 's/^RELEASED *?= //p' Makefile)
		git archive $release | tar -x -C "$1"
		BIN=$PWD/bin/released SOURCE_DATE_EPOCH=$(git log -1 --format=%ct $release) "$1/deploy/packages/build.sh" "$0" deb`
	harness.Program(t, "bin/released/coordd")
	released := t.TempDir()
	harness.RunInRoot(t, "sh", "-ec", buildReleased, released, t.TempDir())

	s := newDebianSystem(t)
	s.dpkg(t, "--install", find(t, released, "deb")...)
	s.use(t)
	s.dpkg(t, "--install", debs...)
	s.checkUpgraded(t)
}

func newDebianSystem(t *testing.T) system {
	t.Helper()
	s := newSystem(t, "var/lib/dpkg/info", "var/lib/dpkg/updates")
	harness.WriteFile(t, s.path("var/lib/dpkg/status"), nil)
	harness.WriteFile(t, s.path("var/lib/dpkg/available"), nil)
	return s
}

// dpkg runs dpkg without a terminal, so it fails if it has a question. The flags override answers and exclusions in
// /etc/dpkg.
func (s system) dpkg(t *testing.T, action string, packages ...string) {
	t.Helper()
	harness.RunInRoot(t, append([]string{
		"dpkg", "--root=" + string(s), "--force-script-chrootless", "--force-depends", "--force-unsafe-io",
		"--refuse-downgrade,confold,confnew,confdef", "--path-include=*", "--log=/dev/null", action,
	}, packages...)...)
}
