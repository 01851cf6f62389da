//go:build long

package machines_test

import (
	"fmt"
	"testing"

	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

// publishAdvisory makes a version of [publishRPM] the only security update of the repository.
func publishAdvisory(t *testing.T, m *machines.Machine, name, version string) {
	t.Helper()
	m.WriteFile(repository+"/repodata/updateinfo.xml", fmt.Sprintf(`<updates><update type="security"><id>FIX-1</id><pkglist><collection>
		<package name=%q epoch="0" version=%q release="1" arch="noarch"/></collection></pkglist></update></updates>`, name, version))
	execute(t, m, "sh", "-ec", "cd "+repository+"; "+indexRepodata)
}

// TestSecondDayOfDNFNights runs rollouts with the real dnf. Only a complete update makes the canary count as up to date.
func TestSecondDayOfDNFNights(t *testing.T) {
	testenv.NeedProgram(t, "dnf")
	testenv.NeedProgram(t, "rpmbuild")
	y := patchYear{newPatchNight(t)}
	m := y.a
	configureDNF(m)
	m.WriteFile(examplesDir+"70-dnf.yaml", "rollouts: {update: "+dnfUpgrade+"}\n")
	y.sh(m, "systemctl restart locksmithd")
	y.await(m, "locksmithctl plan | grep '3 idle'")

	upToDate := func() string {
		return y.sh(m, "curl -s 127.0.0.1:9104/metrics | grep ^locksmithd_up_to_date_timestamp_seconds")
	}
	night := func(isComplete bool, versions string) {
		t.Helper()
		before := upToDate()
		y.sh(m, startUpdate+" --wait a")
		if hasAdvanced := upToDate() != before; hasAdvanced != isComplete {
			t.Errorf("with %s, the machine counts as up to date: %t", versions, hasAdvanced)
		}
		y.expect(y.sh(m, "rpm --query --queryformat='%{NAME} %{VERSION}, ' libtls other"), versions)
	}

	// A tool from elsewhere needs the old library.
	const oldLibrary = "libtls = 1-1"
	execute(t, m, "rpm", "--install", publishRPM(t, m, "libtls", "1", "", ""), publishRPM(t, m, "other", "1", "", ""))
	execute(t, m, "rpm", "--install", publishRPM(t, m, "tool", "1", oldLibrary, ""))
	y.sh(m, "sed -i /tool/,+2d "+repository+"/packages")
	publishRPM(t, m, "libtls", "2", "", "")
	publishRPM(t, m, "other", "2", "", "")
	night(false, "libtls 1, other 2,")
	y.wantStatus("cannot be installed", "libtls 2-1")

	m.WriteFile("/etc/systemd/system/"+dnfUpgrade+".d/security.conf", "[Service]\nEnvironment=UPGRADE_OPTIONS=--security\n")
	y.sh(m, "systemctl daemon-reload; "+startUpdate+" a")
	y.awaitStatus("no repository publishes security advisories")
	y.sh(m, "locksmithctl rollout cancel --group web")

	// The library has no advisory, so it is not missed. The advisory still counts when its update is installed.
	publishRPM(t, m, "other", "3", "", "")
	publishAdvisory(t, m, "other", "3")
	night(true, "libtls 1, other 3,")
	night(true, "libtls 1, other 3,")
}
