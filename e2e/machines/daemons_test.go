//go:build long

package machines_test

import (
	"strconv"
	"testing"
)

const enabled = "[Install]\nWantedBy=multi-user.target\n"

func (y patchYear) awaitStatus(pattern string) {
	y.Helper()
	y.await(y.a, "("+showUpdate+" || true) | grep '"+pattern+"'")
}

func (y patchYear) writeUnits(units map[string]string) {
	for name, text := range units {
		for _, m := range y.Machines {
			m.WriteFile("/etc/systemd/system/"+name+".service", text)
		}
	}
}

// TestSecondDayOfDaemonsWithoutChecks has an application that requires a database and a driver, and no health check for it.
func TestSecondDayOfDaemonsWithoutChecks(t *testing.T) {
	y := patchYear{newPatchNight(t)}
	y.writeUnits(map[string]string{
		"db":     "[Service]\nExecStart=/bin/sleep infinity\n" + enabled,
		"driver": "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/test ! -e /opt/bad-driver\n",
		"app": "[Unit]\nRequires=db.service driver.service\nAfter=db.service driver.service\n" +
			"[Service]\nExecStart=/bin/sh -c 'test ! -e /run/old-driver && exec sleep infinity'\nRestart=always\n" + enabled,
	})
	y.onAll("systemctl enable --now db app")

	// The package stops the database, and with it the application. On the canary, that starts only after a reboot.
	y.publish("2", "DEBIAN/postinst", "#!/bin/sh\nsystemctl stop db; systemctl start db\n"+
		"[ $(hostname) != a ] || touch /run/old-driver /run/reboot-required\n")
	y.sh(y.b, startUpdate+" --wait")
	y.onAll("systemctl is-active app")

	// The driver fails at the next boot, so systemd never starts the application.
	y.setDeadline("3s")
	for _, m := range y.Machines {
		publishDeb(t, m, deb{"site", "3", "", map[string]string{
			"opt/bad-driver": "", "DEBIAN/postinst": "#!/bin/sh\ntouch /run/reboot-required\n",
		}})
	}
	y.sh(y.b, "code=0; "+startUpdate+" --wait || code=$?; test $code = 3")
	y.wantStatus("app.service has failed")
	y.sh(y.b, hasVersion("site", 2))
	y.sh(y.c, hasVersion("site", 2))

	// The fix restarts nothing.
	y.setDeadline("5m")
	y.publishSite(4)
	y.sh(y.a, "locksmithctl rollout retry --group web; "+awaitUpdate)
	y.onAll(hasVersion("site", 4) + "; systemctl is-active app")
}

// TestSecondDayOfAnIdleDaemon has a daemon that nobody has called yet, and a package that disables its socket.
func TestSecondDayOfAnIdleDaemon(t *testing.T) {
	y := patchYear{newPatchNight(t)}
	y.writeUnits(map[string]string{"idle": "[Service]\nExecStart=/bin/sleep infinity\n"})
	for _, m := range y.Machines {
		m.WriteFile("/etc/systemd/system/idle.socket", "[Socket]\nListenStream=/run/idle.sock\n[Install]\nWantedBy=sockets.target\n")
	}
	y.onAll("systemctl enable --now idle.socket")

	y.setDeadline("3s")
	y.publish("2", "DEBIAN/postinst", "#!/bin/sh\nsystemctl disable --now idle.socket\n")
	y.sh(y.b, "code=0; "+startUpdate+" --wait || code=$?; test $code = 3")
	y.wantStatus("idle.service, idle.socket fail: idle.service was disabled during an update")
	y.sh(y.b, "systemctl is-active idle.socket")
	y.sh(y.c, "systemctl is-active idle.socket")
}

// TestSecondDayOfDaemonsThatTheAgentMayNotStart has a daemon that is not enabled, and one that a timer starts once after the boot.
func TestSecondDayOfDaemonsThatTheAgentMayNotStart(t *testing.T) {
	y := patchYear{newPatchNight(t)}
	const daemon = "[Service]\nExecStart=/bin/sleep infinity\n"
	y.writeUnits(map[string]string{"manual": daemon, "delayed": daemon, "report": daemon})
	for _, m := range y.Machines {
		m.WriteFile("/etc/systemd/system/delayed.timer", "[Timer]\nOnActiveSec=0\nAccuracySec=1ms\n"+enabled)
		m.WriteFile("/etc/systemd/system/report.timer", "[Timer]\nOnCalendar=yearly\n"+enabled)
	}
	y.onAll("systemctl enable --now delayed.timer report.timer; systemctl start manual report")
	y.await(y.a, "systemctl is-active delayed")

	y.setDeadline("3s")
	y.publish("2", "DEBIAN/postinst", "#!/bin/sh\nsystemctl stop manual delayed report\n")
	y.sh(y.b, "code=0; "+startUpdate+" --wait || code=$?; test $code = 3")
	y.wantStatus("delayed.service, manual.service fail: delayed.service has failed")
	y.sh(y.b, hasVersion("site", 1))
	y.sh(y.c, hasVersion("site", 1))

	// The timer of the report is due again, so the report may stay down.
	y.setDeadline("5m")
	y.publishSite(3)
	y.sh(y.a, "systemctl start delayed; rm /etc/systemd/system/manual.service; systemctl daemon-reload")
	y.sh(y.a, "locksmithctl rollout retry --group web; "+awaitUpdate)
	y.onAll(hasVersion("site", 3))
}

// TestSecondDayOfAnElectedServiceOnTheCanary has a version that fails only when the test says so, and nobody who moves it.
func TestSecondDayOfAnElectedServiceOnTheCanary(t *testing.T) {
	y := patchYear{newPatchNight(t)}
	publish := func(version int, script string) {
		y.publish(strconv.Itoa(version), "opt/scheduler", "#!/bin/sh\n"+script+"\n")
	}
	leads := func(machine string) string {
		return "locksmithctl service list scheduler | grep '^scheduler: " + machine + " leads since'"
	}

	publish(2, "exec sleep infinity")
	y.writeUnits(map[string]string{"scheduler": "[Service]\nExecStart=/opt/scheduler\n"})
	y.onAll("dpkg --install " + repository + "/site_2.deb")
	for _, m := range y.Machines { // in turn, because the first one turns users on, which ends the calls of the others
		y.sh(m, "coordctl credentials new scheduler-$(hostname) --lock-prefix scheduler/ --dir /etc/locksmith/services/scheduler")
	}
	y.sh(y.b, "systemctl enable --now lock-leader@scheduler")
	y.await(y.b, leads("b"))
	y.onAll("systemctl enable --now lock-leader@scheduler")

	publish(3, "until test -e /run/fail; do sleep 0.2; done; exit 1")
	y.sh(y.a, "locksmithctl policy --group web --soak 1h; "+startUpdate)
	y.awaitStatus("1 of 3 done")
	y.sh(y.a, leads("a")+"; touch /run/fail")
	y.awaitStatus("scheduler has failed here")
	y.await(y.b, leads("[bc]"))
	y.sh(y.b, hasVersion("site", 2))
	y.sh(y.c, hasVersion("site", 2))

	publish(4, "exec sleep infinity")
	y.sh(y.a, "locksmithctl rollout cancel --group web; "+startUpdate)
	y.await(y.a, hasVersion("site", 4))
	y.awaitStatus("1 of 3 done")
	y.await(y.a, "journalctl -u locksmithd | grep -c 'taking over' | grep -x 2; "+leads("a"))
	y.sh(y.a, "locksmithctl policy --group web --soak 1s")
	y.await(y.b, hasVersion("site", 4))
	y.sh(y.a, awaitUpdate+"; "+leads("a"))

	y.sh(y.a, "locksmithctl policy --group web --soak 0s")
	y.expect(y.sh(y.a, startUpdate+" --wait 2>&1"), "no canary tries the elected service scheduler")
}
