//go:build long

package machines_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/doccode"
	"github.com/coordd/coordd/e2e/testenv"
)

// securityUnit is an apt unit with --security, whose machine has version 1 of securityPackages.
type securityUnit struct {
	upgradeUnit
	archive *archive
}

const securityPackages = "both fixed growing held lib needy ordinary pinned"

func TestSecondDayOfSecurityUpdates(t *testing.T) {
	testenv.NeedProgram(t, "unattended-upgrade")
	u := securityUnit{upgradeUnit: newAptUnit(t)}
	u.archive = newArchive(t)
	_, options, _ := strings.Cut(strings.TrimSpace(doccode.Find(t, "updates", "[Service]")), "UPGRADE_OPTIONS=")
	u.setOptions(options)
	u.step("record", "none", "failed", "Add the security repository")

	u.archive.serve(u.m)
	for name := range strings.FieldsSeq(securityPackages) {
		u.archive.publish(stable, deb{name: name, version: "1"})
	}
	u.sh("apt-get update; apt-get --yes install " + securityPackages + "; apt-mark hold held")
	u.wantList(u.step("record", "empty", "succeeded").Packages) // a security repository may be empty

	u.checkChoice()
	u.compareWithUnattendedUpgrades()
	u.checkOperatorsPins()
	u.checkPreferredRepository()
	u.checkFailingRepositories()
}

func (u securityUnit) wantVersions(want string) {
	u.Helper()
	u.wantOutput(want, "dpkg-query", "--show", "--showformat=${Package} ${Version}, ")
}

func (u securityUnit) checkChoice() {
	u.m.WriteFile("/etc/apt/preferences.d/own.pref", "Package: pinned\nPin: version 1\nPin-Priority: 900")
	u.m.WriteFile("/etc/apt/preferences.d/own.disabled", "Package: fixed\nPin: version 1\nPin-Priority: 900\n")
	u.archive.publish(stable, deb{name: "ordinary", version: "2"}, deb{name: "lib", version: "2"}, deb{name: "both", version: "3"},
		deb{name: "new", version: "1"})
	u.archive.publish(backports, deb{name: "new", version: "9"})
	u.archive.publish(security, deb{name: "fixed", version: "2"}, deb{name: "both", version: "2"}, deb{name: "held", version: "2"},
		deb{name: "pinned", version: "2"}, deb{name: "growing", version: "2", control: "Depends: new\n"},
		deb{name: "needy", version: "2", control: "Depends: lib (>= 2)\n"})

	u.wantList(u.step("record", "night", "succeeded").Packages, "both 2", "fixed 2", "growing 2", "new 1")
	u.step("download", "night", "succeeded")
	u.archive.publish(security, deb{name: "fixed", version: "3"}) // no canary has run it
	report := u.step("install", "night", "succeeded")
	u.wantList(report.KeptBack, "held 2", "pinned 2")
	u.wantList(report.Uninstallable, "needy 2")
	u.wantList(report.Warnings, "these security updates are left out, because they need ordinary updates: needy 2 needs lib 2")
	u.wantVersions("both 2, fixed 2, growing 2, held 1, lib 1, needy 1, new 1, ordinary 1, pinned 1,")

	u.step("install", "", "succeeded")
	u.wantVersions("both 2, fixed 3, growing 2, held 1, lib 1, needy 1, new 1, ordinary 1, pinned 1,")
}

// compareWithUnattendedUpgrades starts from version 1 again. The results differ only in the fix that needs a new package.
func (u securityUnit) compareWithUnattendedUpgrades() {
	u.sh("apt-get --yes --allow-downgrades --purge install both=1 fixed=1 growing=1 new-")
	u.m.WriteFile("/etc/apt/apt.conf.d/50unattended-upgrades", `Unattended-Upgrade::Origins-Pattern { "label=Debian-Security"; };
Unattended-Upgrade::OnlyOnACPower "false";
Unattended-Upgrade::Skip-Updates-On-Metered-Connections "false";
`)
	u.Log(u.sh("mkdir -p /var/log/unattended-upgrades /var/lib/unattended-upgrades; unattended-upgrade --verbose 2>&1"))
	u.wantVersions("both 2, fixed 3, growing 1, held 1, lib 1, needy 1, ordinary 1, pinned 1,")
}

func (u securityUnit) checkOperatorsPins() {
	u.m.WriteFile("/etc/apt/preferences", "Package: lib\nPin: version 2\nPin-Priority: 500\n\nPackage: fixed\nPin: version 2\nPin-Priority: 1001\n")
	u.step("record", "downgrade", "failed", "--allow-downgrades")

	u.setOptions("--security --allow-downgrades")
	u.step("record", "pins", "succeeded")
	report := u.step("install", "pins", "succeeded")
	u.wantList(report.Uninstallable)
	u.wantVersions("both 2, fixed 2, growing 2, held 1, lib 2, needy 2, new 1, ordinary 1, pinned 1,")
	if len(report.Warnings) != 1 || !strings.Contains(report.Warnings[0], "choose fixed 2, lib 2") {
		u.Errorf("the warnings about the pins are %q", report.Warnings)
	}
}

// checkPreferredRepository expects that a preference for the main repository, unlike a pin of one package, excuses no fix.
func (u securityUnit) checkPreferredRepository() {
	u.archive.publish(security, deb{name: "new", version: "2"})
	for file, text := range map[string]string{
		"/etc/apt/apt.conf.d/release":    `APT::Default-Release "` + stable + `";`,
		"/etc/apt/preferences.d/general": "Package: *\nPin: release a=" + stable + "\nPin-Priority: 900",
	} {
		u.m.WriteFile(file, text+"\n")
		report := u.step("record", "preferred", "succeeded")
		if !slices.Contains(report.Uninstallable, "new 2") {
			u.Errorf("with %s, the updates %q count against the machine, and new 2 must be one", file, report.Uninstallable)
		}
		u.sh("rm " + file + "; rm -r /var/cache/locksmith/*")
	}
}

// checkFailingRepositories has all sources in one file of the format deb822.
func (u securityUnit) checkFailingRepositories() {
	const vendor = "Types: deb\nURIs: http://127.0.0.1:9/vendor\nSuites: stable\nComponents: main\n"
	stanza := func(suite string) string {
		return fmt.Sprintf("Types: deb\nURIs: %s\nSuites: %s\nComponents: main\nArchitectures: all\nSigned-By: %s\n", u.archive.url, suite, archiveKeyring)
	}
	setSources := func(stanzas ...string) {
		u.m.WriteFile("/etc/apt/sources.list.d/all.sources", "# a comment\n\n"+strings.Join(stanzas, "\n"))
	}
	u.sh("rm /etc/apt/sources.list; echo 'Acquire::Retries 0;' >/etc/apt/apt.conf.d/retries")

	setSources(vendor, stanza(stable), stanza(security))
	u.archive.publish(security, deb{name: "both", version: "4"})
	for _, step := range []string{"record", "download", "install"} {
		report := u.step(step, "vendor", "succeeded")
		if !slices.ContainsFunc(report.Warnings, func(w string) bool { return strings.Contains(w, "127.0.0.1:9/vendor") }) {
			u.Errorf("the warnings of the step %s are %q, want one about the vendor", step, report.Warnings)
		}
	}
	u.wantOutput("4", "dpkg-query", "--show", "--showformat=${Version}", "both")

	// A security repository counts also if it has never answered, and without --security each repository does.
	setSources(stanza(security), strings.Replace(vendor, "stable", "other-security", 1))
	u.step("record", "unknown", "failed", "127.0.0.1:9")
	setSources(vendor, stanza(security))
	u.setOptions("")
	u.step("record", "all", "failed", "127.0.0.1:9")
}
