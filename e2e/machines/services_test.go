//go:build long

package machines_test

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/doccode"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/retry"
)

// scheduler writes from a process that ignores TERM and has left the process group. Its unit leaves that process behind.
const scheduler = `#!/bin/sh
say() { echo "$COORDD_SORT_KEY $(hostname) $1" >> /srv/shared/scheduler; }
[ ! -e /run/broken ] || exit 1
if [ "$1" = writer ]; then trap '' TERM; while sleep 0.05; do say works; done; fi
trap 'say reloads' HUP
trap 'while [ -e /run/slow ]; do sleep 0.1; done; say stops; exit' TERM
say starts
setsid "$0" writer &
while :; do sleep 0.1; done
`

const schedulerUnit = `[Service]
ExecStart=/usr/local/bin/scheduler
ExecReload=/bin/kill -HUP $MAINPID
KillMode=process
Restart=always
[Install]
WantedBy=multi-user.target
`

// report runs for as long as the file /srv/shared/busy exists.
const report = `#!/bin/sh
say() { echo "$COORDD_SORT_KEY $(hostname) $1 ${COORDD_DUE:-by-hand}" >> /srv/shared/report; }
say begins
while [ -e /srv/shared/busy ]; do say works; sleep 0.05; done
say ends
`

// services is a packaged, protected cluster whose machines run an unchanged service and an unchanged timer. Each of the two appends to
// a log that all machines share, with its token.
type services struct {
	*night
	shared string
}

func newServices(t *testing.T) *services {
	testenv.Need(t, lacking)
	shared := t.TempDir()
	r := newGuideFleet(t, debian(t), buildPackages(t), func(s *machines.Spec) {
		s.Volumes = map[string]string{"/srv/shared": shared}
		s.Files["/usr/local/bin/scheduler"], s.Files["/etc/systemd/system/scheduler.service"] = scheduler, schedulerUnit
		s.Files["/usr/local/bin/report"] = report
		s.Files["/etc/systemd/system/report.service"] = "[Service]\nType=oneshot\nExecStart=/usr/local/bin/report\n"
		s.Files["/etc/systemd/system/report.timer"] = "[Timer]\nOnCalendar=*:*:0/3\nAccuracySec=10ms\n[Install]\nWantedBy=timers.target\n"
	})
	s := &services{night: &night{rollout: r, a: r.Machines[0], b: r.Machines[1], c: r.Machines[2], guide: readGuide(t)}, shared: shared}
	s.onAll("mkdir /var/lib/dpkg/updates; dpkg --install /opt/coordd.deb /opt/locksmith.deb")
	s.protect()
	s.onAll("systemctl enable --now coordd")
	s.awaitVoters()
	s.sh(s.a, "cd /srv/shared; mkdir folders; cd folders; "+s.block("coordctl credentials new")+
		"coordctl credentials new report --lock-prefix report/; coordctl credentials new machine --role reboots")
	s.onAll("cp -r /srv/shared/folders/scheduler /srv/shared/folders/report /etc/locksmith/services/")
	return s
}

func (s *services) block(beginning string) string { return doccode.Find(s.T, "services", beginning) }

// TestServiceAndTimerRunOnce follows docs/guides/services.md, and then breaks one thing after the other.
func TestServiceAndTimerRunOnce(t *testing.T) {
	s := newServices(t)
	s.runSmallestService()
	s.sh(s.a, "systemctl start lock-leader@scheduler")
	s.awaitProblem("service_not_confined", "systemctl enable lock-leader@scheduler")
	s.sh(s.a, "systemctl stop lock-leader@scheduler; rm -f /srv/shared/scheduler")
	s.expect(s.sh(s.a, "! systemctl start scheduler"), "may be requested by dependency only")
	s.sh(s.a, "locksmithctl service ungate scheduler")
	s.sh(s.a, "systemctl enable --now scheduler") // as before the guide
	s.awaitLine("scheduler", " a works")
	s.sh(s.a, s.block("systemctl enable"))
	s.awaitLeader(s.a)
	s.onAll("systemctl enable scheduler; " + s.block("systemctl enable"))
	s.followGuide()
	s.failService()
	s.failHolder()
	s.runTimer()
	s.skipTime()
	s.cleanUpAfterACrash()
	s.refuseADroppedSetting()
	s.rebootAll()
	s.checkOneWriter("scheduler")
	s.checkOneWriter("report")

	s.expect(s.sh(s.a, "! dpkg --remove locksmith"), "systemctl disable --now lock-")
	s.onAll(s.block("systemctl disable"))
	s.expect(s.await(s.a, "locksmithctl --secret-file "+secretFile+" service list"), "There are no services")
	s.sh(s.a, s.block("locksmithctl service ungate")+"systemctl is-active scheduler")
}

const leaderStatus = "systemctl show --value --property=StatusText lock-leader@scheduler"

// awaitLeader waits until one of the machines runs the service, and all others that run stand by.
func (s *services) awaitLeader(among ...*machines.Machine) (leader *machines.Machine) {
	s.Helper()
	var names []string
	for _, m := range among {
		names = append(names, m.Name)
	}
	out := s.await(among[0], fmt.Sprintf("locksmithctl service list scheduler | grep '^scheduler: [%s] leads since'", strings.Join(names, "")))
	leader = among[slices.Index(names, regexp.MustCompile(`scheduler: (\w)`).FindStringSubmatch(out)[1])]
	s.await(leader, "tail -1 /srv/shared/scheduler | grep ' "+leader.Name+" works'")
	return leader
}

func (s *services) awaitAllReady() {
	s.Helper()
	s.await(s.a, "locksmithctl service list scheduler | grep -cE '  (leader|standby)$' | grep -x 3")
}

func (s *services) others(m *machines.Machine) []*machines.Machine {
	return slices.DeleteFunc(slices.Clone(s.Machines), func(other *machines.Machine) bool { return other == m })
}

func (s *services) awaitLine(log, pattern string) {
	s.Helper()
	s.await(s.a, "grep -q '"+pattern+"' /srv/shared/"+log)
}

// show runs a console block on a machine, and compares what it prints with the page.
func (s *services) show(m *machines.Machine, block string) {
	s.Helper()
	for _, step := range doccode.Steps(block) {
		if err := step.Check(s.sh(m, step.Command)); err != nil {
			s.Error(err)
		}
	}
}

// runSmallestService elects a unit of two lines, with a user for each machine, and crashes it.
func (s *services) runSmallestService() {
	for i, m := range s.Machines { // in turn, so that a leads and b is next
		m.WriteFile("/etc/systemd/system/hello.service", "[Service]\nExecStart=/bin/sh -c 'echo \"hello from %H\"; exec sleep infinity'\n")
		s.sh(m, `coordctl credentials new "hello-$(hostname)" --lock-prefix hello/ --dir /etc/locksmith/services/hello
systemctl enable --now lock-leader@hello
`)
		s.await(m, fmt.Sprintf("coordctl locks --kind election hello | grep -cE '^  (holding|waiting)' | grep -x %d", i+1))
	}
	s.awaitRunning("hello", s.a)
	s.await(s.a, "systemctl is-active hello; locksmithctl service list hello | grep -c '  standby$' | grep -x 2")
	s.show(s.c, "$ locksmithctl service list hello\nhello: a leads since 2026-12-30 23:20:11 UTC\n  a  leader\n  b  standby\n  c  standby\n")
	s.show(s.b, "$ systemctl start hello\n$ systemctl show --property=ActiveState hello\nActiveState=inactive\n")
	s.sh(s.a, "systemctl kill --signal=KILL hello")
	s.await(s.b, "journalctl --unit hello | grep 'hello from'")
	s.show(s.b, "$ journalctl --unit hello --output cat --grep 'hello from'\nhello from b\n")
	s.onAll(`systemctl disable --now lock-leader@hello
locksmithctl service ungate hello
coordctl user delete "hello-$(hostname)"
rm -r /etc/systemd/system/hello.service /etc/locksmith/services/hello
`)
}

func (s *services) followGuide() {
	s.awaitAllReady()
	s.await(s.b, leaderStatus+" | grep 'a leads since'")
	s.show(s.c, s.block("locksmithctl service list"))
	s.show(s.b, s.block("systemctl status"))
	s.sh(s.b, "systemctl start scheduler; systemctl restart scheduler; ! systemctl is-active scheduler")

	s.sh(s.b, "systemctl disable lock-leader@scheduler; systemctl start scheduler; systemctl enable lock-leader@scheduler; ! systemctl is-active scheduler")

	since := s.sh(s.a, leaderStatus)
	s.sh(s.a, "systemctl reload scheduler")
	s.awaitLine("scheduler", " a reloads")
	s.sh(s.a, "systemctl restart scheduler; systemctl is-active scheduler; systemctl daemon-reload; dpkg --install /opt/locksmith.deb")
	s.expect(s.sh(s.a, leaderStatus), since)

	s.show(s.c, s.block("locksmithctl service move"))
	s.awaitAllReady()
	s.sh(s.c, "locksmithctl service move scheduler --to a") // c has waited longer
	s.awaitLeader(s.a)

	s.Log("A stop that takes longer than the TTL keeps the leadership.")
	s.sh(s.a, "touch /run/slow; systemctl stop --no-block lock-leader@scheduler; sleep 18; systemctl show scheduler | grep ActiveState=deactivating")
	s.sh(s.a, "rm /run/slow")
	s.awaitLeader(s.b, s.c)
	s.sh(s.a, "systemctl start lock-leader@scheduler")
}

// failService lets the service crash again and again, and then fail its check.
func (s *services) failService() {
	first := s.awaitLeader(s.Machines...)
	s.sh(first, "touch /run/broken; systemctl kill --signal=KILL scheduler")
	second := s.awaitLeader(s.others(first)...)
	s.await(second, "locksmithctl service list scheduler | grep -E '"+first.Name+" +not ready: .*scheduler.service'")
	s.sh(first, "rm /run/broken; echo 'LOCKSMITHCTL_CHECK=test ! -e /run/hangs' > /etc/locksmith/services/scheduler.env; systemctl restart lock-leader@scheduler")
	s.awaitAllReady()
	s.sh(first, "locksmithctl service move scheduler --to "+first.Name)

	// The back-off may be over before another machine leads, so the machine itself looks out for it.
	s.expect(s.sh(first, "touch /run/hangs; until "+leaderStatus+" | grep 'backing off'; do sleep 0.1; done"), "the check")
	s.awaitLeader(s.others(first)...)
	s.sh(first, "rm /run/hangs")
}

// failHolder takes the leader's process or its network away. The log shows whether its service has outlived the lease.
func (s *services) failHolder() {
	const unit = " lock-leader@scheduler"
	run := func(command string) func(*machines.Machine) { return func(m *machines.Machine) { s.sh(m, command) } }
	for _, fault := range []struct{ begin, end func(*machines.Machine) }{
		{run("systemctl kill --signal=KILL" + unit), run("true")},
		{run("systemctl kill --signal=STOP" + unit), run("systemctl kill --signal=CONT" + unit)},
		{run("systemctl freeze" + unit), run("systemctl thaw" + unit)},
		{(*machines.Machine).Part, (*machines.Machine).Join},
	} {
		s.awaitAllReady()
		old := s.awaitLeader(s.Machines...)
		fault.begin(old)
		s.awaitLeader(s.others(old)...)
		s.sh(old, "! systemctl is-active scheduler || exit 1; systemctl start scheduler; ! systemctl is-active scheduler")
		fault.end(old)
	}
	s.awaitAllReady()
	s.onAll("test -z \"$(systemctl list-units --failed --no-legend 'scheduler*' 'lock-*')\"")
}

// runTimer freezes the machine that runs the job, so that another one repeats that due time.
func (s *services) runTimer() {
	s.onAll(doccode.Find(s.T, "service-units", "systemctl enable --now lock-timer") + "systemctl enable --now report.timer")
	s.await(s.a, "test $(grep -c ends /srv/shared/report) -ge 3")
	out := s.await(s.a, "touch /srv/shared/busy; tail -1 /srv/shared/report | grep works")
	fields := strings.Fields(out)
	due, runner := fields[len(fields)-1], s.Machines[fields[len(fields)-3][0]-'a']
	s.sh(runner, "systemctl kill --signal=STOP lock-timer@report")
	s.await(s.a, "tail -1 /srv/shared/report | grep -v ' "+runner.Name+" works' | grep works")
	waiter := s.await(s.a, "tail -1 /srv/shared/report")
	idle := slices.DeleteFunc(s.others(runner), func(m *machines.Machine) bool { return strings.Contains(waiter, " "+m.Name+" works") })[0]
	s.await(idle, "systemctl list-jobs | grep ' report.service'")
	s.sh(idle, "systemctl stop report.timer; systemctl disable --now lock-timer@report; sleep 1; ! grep '^ ' /srv/shared/report") // a line without a token
	s.sh(idle, "systemctl enable lock-timer@report; systemctl start report.timer")
	s.sh(runner, "rm /srv/shared/busy; systemctl kill --signal=CONT lock-timer@report")
	s.await(s.a, "grep ends /srv/shared/report | tail -3 | head -1 | awk '$4 > \""+due+"\"' | grep .")
	s.sh(s.a, "! grep by-hand /srv/shared/report") // no late start of a timer has passed for one
	s.await(s.b, "systemctl stop report.timer; systemctl start report; grep 'b ends by-hand' /srv/shared/report")
	s.sh(s.b, "systemctl start report.timer")
	s.sh(s.a, "test -z \"$(awk '$3 == \"ends\" && $4 != \"by-hand\" {print $4}' /srv/shared/report | sort | uniq -d)\"")
	s.expect(s.sh(s.a, "coordctl jobs report"), "succeeded")

	// A machine skips only if the run ends before the next due time. On a busy host, that takes longer than three seconds.
	s.onAll("sed -i 's|0/3|0/15|' /etc/systemd/system/report.timer; systemctl daemon-reload; systemctl restart report.timer")
	hasSkipped := func(m *machines.Machine) bool {
		return strings.Contains(s.sh(m, "journalctl -u lock-timer@report"), "skipped: report has run for 20")
	}
	if !retry.Until(harness.WithTimeout(s.T, rolloutTime), time.Second, func() bool { return slices.ContainsFunc(s.Machines, hasSkipped) }) {
		s.Error("no machine says that it has skipped a run")
	}
}

// skipTime has a timer for a time that the clocks always skip, so systemd would never fire it.
func (s *services) skipTime() {
	s.a.WriteFile("/etc/systemd/system/spring.service", "[Service]\nType=oneshot\nExecStart=/bin/true\n")
	s.a.WriteFile("/etc/systemd/system/spring.timer", "[Timer]\nOnCalendar=Sun *-03-25..31 02:30 Europe/Berlin\n")
	s.sh(s.a, "systemctl enable lock-timer@spring; systemctl start spring.timer")
	s.await(s.a, "systemctl list-timers 'lock-*' | grep -E '^Sun [0-9]+-03-[0-9]+ 01:00:00 UTC .* lock-wake-spring'")
	s.sh(s.a, "systemctl disable lock-timer@spring; systemctl stop spring.timer 'lock-wake-spring-*.timer'")
}

// cleanUpAfterACrash has units whose work is outside their cgroup. Only their own command for the stop ends it.
func (s *services) cleanUpAfterACrash() {
	// The guard kills a cleanup too if its own program needs more than a second, as it can on a busy host. This step gives
	// it time, and killWithoutBus tests the limit.
	const guard = "systemd/system/lock-guard@.service"
	s.sh(s.a, "sed 's/-s KILL 1 /-s KILL 60 /' /usr/lib/"+guard+" > /etc/"+guard+"; grep 'KILL 60' /etc/"+guard+"; systemctl daemon-reload")

	for name, unit := range map[string]string{
		"address":   "Type=oneshot\nRemainAfterExit=yes\nExecStart=/bin/touch /run/added\nExecStop=",
		"container": "ExecStart=/bin/sh -c 'touch /run/added; exec sleep infinity'\nExecStopPost=",
	} {
		s.a.WriteFile("/etc/systemd/system/"+name+".service", "[Service]\n"+unit+"/bin/sh -c 'sleep 1; touch /run/removed'\n")
		s.sh(s.a, "rm -f /run/added /run/removed; echo LOCKSMITHCTL_SECRET_FILE="+secretFile+" > /etc/locksmith/services/"+name+".env; "+
			"systemctl enable --now lock-leader@"+name)
		s.await(s.a, "test -e /run/added; systemctl is-active "+name) // systemd runs no ExecStop= for a start that is killed
		s.sh(s.a, "systemctl kill --signal=KILL lock-leader@"+name)
		s.await(s.a, "test -e /run/removed")
		s.await(s.a, "systemctl is-active "+name)
		s.sh(s.a, "systemctl disable --now lock-leader@"+name)
	}
	s.sh(s.a, "rm /etc/"+guard+"; systemctl daemon-reload")
}

// refuseADroppedSetting checks that a service does not run under its default name when systemd has skipped the line with its own.
func (s *services) refuseADroppedSetting() {
	s.a.WriteFile("/etc/systemd/system/named.service", "[Service]\nExecStart=/bin/sleep infinity\n")
	s.a.WriteFile("/etc/locksmith/services/named.env", "LOCKSMITHCTL_SECRET_FILE="+secretFile+"\nexport LOCKSMITHCTL_NAME=other\n")
	s.sh(s.a, "systemctl start --no-block lock-leader@named")
	s.await(s.a, "journalctl -u lock-leader@named | grep 'named.env:2: systemd has not taken LOCKSMITHCTL_NAME'")
	s.sh(s.a, "! systemctl is-active named")
	s.sh(s.a, "systemctl stop lock-leader@named; systemctl reset-failed; rm /etc/locksmith/services/named.env")
}

// rebootAll runs a restart and a rollout, with a health check for the service that only the leader runs.
func (s *services) rebootAll() {
	s.onAll("cp -r /srv/shared/folders/machine /etc/locksmith/credentials; " +
		"printf 'LOCKSMITHD_POLL=500ms\\nLOCKSMITHD_HEALTH_STABLE_FOR=500ms\\nLOCKSMITHD_HEALTH_UNITS=scheduler\\nLOCKSMITHD_ROLLOUTS_REBOOT=true\\n' >> /etc/locksmith/locksmith.env; " +
		"systemctl enable --now locksmithd")
	leader := s.awaitLeader(s.Machines...)
	standby := s.others(leader)[0]
	s.sh(standby, "systemctl start lock-restart@scheduler; ! systemctl is-active scheduler")
	s.await(s.a, "locksmithctl plan --all | grep -c ' idle ' | grep -x 3")
	s.sh(s.a, "locksmithctl --secret-file "+secretFile+" rollout start --group default")
	s.await(s.a, "locksmithctl plan; locksmithctl rollout status")
	for _, m := range s.Machines {
		m.WaitBoots(harness.WithTimeout(s.T, rolloutTime), 2)
	}
	s.awaitAllReady()
	s.awaitLeader(s.Machines...)
	s.sh(leader, "journalctl -u lock-leader@scheduler | grep 'stopping scheduler.service: withdrawn for a reboot'")
}

// checkOneWriter fails if a line of a log has an older token than the one before it.
func (s *services) checkOneWriter(log string) {
	s.Helper()
	var last string
	for line := range strings.Lines(string(harness.ReadFile(s.T, filepath.Join(s.shared, log)))) {
		token, _, _ := strings.Cut(line, " ")
		lastToken, _, _ := strings.Cut(last, " ")
		if token < lastToken {
			s.Fatalf("the log %s has two writers:\n%s%s", log, last, line)
		}
		last = line
	}
}
