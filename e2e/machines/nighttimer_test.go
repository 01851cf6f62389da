//go:build long

package machines_test

import (
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/doccode"
)

const (
	nightService = "locksmith-night@web.service"
	nightDropIn  = "/etc/systemd/system/" + nightService + ".d/test.conf"
)

// TestSecondDayOfANightThatFails follows docs/guides/updates.md through a bad package, the way back, and its undoing.
func TestSecondDayOfANightThatFails(t *testing.T) {
	n := newPatchNight(t)
	n.a.WriteFile(examplesDir+"70-system.yaml", "health: {system_running: true}\n") // a night that is refused must not fail this
	n.enableTimer()

	n.publish("2", "etc/nginx/site.conf", "")
	n.sh(n.b, "systemctl start "+nightService+"; "+awaitUpdate)
	n.onAll(hasVersion("site", 2))

	n.checkWayBack()
	n.checkFailureOutlastsTheNight()

	disable, forget, _ := strings.Cut(doccode.Find(t, "updates", "systemctl disable --now locksmith-night"), "\n")
	n.onAll(disable + "; if systemctl list-timers --all | grep ' locksmith-night@web.timer'; then exit 1; fi")
	n.sh(n.a, forget)
}

// enableTimer moves the timer far from the test, which starts the nights by hand.
func (n *patchNight) enableTimer() {
	enable := doccode.Find(n.T, "updates", "systemctl enable --now locksmith-night")
	for _, m := range n.Machines {
		m.WriteFile("/etc/systemd/system/locksmith-night@web.timer.d/test.conf",
			"[Timer]\nOnCalendar=\nOnCalendar="+n.sh(n.a, "date -d '12 hours' +%H:%M"))
	}

	n.sh(n.c, "mv "+secretFile+" /root/secret")
	if out, err := n.try(n.c, "systemctl start locksmith-night@web.timer"); err == nil {
		n.Errorf("the timer starts on a machine without the secret: %s", out)
	}
	n.sh(n.c, "mv /root/secret "+secretFile)

	n.onAll(enable)
	n.await(n.a, "coordctl jobs | grep locksmith-night@web")
}

// failOnCanary starts a night with a bad version.
func (n *patchNight) failOnCanary(version string) {
	n.configure(n.a, 0, "3s")
	n.sh(n.a, "systemctl reload locksmithd")
	n.publish(version, "etc/nginx/site.conf", "nonsense;\n")
	n.sh(n.b, "systemctl daemon-reload; systemctl start "+nightService)
	n.await(n.a, "("+showUpdate+" || true) | grep 'the update has failed'")
	n.configure(n.a, 0, "5m")
	n.sh(n.a, "systemctl reload locksmithd")
}

func (n *patchNight) checkWayBack() {
	n.failOnCanary("3")
	n.onAll(doccode.Find(n.T, "updates", "printf 'Package: site"))
	n.sh(n.a, "locksmithctl rollout retry --group web; "+awaitUpdate)
	n.onAll(hasVersion("site", 2) + "; systemctl is-active nginx")
	n.expect(n.sh(n.a, showUpdate), "Packages were kept back", "site 3")

	n.publish("4", "etc/nginx/site.conf", "")
	n.onAll(doccode.Find(n.T, "updates", "rm /etc/apt/preferences.d"))
	n.sh(n.b, "systemctl start "+nightService+"; "+awaitUpdate)
	n.onAll(hasVersion("site", 4))
}

func (n *patchNight) checkFailureOutlastsTheNight() {
	n.b.WriteFile(nightDropIn, "[Service]\nEnvironment=NIGHT_LENGTH=1m\n")
	n.failOnCanary("5")
	n.await(n.a, "("+showUpdate+" || true) | grep EXPIRED")
	n.publish("6", "etc/nginx/site.conf", "")

	if _, err := n.try(n.a, "systemctl start "+nightService); err == nil {
		n.Fatal("a night begins after a failure")
	}
	n.await(n.a, "journalctl -u locksmith-night@web | grep 'has failed on a'")
	n.await(n.a, "coordctl jobs | grep 'locksmith-night@web.*failed'")

	n.sh(n.a, "locksmithctl rollout retry --group web")
	n.sh(n.c, hasVersion("site", 4)+"; systemctl start "+nightService+"; "+awaitUpdate)
	n.onAll(hasVersion("site", 6))
}
