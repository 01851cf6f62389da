//go:build long

package machines_test

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

const (
	startUpdate = "locksmithctl rollout start --group web --update"
	awaitUpdate = "locksmithctl rollout wait --group web"
	showUpdate  = "locksmithctl rollout status --group web"

	// notingHook drains as a load balancer would: nginx keeps running.
	notingHook = `#!/bin/sh -e
case $LOCKSMITH_HOOK in
before) touch /run/drained /run/was-drained; while [ -e /run/slow-drain ]; do sleep 0.1; done ;;
after) rm -f /run/drained ;;
esac
`
)

// patchYear is a fleet with a small /boot, a mirror, and an nginx that needs the package libsite.
type patchYear struct{ *patchNight }

// TestSecondDayOfPatchNights runs eight nights, which each bring a kernel. Only the bad library needs a person.
func TestSecondDayOfPatchNights(t *testing.T) {
	y := newPatchYear(t)
	for i, night := range []func(){
		y.plainNight, y.mirrorIsDown, y.heldPackage, y.newerVersionAppears, y.badLibrary, y.hotfix, y.plainNight, y.plainNight,
	} {
		release := fmt.Sprintf("90.%d.0-1-test", i+1)
		for _, m := range y.Machines {
			publishKernel(t, m, release)
		}
		night()
		y.onAll("test -s /boot/initrd.img-" + release + "; systemctl is-active nginx; test ! -e /run/drained; rm /run/was-drained")
	}
	y.sh(y.a, startUpdate+" --wait") // with nothing to install
	y.onAll("test ! -e /run/was-drained")
	y.checkWarnings()
}

// checkWarnings takes needrestart from a machine, and gives it another updater.
func (y patchYear) checkWarnings() {
	y.a.WriteFile("/etc/apt/apt.conf.d/20auto-upgrades", `APT::Periodic::Unattended-Upgrade "1";`+"\n")
	y.sh(y.a, `rm /usr/sbin/needrestart; ln -sf true /usr/bin/unattended-upgrade
		systemctl enable --now apt-daily-upgrade.timer; systemctl restart locksmithd`)
	y.await(y.a, "locksmithctl plan | grep '3 idle'")
	for _, warning := range []string{"needrestart is not installed", "also installs updates"} {
		y.await(y.a, "locksmithd check 2>&1 | grep '"+warning+"'")
		y.await(y.a, startUpdate+" --wait 2>&1 | grep '"+warning+"'")
	}
}

func newPatchYear(t *testing.T) patchYear {
	testenv.NeedProgram(t, "needrestart")
	y := patchYear{newPatchNight(t)}
	for _, m := range y.Machines {
		startMirror(t, m)
		createSmallBoot(t, m)
		publishKernel(t, m, "90.0.0-1-test")
		publishLibrary(t, m, "1", false)
		m.WriteFile("/usr/local/bin/serve", notingHook)
		m.WriteFile("/etc/systemd/system/nginx.service.d/library.conf", usesLibrary)
	}
	y.onAll("apt-get update; apt-get --yes install linux-image libsite")
	for _, m := range y.Machines { // from now on, the mirror works only with the variables of the unit
		m.WriteFile("/etc/apt/apt.conf.d/proxy", `Acquire::http::Proxy "http://127.0.0.1:9";`+"\n")
		m.WriteFile("/etc/systemd/system/"+aptUpgrade+".d/options.conf",
			"[Service]\nEnvironment=\"UPGRADE_OPTIONS=-o Acquire::http::Proxy=DIRECT\"\nEnvironmentFile=-/etc/absent\n")
	}
	y.onAll("chmod +x /usr/local/bin/serve; systemctl daemon-reload; systemctl restart nginx")
	return y
}

func (y patchYear) wantStatus(parts ...string) {
	y.Helper()
	status := y.sh(y.a, showUpdate+" || true")
	y.Log(status)
	if !harness.ContainsAll(status, parts) {
		y.Errorf("the status lacks one of %q", parts)
	}
}

// setDeadline sets health.deadline on the canary.
func (y patchYear) setDeadline(deadline string) {
	y.configure(y.a, 0, deadline)
	y.sh(y.a, "systemctl reload locksmithd")
}

func (y patchYear) publishSite(version int) { y.publish(strconv.Itoa(version), "srv/site", "") }

func hasVersion(name string, version int) string {
	return fmt.Sprintf("dpkg-query --show %s | grep -w %d", name, version)
}

func (y patchYear) plainNight() {
	y.sh(y.a, startUpdate+" --wait")
	y.wantStatus("3 of 3 done", "Nothing boots the new kernel")
}

// mirrorIsDown hits only the canary, which the others must not pass.
func (y patchYear) mirrorIsDown() {
	y.sh(y.a, "touch "+mirrorIsDown+"; "+startUpdate)
	y.await(y.a, "("+showUpdate+" || true) | grep '503 *Service'")
	y.await(y.a, "test $(journalctl -u locksmith-prepare@apt | grep -c 'Failed to start') -ge 3")
	y.wantStatus("0 of 3 done")
	y.onAll("test ! -e /run/was-drained")
	y.sh(y.a, "rm "+mirrorIsDown+"; "+awaitUpdate)
}

func (y patchYear) heldPackage() {
	y.onAll("apt-mark hold site")
	y.publishSite(2)
	y.sh(y.a, startUpdate+" --wait")
	y.wantStatus("kept back", "site 2")
	y.onAll(hasVersion("site", 1) + "; apt-mark unhold site")
}

func (y patchYear) newerVersionAppears() {
	y.sh(y.a, "touch /run/slow-drain; "+startUpdate)
	for _, m := range y.Machines {
		y.await(m, "test -e /var/cache/locksmith/record/archives/site_2_all.deb")
	}
	y.wantStatus("To be installed", "site 2")
	y.publishSite(3)
	y.sh(y.a, "rm /run/slow-drain; "+awaitUpdate)
	y.onAll(hasVersion("site", 2))
}

func (y patchYear) badLibrary() {
	for _, m := range y.Machines {
		publishLibrary(y.T, m, "2", true)
	}
	y.setDeadline("3s")
	y.sh(y.a, "code=0; "+startUpdate+" --wait || code=$?; test $code = 3")
	y.wantStatus("nginx.service", "libsite 2")
	for _, m := range y.Machines[1:] {
		y.sh(m, hasVersion("libsite", 1)+"; test ! -e /run/was-drained")
	}
	for _, m := range y.Machines {
		publishLibrary(y.T, m, "3", false)
	}
	y.setDeadline("5m")
	y.sh(y.a, "locksmithctl rollout retry --group web; "+awaitUpdate)
	y.onAll(hasVersion("libsite", 3))
}

func (y patchYear) hotfix() {
	y.sh(y.a, startUpdate+` --at "$(date -u -d '3 days' +%FT%TZ)"`)
	y.publishSite(4)
	y.sh(y.a, startUpdate+" --wait a")
	y.sh(y.a, hasVersion("site", 4))
	y.sh(y.c, hasVersion("site", 3))
	y.sh(y.a, "locksmithctl rollout cancel --group web; "+startUpdate+" --wait")
}
