//go:build long

package machines_test

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

const (
	retryUpdate = "locksmithctl rollout retry --group web"
	daemonList  = "/var/lib/locksmith/daemons"

	serverSettings = `store: {endpoints: ["https://%s:2379"]}
machine: {group: web, stage: %d, store_member: none}
rollouts: {update: locksmith-apt-upgrade.service, reboot: true}
health: {stable_for: 1s, deadline: %s}
poll: 500ms
`
	// offerUpgrades lowers the installed versions of the packages in the repository, so that apt upgrades to Debian's own files.
	offerUpgrades = `cd ` + repository + `
for file in $(ls *.deb | grep -v ^site_); do
	name=${file%%_*}; mv $file $name.deb
	sed -i "/^Package: $name\$/,/^Version:/ s/^Version:.*/&~/" /var/lib/dpkg/status
	printf '%s\nFilename: ./%s\nSize: %s\nSHA256: %.64s\n\n' "$(dpkg-deb --field $name.deb)" $name.deb \
		$(stat -c %s $name.deb) "$(sha256sum $name.deb)" >>Packages
done`

	// useDaemons does a day's work. mount.nfs runs start-statd for each mount of NFSv3, which a container cannot make.
	useDaemons = `start-statd
rpcinfo -p | grep status
uuidd --time
busctl call org.freedesktop.PolicyKit1 / org.freedesktop.DBus.Peer Ping
busctl call org.freedesktop.Avahi / org.freedesktop.Avahi.Server GetHostName
busctl call org.freedesktop.hostname1 / org.freedesktop.DBus.Peer Ping
runuser -u postgres -- psql -c 'select 1'
redis-cli ping
chronyc -n tracking
logger a line for rsyslog
echo true | at now + 1 week
printf 'Subject: report\n\n' | sendmail root; postqueue -p
ssh-keyscan 127.0.0.1 | grep ssh-
curl -fsS http://127.0.0.1/ >/dev/null
curl -sS http://127.0.0.1:8080/ >/dev/null
bash -c 'exec 3<>/dev/tcp/127.0.0.1/11211; echo version >&3; head -1 <&3'
systemctl is-active atd cron rsyslog`

	// openCockpit keeps a connection open, as a browser does, until the unit browser or Cockpit stops.
	openCockpit = `systemctl stop browser || true
systemd-run --collect --unit=browser bash -c 'cat </dev/tcp/127.0.0.1/9090; sleep infinity'
curl -fsS http://127.0.0.1:9090/ping; curl -fsSk https://127.0.0.1:9090/ping`
)

// servers are two machines with Debian's own daemons, and a third with the store.
type servers struct {
	*night
	canary, other, store *machines.Machine
	tomcat               string // the name of its unit
	version              int    // of the package site
}

// TestSecondDayOfOrdinaryServers runs good nights, which need no operator, and then breaks each daemon that the rules are lenient with.
// It does so for updates and for plain reboots, each on servers of their own. E2E_SERVER=trixie chooses Debian 13.
func TestSecondDayOfOrdinaryServers(t *testing.T) {
	t.Run("updates", func(t *testing.T) {
		s := newServers(t)
		s.timed("upgrade of all daemons", s.upgradeAll)
		s.timed("reboot", s.rebootAll)
		s.timed("stopped daemons", s.leaveStopped)
		s.timed("broken daemons", s.breakDaemons)
		s.timed("crashes", s.crashDaemons)
		s.timed("disabled daemons", s.disableDaemons)
	})
	t.Run("reboots", func(t *testing.T) {
		s := newServers(t)
		s.timed("busy daemons", s.rebootBusy)
		s.timed("by hand and by a power cut", s.rebootUnplanned)
		s.timed("old faults", s.rebootWithOldFaults)
		s.timed("bad settings", s.rebootWithBadSettings)
	})
}

func (s *servers) timed(name string, night func()) {
	began := time.Now()
	night()
	s.Logf("%s: %v", name, time.Since(began).Round(time.Second))
}

func newServers(t *testing.T) *servers {
	testenv.Need(t, lacking)
	target := "bin/_debian/server-" + cmp.Or(os.Getenv("E2E_SERVER"), "bookworm")
	tree := filepath.Join(testenv.Root(t), target)
	tomcats, _ := filepath.Glob(tree + "/etc/tomcat*") // the pattern is valid
	if len(tomcats) == 0 {
		testenv.Skip(t, "the tree of a server is missing; run 'make %s'", target)
	}

	s := &servers{tomcat: filepath.Base(tomcats[0]) + ".service"}
	r := newGuideFleet(t, debian(t), buildPackages(t), func(spec *machines.Spec) {
		if spec.Name != "c" {
			spec.Tree, spec.Files = tree, s.files(t)
		}
	})
	s.night = &night{rollout: r}
	s.canary, s.other, s.store = r.Machines[0], r.Machines[1], r.Machines[2]

	s.sh(s.store, `mkdir /var/lib/dpkg/updates; dpkg --install /opt/coordd.deb /opt/locksmith.deb; coordctl secret new /etc/coordd/secret
		printf 'COORDD_JOIN=`+s.store.IP+`\nCOORDD_SECRET_FILE=/etc/coordd/secret\n' >/etc/coordd/coordd.env; systemctl enable --now coordd`)
	s.await(s.store, "coordctl status | grep '1 of 1 voter'")
	s.sh(s.store, "coordctl credentials new servers --role reboots --dir /root/credentials")
	s.sh(s.store, "locksmithctl policy --group web --rollouts-only --soak 8s")
	credentials := s.sh(s.store, "tar -C /root -c credentials")

	for _, m := range []*machines.Machine{s.canary, s.other} {
		m.WriteFile("/root/credentials.tar", credentials)
		s.configure(m, "5m")
		execute(t, m, "dpkg", "--install", "/opt/locksmith.deb", publishDeb(t, m, deb{name: "site", version: "0"}))
		s.sh(m, `rm -f /etc/apt/sources.list.d/*; systemctl disable --now apt-daily.timer apt-daily-upgrade.timer
			tar -C /etc/locksmith -xf /root/credentials.tar; systemctl enable --now locksmithd`)
	}
	s.await(s.store, "locksmithctl plan --group web | grep '2 idle'")
	return s
}

// files returns what differs from a fresh installation.
func (s *servers) files(t *testing.T) map[string]string {
	const units = "/etc/systemd/system/"
	return map[string]string{
		"/etc/apt/sources.list": "deb [trusted=yes] file:" + repository + " ./\n",
		"/etc/resolv.conf":      "",

		units + "locksmithd.service.d/50-container.conf": deployed(t, "locksmithd-container.conf"),

		// chronyd must not set the clock, which is the host's.
		units + "chrony.service.d/test.conf": "[Unit]\nConditionCapability=\n[Service]\nExecStart=\nExecStart=!/usr/sbin/chronyd -x $DAEMON_OPTS\n",
		// Cockpit goes idle sooner than after 90 seconds.
		units + "cockpit.service.d/test.conf": "[Service]\nExecStart=\nExecStart=/usr/lib/cockpit/cockpit-tls --idle-timeout 6\n",
		// Unlike Debian's unit, those of most vendors do not accept the exit code of a JVM.
		units + s.tomcat + ".d/test.conf": "[Service]\nSuccessExitStatus=\nRestart=no\n",
	}
}

func (s *servers) configure(m *machines.Machine, deadline string) {
	stage := 1
	if m == s.canary {
		stage = 0
	}
	m.WriteFile(agentSettings, fmt.Sprintf(serverSettings, s.store.IP, stage, deadline))
}

// setDeadline sets health.deadline on the canary.
func (s *servers) setDeadline(deadline string) {
	s.configure(s.canary, deadline)
	s.sh(s.canary, "systemctl reload locksmithd")
}

// publish offers the next version of the package site, which has only a script.
func (s *servers) publish(script string) {
	s.version++
	for _, m := range []*machines.Machine{s.canary, s.other} {
		publishDeb(s.T, m, deb{name: "site", version: strconv.Itoa(s.version), files: map[string]string{"DEBIAN/postinst": "#!/bin/sh\n" + script + "\n"}})
	}
}

// use calls the daemons of both servers, and leaves Cockpit in use.
func (s *servers) use() {
	s.Helper()
	for _, m := range []*machines.Machine{s.canary, s.other} {
		s.await(m, useDaemons+"\n"+openCockpit)
	}
}

// runNight gives a command that starts or repeats an update, and returns the status when the rollout is done or needs an operator.
func (s *servers) runNight(command string) string {
	s.Helper()
	const limit = 10 * time.Minute // all daemons are upgraded in one night
	s.sh(s.store, command)
	_, _ = s.store.Exec(harness.WithTimeout(s.T, limit), "sh", "-c", awaitUpdate) // the status has the result
	status := s.sh(s.store, showUpdate+" || true")
	s.Log(status)
	return status
}

// goodNight fails unless both servers get the update.
func (s *servers) goodNight(command string) (status string) {
	s.Helper()
	s.setDeadline("2m")
	status = s.runNight(command)
	if !strings.Contains(status, "DONE: 2 of 2 done") {
		s.Fatal("a good night needs an operator")
	}
	s.sh(s.other, hasVersion("site", s.version))
	return status
}

// badNight fails unless the update stops at the canary with a message that has all parts.
func (s *servers) badNight(parts ...string) {
	s.Helper()
	s.setDeadline("8s")
	s.expect(s.runNight(startUpdate), append(parts, "FAILED")...)
	s.sh(s.other, "! "+hasVersion("site", s.version))
}

// awaitDay returns when the agents have closed the last night, so that an operator may stop daemons.
func (s *servers) awaitDay() {
	for _, m := range []*machines.Machine{s.canary, s.other} {
		s.await(m, "! grep "+s.tomcat+" "+daemonList)
	}
}

// upgradeAll lets Debian's scripts and needrestart restart all daemons. That ends the connection to Cockpit, which goes idle in the soak.
func (s *servers) upgradeAll() {
	s.use()
	s.sh(s.canary, offerUpgrades)
	s.sh(s.other, offerUpgrades)
	s.publish("systemctl stop browser")
	s.goodNight(startUpdate)
	s.sh(s.other, "if dpkg-query --show | grep '~$'; then exit 1; fi")
	s.await(s.canary, "! systemctl is-active cockpit cockpit-wsinstance-http.socket")
}

// rebootAll loses rpc-statd and its runtime link.
func (s *servers) rebootAll() {
	s.use()
	s.sh(s.canary, "test -L /run/systemd/system/remote-fs.target.wants/rpc-statd.service")
	s.publish("touch /run/reboot-required")
	s.goodNight(startUpdate)
	for _, m := range []*machines.Machine{s.canary, s.other} {
		m.WaitBoots(harness.WithTimeout(s.T, rolloutTime), 2)
		s.sh(m, "! systemctl is-active rpc-statd")
	}
}

// leaveStopped has two daemons that an operator's stop leaves in the state failed: by an exit code, and by a timeout.
// Nobody uses Cockpit in this night.
func (s *servers) leaveStopped() {
	s.awaitDay()
	s.await(s.canary, "curl -sS http://127.0.0.1:8080/ && ! systemctl is-active cockpit")
	s.canary.WriteFile("/run/systemd/system/atd.service.d/slow.conf", "[Service]\nKillSignal=SIGCONT\nTimeoutStopSec=1\n")
	stopped := "atd.service " + s.tomcat
	areFailed := "for unit in " + stopped + "; do systemctl is-failed $unit; done"
	s.sh(s.canary, "systemctl daemon-reload; systemctl stop "+stopped+"; "+areFailed)

	s.publish("")
	s.expect(s.goodNight(startUpdate), "stopped on this canary, and have not tried the update: atd.service, "+s.tomcat)
	s.sh(s.canary, areFailed+"; systemctl start "+stopped)
}

// The programs that bad packages break.
const (
	statd      = "/usr/sbin/rpc.statd"
	cockpitWS  = "/usr/lib/cockpit/cockpit-ws"
	cockpitTLS = "/usr/lib/cockpit/cockpit-tls"
	java       = "$(readlink -f /usr/bin/java)"
)

func breakPrograms(paths ...string) string {
	return "for path in " + strings.Join(paths, " ") + "; do mv $path $path.good; cp /bin/false $path; done\n"
}

func repairPrograms(paths ...string) string {
	return "for path in " + strings.Join(paths, " ") + "; do test ! -e $path.good || mv $path.good $path; done\n"
}

// breakDaemons breaks a daemon with a runtime link, a helper of Cockpit, and a JVM that the package has stopped.
func (s *servers) breakDaemons() {
	s.use()
	s.publish(breakPrograms(statd, cockpitWS, java) + "systemctl stop rpc-statd cockpit " + s.tomcat)
	s.badNight("cockpit-wsinstance-http", "rpc-statd.service", s.tomcat)

	s.publish(repairPrograms(statd, cockpitWS, java))
	s.goodNight(retryUpdate)
}

// crashDaemons has a JVM that has crashed before the night, and a package after which Cockpit itself fails. The crash is no stop,
// although a unit that is bound to the JVM makes systemd log one.
func (s *servers) crashDaemons() {
	s.awaitDay()
	s.use()
	s.canary.WriteFile("/run/systemd/system/"+s.tomcat+".d/bound.conf", "[Unit]\nRequires=bound.service\n[Service]\nExecStopPost=/bin/sleep 1\n")
	s.canary.WriteFile("/run/systemd/system/bound.service",
		"[Unit]\nBindsTo="+s.tomcat+"\n[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/true\n")
	s.sh(s.canary, breakPrograms(java)+"systemctl daemon-reload; systemctl start bound; systemctl kill --signal=KILL "+s.tomcat)
	s.await(s.canary, "systemctl is-failed "+s.tomcat)

	s.publish(breakPrograms(cockpitTLS) + "systemctl stop cockpit")
	s.badNight("cockpit")
	s.sh(s.canary, `grep '"name":"`+s.tomcat+`"[^}]*"had_failed":true' `+daemonList)

	s.publish(repairPrograms(cockpitTLS, java))
	s.goodNight(retryUpdate)
}

// disableDaemons follows the advice for daemons that a socket or D-Bus starts.
func (s *servers) disableDaemons() {
	const units = "avahi-daemon.service avahi-daemon.socket rpcbind.service rpcbind.socket uuidd.service uuidd.socket"
	s.awaitDay()
	s.sh(s.canary, "systemctl stop rpc-statd; rm /run/systemd/system/remote-fs.target.wants/*; systemctl daemon-reload") // it needs rpcbind
	s.publish("systemctl disable " + units)
	s.badNight("rpcbind.service", "uuidd.service", "avahi-daemon.service was disabled", "stop it and avahi-daemon.socket here")

	s.sh(s.canary, "systemctl stop "+units)
	s.sh(s.other, "systemctl disable --now "+units)
	s.goodNight(retryUpdate)
}
