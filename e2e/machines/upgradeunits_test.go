//go:build long

package machines_test

import (
	"cmp"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

const (
	aptUpgrade = "locksmith-apt-upgrade.service"
	dnfUpgrade = "locksmith-dnf-upgrade.service"
	repository = "/srv/repository"
)

// withUpgradeUnits installs the units that update a machine.
func withUpgradeUnits(t *testing.T) func(*machines.Spec) {
	t.Helper()
	return func(s *machines.Spec) {
		s.Programs = map[string]string{"/opt/locksmithd": testenv.Program(t, "locksmithd")}
		s.Files["/usr/lib/locksmith/upgrade"] = deployed(t, "locksmith-upgrade")
		for _, unit := range []string{aptUpgrade, dnfUpgrade, "locksmith-prepare@.service"} {
			s.Files["/usr/lib/systemd/system/"+unit] = deployed(t, unit)
		}
	}
}

// createAptRepository gives a running machine an empty database of dpkg, and an empty repository as its only source.
func createAptRepository(t *testing.T, m *machines.Machine) {
	t.Helper()
	m.WriteFile("/etc/apt/sources.list", "deb [trusted=yes] file:"+repository+" ./\n")
	m.WriteFile("/var/lib/dpkg/status", "")
	m.WriteFile(repository+"/Packages", "")
	execute(t, m, "mkdir", "-p", "/var/lib/dpkg/updates", "/var/lib/dpkg/info", "/var/lib/apt/lists/partial",
		"/var/cache/apt/archives/partial", "/var/log/apt", "/etc/apt/apt.conf.d", "/etc/apt/preferences.d")
}

// deb describes a Debian package.
type deb struct {
	name, version string
	control       string            // more lines of its control file, such as "Depends: other\n"
	files         map[string]string // by path, such as "etc/app.conf" or "DEBIAN/postinst"; all are executable
}

func (d deb) controlFile() string {
	return "Package: " + d.name + "\nVersion: " + d.version + "\nArchitecture: all\nMaintainer: m\nDescription: d\n" + d.control
}

// publishDeb builds a package on a machine, and adds it to the repository of [createAptRepository]. It returns its file.
func publishDeb(t *testing.T, m *machines.Machine, d deb) string {
	t.Helper()
	base := d.name + "_" + d.version
	files := map[string]string{"DEBIAN/control": d.controlFile()}
	maps.Copy(files, d.files)
	for path, text := range files {
		m.WriteFile("/srv/build/"+base+"/"+path, text)
	}
	const publish = `cd "$0"; chmod -R 755 /srv/build/$1; dpkg-deb -Znone --build /srv/build/$1 $1.deb
		printf '%s\nFilename: ./%s\nSize: %s\nSHA256: %.64s\n\n' "$(dpkg-deb --field $1.deb)" $1.deb $(stat -c %s $1.deb) "$(sha256sum $1.deb)" >>Packages`
	execute(t, m, "sh", "-ec", publish, repository, base)
	return repository + "/" + base + ".deb"
}

// upgradeUnit is an update unit on its own machine.
type upgradeUnit struct {
	*testing.T
	m    *machines.Machine
	name string
}

func newUpgradeUnit(t *testing.T, name string) upgradeUnit {
	t.Helper()
	spec := machines.Spec{Name: "m1", Files: map[string]string{}}
	withUpgradeUnits(t)(&spec)
	f := newFleet(t)
	m := f.Add(spec)
	f.Start()
	m.WaitBoots(harness.WithTimeout(t, time.Minute), 1)
	execute(t, m, "cp", "/opt/locksmithd", "/usr/bin/") // a package cannot replace a mount
	return upgradeUnit{t, m, name}
}

// startUntil starts the unit and waits for a line of its log.
func (u upgradeUnit) startUntil(text string) {
	u.Helper()
	execute(u.T, u.m, "systemctl", "start", "--no-block", u.name)
	u.await(text)
}

func (u upgradeUnit) await(text string) {
	u.Helper()
	u.m.WaitJournal(harness.WithTimeout(u.T, rolloutTime), u.name, text)
}

// wantFailure runs the unit, which must fail and log the text.
func (u upgradeUnit) wantFailure(text string) {
	u.Helper()
	if _, err := u.m.Exec(harness.WithTimeout(u.T, rolloutTime), "systemctl", "start", u.name); err == nil {
		u.Fatalf("%s succeeds, want %q", u.name, text)
	}
	u.await(text)
}

func (u upgradeUnit) wantOutput(want string, argv ...string) {
	u.Helper()
	if got := execute(u.T, u.m, argv...); got != want {
		u.Errorf("%s prints %q, want %q", argv, got, want)
	}
}

func (u upgradeUnit) cutPower() {
	u.Helper()
	boots := len(u.m.Boots())
	u.m.PowerCut()
	u.m.Start()
	u.m.WaitBoots(harness.WithTimeout(u.T, time.Minute), boots+1)
}

// holdLock takes a lock as apt and rpm do, until the unit "holder" stops.
func (u upgradeUnit) holdLock(path string) {
	u.Helper()
	const hold = `import fcntl, os, signal, sys
file = open(sys.argv[1], "a"); fcntl.lockf(file, fcntl.LOCK_EX); os.system("systemd-notify --ready"); signal.pause()`
	execute(u.T, u.m, "systemd-run", "--unit=holder", "--service-type=notify", "--property=NotifyAccess=all", "python3", "-c", hold, path)
}

// pause returns a line of shell that waits while the file /run/NAME exists.
func pause(name string) string {
	return "while [ -e /run/" + name + " ]; do touch /run/" + name + ".reached; sleep 0.1; done\n"
}

func (u upgradeUnit) awaitPause(name string) {
	u.Helper()
	execute(u.T, u.m, "sh", "-c", "until [ -e /run/"+name+".reached ]; do sleep 0.1; done")
}

func TestAptUpgradeUnit(t *testing.T) {
	testenv.NeedProgram(t, "apt-get")
	testenv.NeedProgram(t, "python3")
	u := newUpgradeUnit(t, aptUpgrade)
	m := u.m
	createAptRepository(t, m)
	app := func(version, control string) deb {
		return deb{"app", version, control, map[string]string{
			"etc/app.conf": version, "DEBIAN/conffiles": "/etc/app.conf\n",
			"DEBIAN/preinst": "#!/bin/sh\n" + pause("preinst"), "DEBIAN/postinst": "#!/bin/sh\n" + pause("postinst"),
		}}
	}
	wantInstalled := func(want string) {
		t.Helper()
		u.wantOutput(want, "dpkg-query", "--show", "--showformat=${Package} ${Version} ${db:Status-Status}, ")
	}
	execute(t, m, "dpkg", "--install", publishDeb(t, m, app("1", "")))
	m.WriteFile("/etc/app.conf", "local")

	// The update waits for a lock, and loses the power while a package is half installed.
	publishDeb(t, m, deb{name: "kernel", version: "2"})
	publishDeb(t, m, app("2", "Depends: kernel\n"))
	m.WriteFile("/run/preinst", "")
	u.holdLock("/var/lib/apt/lists/lock")
	u.startUntil("which holds /var/lib/apt/lists/lock")
	execute(t, m, "systemctl", "stop", "holder")
	u.awaitPause("preinst")
	u.cutPower()
	execute(t, m, "systemctl", "start", aptUpgrade)
	wantInstalled("app 2 installed, kernel 2 installed,")
	u.wantOutput("local", "cat", "/etc/app.conf")

	// A package that fails does not block its correction.
	publishDeb(t, m, deb{name: "kernel", version: "3", files: map[string]string{"DEBIAN/postinst": "#!/bin/sh\nexit 1\n"}})
	u.wantFailure("error processing package kernel")
	publishDeb(t, m, deb{name: "kernel", version: "4"})

	// Nothing interrupts dpkg, not even a package that replaces the program of the unit.
	replacing := app("3", "")
	replacing.files["usr/bin/locksmithd"] = "#!/bin/sh\nexec /opt/locksmithd \"$@\"\n"
	publishDeb(t, m, replacing)
	m.WriteFile("/run/postinst", "")
	execute(t, m, "systemctl", "start", "--no-block", aptUpgrade)
	u.awaitPause("postinst")
	for _, verb := range []string{"stop", "restart"} {
		if _, err := m.Exec(t.Context(), "systemctl", verb, "--no-block", aptUpgrade); err == nil {
			t.Errorf("systemctl %s is not refused", verb)
		}
	}
	execute(t, m, "systemctl", "daemon-reexec")
	execute(t, m, "sh", "-ec", `systemctl start --no-block --job-mode=replace-irreversibly reboot.target
		until [ "$(systemctl is-active $0)" = deactivating ]; do sleep 0.1; done
		sleep 0.5; rm /run/postinst`, aptUpgrade)
	m.WaitBoots(harness.WithTimeout(t, time.Minute), 3)
	wantInstalled("app 3 installed, kernel 4 installed,")

	// An update that cannot be installed keeps no other from it, not even one that brings a new package.
	publishDeb(t, m, app("4", "Depends: missing\n"))
	publishDeb(t, m, deb{name: "kernel", version: "5"})
	execute(t, m, "systemctl", "start", aptUpgrade)
	u.await("a missing package or a removal: app 4")
	execute(t, m, "sh", "/usr/lib/locksmith/upgrade", "apt", "-o", "Acquire::Retries=0") // as in a copy of an earlier unit
	publishDeb(t, m, app("5", "Conflicts: kernel\n"))
	publishDeb(t, m, deb{name: "firmware", version: "1"})
	publishDeb(t, m, deb{name: "kernel", version: "6", control: "Depends: firmware\n"})
	execute(t, m, "systemctl", "start", aptUpgrade)
	u.await("a missing package or a removal: app 5")

	// With each solver, a hold explains the update that needs the held package, but not the one that needs a removal.
	execute(t, m, "dpkg", "--install", publishDeb(t, m, deb{name: "held", version: "1"}), publishDeb(t, m, deb{name: "meta", version: "1"}))
	publishDeb(t, m, deb{name: "held", version: "2"})
	publishDeb(t, m, deb{name: "meta", version: "2", control: "Depends: held (>= 2)\n"})
	u.sh("apt-mark hold held")
	for _, solver := range u.aptSolvers() {
		m.WriteFile("/etc/apt/apt.conf.d/solver", `APT::Solver "`+solver+`";`+"\n")
		report := u.step("install", "", "succeeded")
		u.wantList(report.KeptBack, "held 2", "meta 2")
		u.wantList(report.Uninstallable, "app 5")
	}

	m.WriteFile("/etc/apt/sources.list.d/down.list", "deb [trusted=yes] http://127.0.0.1:9/ ./\n")
	m.WriteFile("/etc/systemd/system/"+aptUpgrade+".d/options.conf", "[Service]\nEnvironment=\"UPGRADE_OPTIONS=-o Acquire::Retries=0\"\n")
	execute(t, m, "systemctl", "daemon-reload")
	u.wantFailure("E: Failed to fetch http://127.0.0.1:9/")
	wantInstalled("app 3 installed, firmware 1 installed, held 1 installed, kernel 6 installed, meta 1 installed,")
}

// aptSolvers returns the solvers that the machine's apt has.
func (u upgradeUnit) aptSolvers() []string {
	if _, err := u.m.Exec(u.Context(), "apt-get", "--simulate", "-o", "APT::Solver=3.0", "install"); err != nil {
		return []string{"internal"}
	}
	return []string{"internal", "3.0"}
}

// publishRPM builds an empty package on a machine, and adds it to a repository. It returns its file.
func publishRPM(t *testing.T, m *machines.Machine, name, version, requires, scripts string) string {
	t.Helper()
	requires = cmp.Or(requires, name)
	m.WriteFile(repository+"/spec", "Name: "+name+"\nVersion: "+version+"\nRelease: 1\nSummary: s\nLicense: l\nBuildArch: noarch\nRequires: "+
		requires+"\n%description\n%files\n"+scripts)
	file := "noarch/" + name + "-" + version + "-1.noarch.rpm"
	const publish = `cd "$0"; mkdir -p repodata; rpmbuild -bb --quiet --define "_rpmdir $PWD" --define '_topdir /srv/build' spec
		sum() { sha256sum $1 | cut -c-64; }
		echo "<package type='rpm'><name>$2</name><arch>noarch</arch><version epoch='0' ver='$3' rel='1'/>
			<checksum type='sha256'>$(sum $1)</checksum><size package='$(stat -c %s $1)'/><location href='$1'/>
			<format><rpm:requires><rpm:entry name='$4'/></rpm:requires></format></package>" >>packages
		echo "<metadata xmlns:rpm='rpm'>$(cat packages)</metadata>" >repodata/primary.xml
		` + indexRepodata
	execute(t, m, "sh", "-ec", publish, repository, file, name, version, requires)
	return repository + "/" + file
}

// indexRepodata writes repomd.xml for the files in the folder repodata.
const indexRepodata = `for type in primary updateinfo; do
		file=repodata/$type.xml
		[ ! -e $file ] || echo "<data type='$type'><checksum type='sha256'>$(sha256sum $file | cut -c-64)</checksum><location href='$file'/></data>"
	done | { echo '<repomd>'; cat; echo '</repomd>'; } >repodata/repomd.xml`

// newDNFUnit returns a machine after [configureDNF].
func newDNFUnit(t *testing.T) upgradeUnit {
	t.Helper()
	testenv.NeedProgram(t, "dnf")
	testenv.NeedProgram(t, "rpmbuild")
	u := newUpgradeUnit(t, dnfUpgrade)
	configureDNF(u.m)
	return u
}

// configureDNF makes the repository of [publishRPM] the only one of a machine.
func configureDNF(m *machines.Machine) {
	m.WriteFile("/etc/dnf/dnf.conf", "[main]\nplugins=0\n")
	m.WriteFile("/etc/dnf/vars/releasever", "1\n")
	m.WriteFile("/etc/yum.repos.d/local.repo", "[local]\nbaseurl=file://"+repository+"\nskip_if_unavailable=1\n")
}

func TestDNFUpgradeUnit(t *testing.T) {
	u := newDNFUnit(t)
	m := u.m
	// /bin/sh is not a package here, so the scripts are in Lua.
	lua := func(section, shell string) string {
		return section + " -p <lua>\nos.execute('" + strings.TrimSpace(shell) + "')\n"
	}
	execute(t, m, "rpm", "--install", publishRPM(t, m, "app", "1", "", lua("%preun", pause("preun"))), publishRPM(t, m, "kernel", "1", "", ""))

	// The update waits for a lock, and loses the power while both versions are installed.
	publishRPM(t, m, "kernel", "2", "", "")
	publishRPM(t, m, "library", "2", "", "")
	publishRPM(t, m, "app", "2", "library", lua("%posttrans", "echo done >/srv/posttrans"))
	m.WriteFile("/run/preun", "")
	u.holdLock(execute(t, m, "rpm", "--eval", "%{_rpmlock_path}"))
	u.startUntil(".rpm.lock")
	execute(t, m, "systemctl", "stop", "holder")
	u.awaitPause("preun")
	u.cutPower()
	execute(t, m, "systemctl", "start", dnfUpgrade)
	u.wantOutput("app-2-1.noarch\nkernel-1-1.noarch\nkernel-2-1.noarch\nlibrary-2-1.noarch", "sh", "-c", "rpm --query --all | sort")
	u.wantOutput("done", "cat", "/srv/posttrans")

	publishRPM(t, m, "library", "3", "", "%post -p <lua>\nerror('broken')\n")
	u.wantFailure("the script of a package has failed")

	publishRPM(t, m, "app", "3", "missing", "")
	publishRPM(t, m, "library", "4", "", "")
	execute(t, m, "systemctl", "start", dnfUpgrade)
	u.await("a missing package or a removal: app 3-1")
	u.wantOutput("4", "rpm", "--query", "--queryformat=%{VERSION}", "library")

	execute(t, m, "rm", "-r", repository)
	u.wantFailure("Failed to download metadata")
}
