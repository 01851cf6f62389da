//go:build long

package machines_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

const upgradeRunDir = "/run/locksmith-upgrade/"

// stepReport is what a unit tells the agent, which can be of another release.
type stepReport struct {
	Outcome, Error     string
	Interrupted        bool
	Packages, Warnings []string
	Uninstallable      []string
	KeptBack           []string `json:"kept_back"`
	KeptConfigs        []string `json:"kept_configs"`
	OldCode            []string `json:"old_code"`
	NewKernel          string   `json:"new_kernel"`
}

// step requests a step as the agent does, and checks its outcome and the parts of its error.
func (u upgradeUnit) step(step, id, outcome string, parts ...string) stepReport {
	u.Helper()
	mailbox := upgradeRunDir + "install"
	unit := u.name
	if step != "install" {
		mailbox = upgradeRunDir + "prepare"
		unit = "locksmith-prepare@" + strings.Split(u.name, "-")[1]
	}
	u.m.WriteFile(mailbox+"-request.json", fmt.Sprintf(`{"id": %q, "step": %q}`, id, step))
	_, err := u.m.Exec(harness.WithTimeout(u.T, rolloutTime), "systemctl", "start", unit)
	var report stepReport
	testenv.Must(u.T, json.Unmarshal([]byte(execute(u.T, u.m, "cat", mailbox+"-report.json")), &report))
	if report.Outcome != outcome || (err == nil) != (outcome == "succeeded") || !harness.ContainsAll(report.Error, parts) {
		u.Fatalf("%s of %q reports %+v, and its unit %v; want %s %q", step, id, report, err, outcome, parts)
	}
	return report
}

func (u upgradeUnit) sh(script string) string {
	u.Helper()
	return execute(u.T, u.m, "sh", "-ec", script)
}

func (u upgradeUnit) wantList(got []string, want ...string) {
	u.Helper()
	if !slices.Equal(got, want) {
		u.Errorf("the report lists %q, want %q", got, want)
	}
}

// setOptions gives UPGRADE_OPTIONS to all steps, and a language that must not confuse them.
func (u upgradeUnit) setOptions(options string) {
	u.Helper()
	u.m.WriteFile(upgradeRunDir+"prepare.env", "LANGUAGE=de\nUPGRADE_OPTIONS="+options+"\n")
	u.m.WriteFile("/etc/systemd/system/"+u.name+".d/options.conf", "[Service]\nEnvironmentFile="+upgradeRunDir+"prepare.env\n")
	u.sh("systemctl daemon-reload")
}

const (
	mirrorURL    = "http://127.0.0.1:8080/"
	mirrorIsDown = "/run/mirror-is-down"
	mirrorConfig = `pid /run/mirror.pid;
events {}
http {
	access_log off;
	if_modified_since off;
	server { listen 127.0.0.1:8080; root ` + repository + `; if (-e ` + mirrorIsDown + `) { return 503; } }
}
`
	mirrorUnit = `[Service]
Type=forking
StateDirectory=nginx
LogsDirectory=nginx
ExecStart=/usr/sbin/nginx -c /etc/mirror.conf
[Install]
WantedBy=multi-user.target
`
)

// startMirror serves a machine's repository to its apt and dnf over HTTP, unless the file mirrorIsDown exists.
func startMirror(t *testing.T, m *machines.Machine) {
	t.Helper()
	testenv.NeedProgram(t, "nginx")
	m.WriteFile("/etc/mirror.conf", mirrorConfig)
	m.WriteFile("/etc/systemd/system/mirror.service", mirrorUnit)
	m.WriteFile("/etc/apt/sources.list", "deb [trusted=yes] "+mirrorURL+" ./\n")
	m.WriteFile("/etc/apt/apt.conf.d/retries", `Acquire::Retries "0";`+"\n")
	m.WriteFile("/etc/yum.repos.d/local.repo", "[local]\nbaseurl="+mirrorURL+"\n")
	execute(t, m, "systemctl", "enable", "--now", "mirror")
}

func newAptUnit(t *testing.T) upgradeUnit {
	t.Helper()
	testenv.NeedProgram(t, "apt-get")
	u := newUpgradeUnit(t, aptUpgrade)
	createAptRepository(t, u.m)
	return u
}

// checkRecords tests what apt and dnf have in common. The machine has version 1 of the package app. offer makes a
// version the only one in the repository, and returns its file.
func (u upgradeUnit) checkRecords(offer func(version string) string, showVersion ...string) {
	startMirror(u.T, u.m)
	file := offer("2")
	u.sh("touch " + mirrorIsDown)
	u.step("record", "first", "failed", "503")
	u.sh("! systemctl --failed | grep locksmith-prepare")
	u.sh("rm " + mirrorIsDown)
	u.wantList(u.step("record", "first", "succeeded").Packages, "app "+u.fullVersion("2"))

	// A mirror in the middle of its sync lacks a file.
	u.sh("mv " + file + " /srv/absent")
	u.step("download", "first", "failed", "app")
	u.sh("mv /srv/absent " + file)
	u.step("download", "first", "succeeded")
	u.wantOutput("1", showVersion...)

	// A download outlasts a newer version and an outage, but not a withdrawal.
	offer("1")
	u.step("download", "first", "gone", "no longer has app 2")
	offer("3")
	u.wantList(u.step("record", "first", "succeeded").Packages, "app "+u.fullVersion("2"))
	u.step("download", "first", "succeeded")
	u.sh("touch " + mirrorIsDown)
	u.step("download", "first", "succeeded")
	u.step("install", "another", "gone")
	u.step("install", "first", "succeeded")
	u.wantOutput("2", showVersion...)
	u.wantOutput("lock", "ls", "/var/cache/locksmith")
	u.sh("rm " + mirrorIsDown)

	// A version is replaced before its download. A run by hand ignores the record, and the record does not undo that run.
	u.step("record", "second", "succeeded")
	offer("4")
	u.step("download", "second", "gone", "no longer has app 3")
	u.sh("systemctl start " + u.name)
	u.wantList(u.step("install", "second", "succeeded").Packages)
	u.wantOutput("4", showVersion...)
}

// fullVersion adds the release of [publishRPM].
func (u upgradeUnit) fullVersion(version string) string {
	if u.name == dnfUpgrade {
		return version + "-1"
	}
	return version
}

func TestAptUpgradeUnitInstallsItsRecord(t *testing.T) {
	u := newAptUnit(t)
	offer := func(version string) string {
		u.sh("rm " + repository + "/*")
		return publishDeb(t, u.m, deb{name: "app", version: version})
	}
	u.sh("dpkg --install " + offer("1"))
	u.setOptions("--autoremove --allow-releaseinfo-change --no-install-recommends -o Acquire::Languages=none")
	u.checkRecords(offer, "dpkg-query", "--show", "--showformat=${Version}", "app")

	offer("5")
	u.step("record", "moved", "succeeded")
	u.sh("sed -i s/127.0.0.1/localhost/ /etc/apt/sources.list")
	u.step("download", "moved", "gone", "no longer uses the repository of app 5")
}

func TestSecondDayOfDNFUpgradeUnit(t *testing.T) {
	u := newDNFUnit(t)
	offer := func(version string) string {
		u.sh("rm -rf " + repository)
		return publishRPM(t, u.m, "app", version, "", "")
	}
	u.sh("rpm --install " + offer("1"))
	u.setOptions("--refresh --quiet")
	u.checkRecords(offer, "rpm", "--query", "--queryformat=%{VERSION}", "app")

	// An exclude keeps back what depends on it. dnf removes the oldest kernel.
	for _, version := range []string{"1", "2", "3"} {
		u.sh("rpm --install " + publishRPM(t, u.m, "kernel", version, "", ""))
	}
	publishRPM(t, u.m, "kernel", "4", "", "")
	publishRPM(t, u.m, "library", "1", "", "")
	publishRPM(t, u.m, "app", "5", "library", "")
	u.setOptions("--exclude library")
	u.wantList(u.step("record", "third", "succeeded").Packages, "kernel 4-1")
	u.wantList(u.step("install", "third", "succeeded").KeptBack, "app 5-1", "library 1-1")
	u.wantOutput("234", "rpm", "--query", "--queryformat=%{VERSION}", "kernel")
}

func TestAptUpgradeUnitReportsWhatItKeeps(t *testing.T) {
	u := newAptUnit(t)
	publish := func(version string) {
		for _, name := range []string{"held", "pinned", "late"} {
			publishDeb(t, u.m, deb{name: name, version: version})
		}
		publishDeb(t, u.m, deb{name: "dependent", version: version, control: "Depends: held (>= " + version + ")\n"})
		publishDeb(t, u.m, deb{"edited", version, "", map[string]string{"etc/app.conf": version, "DEBIAN/conffiles": "/etc/app.conf\n"}})
	}
	publish("1")
	u.sh("dpkg --install " + repository + "/*.deb; apt-mark hold held; echo local >/etc/app.conf")
	u.m.WriteFile("/etc/apt/preferences.d/pin", "Package: pinned\nPin: version 1\nPin-Priority: 900\n")
	publish("2")
	u.wantList(u.step("record", "night", "succeeded").Packages, "edited 2", "late 2")
	u.sh("apt-mark unhold held")
	u.step("download", "night", "gone", "not recorded: dependent 2, held 2")
	u.sh("apt-mark hold held late")
	report := u.step("install", "night", "succeeded")
	u.wantList(report.KeptBack, "dependent 2", "held 2", "late 2", "pinned 2")
	u.wantList(report.KeptConfigs, "/etc/app.conf")
	u.wantOutput("12111", "dpkg-query", "--show", "--showformat=${Version}")
	u.wantList(u.step("install", "", "succeeded").KeptConfigs)

	u.sh("! systemd-run --wait --unit=dead false")
	u.step("record", "empty", "succeeded")
	for _, step := range []string{"download", "install"} {
		u.wantList(u.step(step, "empty", "succeeded").Warnings, "failed services have not tried the update: dead.service")
	}
}

// createSmallBoot gives a machine apt's rule for kernels, and a /boot with room for four kernels of [publishKernel].
func createSmallBoot(t *testing.T, m *machines.Machine) {
	t.Helper()
	m.WriteFile("/etc/apt/apt.conf.d/kernels", `APT::VersionedKernelPackages { "linux-.*"; };`+"\n")
	execute(t, m, "sh", "-ec", "mkdir -p /boot; mount -t tmpfs -o size=4500k boot /boot")
}

// publishKernel adds a kernel that builds an initrd of 1 MiB, and a version of the metapackage linux-image that needs it.
func publishKernel(t *testing.T, m *machines.Machine, release string) {
	t.Helper()
	version, _, _ := strings.Cut(release, "-")
	initrd := "/boot/initrd.img-" + release
	publishDeb(t, m, deb{"linux-image-" + release, version, "", map[string]string{
		"boot/vmlinuz-" + release: "",
		"DEBIAN/postinst":         "#!/bin/sh\nhead -c 1M /dev/zero >" + initrd + "\n",
		"DEBIAN/prerm":            "#!/bin/sh -e\ntest ! -e /run/refuse-removal\nrm " + initrd + "\n",
	}})
	publishDeb(t, m, deb{name: "linux-image", version: version, control: "Depends: linux-image-" + release + "\n"})
}

func TestSecondDayOfAptUpgradeUnitRemovesKernels(t *testing.T) {
	u := newAptUnit(t)
	createSmallBoot(t, u.m)
	running := u.sh("uname -r")
	publishKernel(t, u.m, running)
	publishDeb(t, u.m, deb{name: "unused", version: "1"})
	u.sh("apt-get update; apt-get --yes install linux-image unused; apt-mark auto unused")
	u.m.WriteFile("/etc/apt/apt.conf.d/autoremove", `APT::Get::AutomaticRemove "true";`+"\n")

	// A removal that fails only warns, until /boot is full.
	u.sh("touch /run/refuse-removal")
	var report stepReport
	for _, release := range []string{"90.1.0-1-test", "90.2.0-1-test", "90.3.0-1-test"} {
		publishKernel(t, u.m, release)
		report = u.step("install", "", "succeeded")
	}
	if report.NewKernel != "90.3.0-1-test" {
		t.Errorf("the new kernel is %q", report.NewKernel)
	}
	if report = u.step("install", "", "succeeded"); len(report.Warnings) != 1 {
		t.Errorf("a failed removal gives the warnings %q", report.Warnings)
	}
	publishKernel(t, u.m, "90.10.0-1-test")
	u.step("install", "", "failed")

	// The repair makes room first.
	u.sh("rm /run/refuse-removal")
	if !u.step("record", "retry", "succeeded").Interrupted {
		t.Error("a kernel without its initrd needs no repair")
	}
	u.wantList(u.step("install", "retry", "succeeded").Warnings)
	u.wantOutput("1048576\n1048576", "stat", "--format=%s", "/boot/initrd.img-"+running, "/boot/initrd.img-90.10.0-1-test")
	u.sh("test ! -e /boot/vmlinuz-90.1.0-1-test; dpkg --status unused")

	u.setOptions("--autoremove")
	u.step("install", "", "succeeded")
	u.sh("! dpkg --status unused")
}

// publishLibrary adds a version of the package libsite. No program can start with a broken one.
func publishLibrary(t *testing.T, m *machines.Machine, version string, isBroken bool) string {
	t.Helper()
	dir := "/srv/build/libsite_" + version + "/opt/site"
	script := `mkdir -p $0; cp /usr/lib/*-linux-gnu*/libc.so.6 $0`
	if isBroken {
		script += "; truncate --size=8 $0/libc.so.6"
	}
	execute(t, m, "sh", "-ec", script, dir)
	return publishDeb(t, m, deb{name: "libsite", version: version})
}

// usesLibrary makes a service load the file of [publishLibrary].
const usesLibrary = "[Service]\nEnvironment=LD_LIBRARY_PATH=/opt/site\n"

func TestAptUpgradeUnitRestartsServices(t *testing.T) {
	testenv.NeedProgram(t, "needrestart")
	u := newAptUnit(t)
	u.sh("dpkg --install " + publishLibrary(t, u.m, "1", false) + "; cp /bin/sleep /opt/coordctl")
	const sleeps = "ExecStart=/bin/sleep infinity\n"
	u.m.WriteFile("/etc/systemd/system/db.service", usesLibrary+sleeps)
	for name, settings := range map[string]string{
		"site":            "ExecStartPre=/bin/true\n" + sleeps,
		"backup":          "Type=oneshot\n" + sleeps + "[Unit]\nRequires=db.service\n",
		"coordd":          sleeps,
		"lock-guard@site": sleeps,
		"locksmithd":      sleeps,
		"scheduled":       "ExecStart=/opt/coordctl infinity\n",
	} {
		u.m.WriteFile("/etc/systemd/system/"+name+".service", usesLibrary+settings)
		u.sh("systemctl start --no-block " + name)
		await(t, u.m, "grep /opt/site /proc/$(systemctl show --value -p MainPID "+name+")/maps")
	}
	u.sh("systemctl add-wants multi-user.target site.service") // or nothing would start it after its repair
	spared := []string{"backup.service", "coordd.service", "db.service", "lock-guard@site.service", "locksmithd.service", "scheduled.service"}
	all := slices.Concat(spared, []string{"site.service"})

	// Nothing restarts in a run by hand, for which the machine is not drained, or against the operator's mode.
	publishLibrary(t, u.m, "2", false)
	u.sh("systemctl start " + aptUpgrade)
	u.step("record", "empty", "succeeded")
	u.wantList(u.step("download", "empty", "succeeded").OldCode, all...)
	u.m.WriteFile("/etc/needrestart/conf.d/mode.conf", "$nrconf{restart} = 'l';\n")
	u.wantList(u.step("install", "", "succeeded").OldCode, all...)
	u.sh("rm /etc/needrestart/conf.d/mode.conf")
	u.wantList(u.step("install", "", "succeeded").OldCode, spared...)

	publishLibrary(t, u.m, "3", true)
	for range 2 {
		u.step("install", "", "failed", "do not start after the update: site.service")
	}
	publishLibrary(t, u.m, "4", false)
	u.wantList(u.step("install", "", "succeeded").OldCode, spared...)
	u.sh("systemctl is-active site")
}

// The script of a package restarts its service and ignores the result, as Debian's do. The service ends a moment later.
func TestSecondDayOfAptUpgradeUnitRemembersABrokenService(t *testing.T) {
	u := newAptUnit(t)
	publish := func(version, script string) string {
		return publishDeb(t, u.m, deb{"app", version, "", map[string]string{
			"opt/app":         "#!/bin/sh\n" + script + "\n",
			"DEBIAN/postinst": "#!/bin/sh\nsystemctl try-restart app || true\n",
		}})
	}
	u.m.WriteFile("/etc/systemd/system/app.service", "[Service]\nExecStart=/opt/app\n[Install]\nWantedBy=multi-user.target\n")
	u.sh("dpkg --install " + publish("1", "exec sleep infinity") + "; systemctl enable --now app")
	publish("2", "sleep 1; exit 1")
	u.step("install", "", "failed", "app.service")
	u.cutPower()
	await(t, u.m, "systemctl is-failed app")
	u.step("install", "", "failed", "app.service")
	publish("3", "sleep 1") // systemd sees no failure
	u.step("install", "", "failed", "app.service")
	publish("4", "exec sleep infinity")
	u.step("install", "", "succeeded")
	u.sh("systemctl is-active app")
}

func TestSecondDayOfAptUpgradeUnitAcceptsAPollingWorker(t *testing.T) {
	u := newAptUnit(t)
	u.m.WriteFile("/etc/systemd/system/worker.service", "[Service]\nExecStart=/bin/sleep 3\nRestart=always\nRestartSec=500ms\n")
	u.sh("dpkg --install " + publishDeb(t, u.m, deb{name: "app", version: "1"}) + "; systemctl start worker")
	publishDeb(t, u.m, deb{"app", "2", "", map[string]string{"DEBIAN/postinst": "#!/bin/sh\nsystemctl restart worker\n"}})
	await(t, u.m, "test $(systemctl show --value -p NRestarts worker) -gt 0")
	u.step("install", "", "succeeded")
}

// app stays active without its daemon, as an init script does. java fails when it is stopped, and loop has always crashed.
func TestSecondDayOfAptUpgradeUnitWithUntidyServices(t *testing.T) {
	u := newAptUnit(t)
	publish := func(version, script string) string {
		return publishDeb(t, u.m, deb{"app", version, "", map[string]string{
			"opt/app":         "#!/bin/sh\n" + script + " &\n",
			"DEBIAN/postinst": "#!/bin/sh\nsystemctl try-restart app java || true\n",
		}})
	}
	for name, service := range map[string]string{
		"app":  "Type=forking\nGuessMainPID=no\nRemainAfterExit=yes\nExecStart=/opt/app",
		"java": `ExecStart=/bin/sh -c 'trap "exit 143" TERM; sleep infinity & wait'`,
		"loop": "ExecStart=/bin/sh -c 'sleep 3; exit 1'\nRestart=always",
	} {
		u.m.WriteFile("/etc/systemd/system/"+name+".service", "[Service]\n"+service+"\n[Install]\nWantedBy=multi-user.target\n")
	}
	u.sh("dpkg --install " + publish("1", "sleep infinity") + "; systemctl enable --now app java loop")
	await(t, u.m, "test $(systemctl show --value -p NRestarts loop) -gt 0")
	publish("2", "sleep 1")
	u.step("install", "", "failed", "do not start after the update: app.service")

	u.sh("systemctl disable --now java; systemctl is-failed java")
	publish("3", "sleep infinity")
	u.step("install", "", "succeeded")
	u.sh("systemctl is-failed java")
}
