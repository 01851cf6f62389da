//go:build long

package machines_test

import (
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/doccode"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
)

const (
	appUnit = "[Service]\nExecStart=/bin/sleep infinity\nStateDirectory=app\n[Install]\nWantedBy=multi-user.target\n"
	// endsItsHelpers dies of its own TERM, after its work.
	endsItsHelpers = "#!/bin/bash\ntrap 'kill 0' EXIT\nsleep 600 &\nhostname >> /srv/shared/runs\n"
	// recommendedTrap is what coordctl run --help suggests instead.
	recommendedTrap = "trap 'kill $(jobs -p) 2>/dev/null || true' EXIT\n"
)

// TestSecondDayOfTheGuidesTimers runs the drop-ins of docs/guides/jobs.md, and those of deploy/examples that it links to.
func TestSecondDayOfTheGuidesTimers(t *testing.T) {
	j := newJobs(t)
	j.sh(j.a, "coordctl credentials new backup --lock-prefix backup/ --dir /srv/shared/folders/backup")
	j.onAll("for job in report backup; do cp -r /srv/shared/folders/$job /etc/$job-credentials; done")
	report := doccode.Find(t, "jobs", "[Unit]\nAfter=network.target")

	t.Log("A stop interrupts a run, and the next host repeats it.")
	j.sh(j.a, "touch /srv/shared/hangs")
	j.fireGuidesTimer("report", report)
	first := j.awaitRun(1)
	j.await(first, "systemd-inhibit --list | grep 'report --mail'")
	j.await(j.a, "coordctl locks report | grep -c '^  waiting' | grep -x 2")
	j.sh(first, "systemctl stop report")
	j.awaitRun(2)
	j.sh(j.a, "rm /srv/shared/hangs")
	j.awaitEnd("report", 2)

	t.Log("Only the leader runs a job with the condition.")
	j.sh(j.b, "systemctl enable --now lock-leader@scheduler")
	j.awaitLeader(j.b)
	j.onAll("systemctl enable --now lock-leader@scheduler")
	j.fireGuidesTimer("report", report+j.example("job-on-leader.conf"))
	if runner := j.awaitRun(3); runner != j.b {
		t.Errorf("%s has run the job, but b leads", runner.Name)
	}
	j.awaitEnd("report", 3)
	j.onAll("systemctl disable --now lock-leader@scheduler")

	t.Log("A script with kill 0 runs once.")
	j.writeOnAll("/usr/local/bin/report", endsItsHelpers)
	j.onAll("chmod +x /usr/local/bin/report")
	j.fireGuidesTimer("report", report)
	j.awaitJob("failed")
	j.awaitEnd("report", 4)

	t.Log("With the recommended trap, it also succeeds.")
	j.writeOnAll("/usr/local/bin/report", strings.Replace(endsItsHelpers, "trap 'kill 0' EXIT\n", recommendedTrap, 1))
	j.onAll("chmod +x /usr/local/bin/report")
	j.fireGuidesTimer("report", report)
	j.awaitEnd("report", 5)
	j.awaitJob("succeeded")
	j.onAll("systemctl disable --now report.timer")

	j.backUpThroughReboots()
}

// example returns a file of deploy/examples.
func (j jobs) example(name string) string {
	return string(harness.ReadFile(j.T, "../../deploy/examples/"+name))
}

// fireGuidesTimer gives a job a drop-in of the guide, and makes it due once a day, beginning in a few seconds.
func (j jobs) fireGuidesTimer(name, dropIn string) {
	due := strings.TrimSpace(j.sh(j.a, "date --utc --date '10 seconds' '+%T UTC'"))
	j.writeOnAll("/etc/systemd/system/"+name+".service.d/override.conf", strings.ReplaceAll(dropIn, "02:00 Europe/Berlin", due))
	j.writeOnAll("/etc/systemd/system/"+name+".timer",
		"[Timer]\nAccuracySec=1s\nPersistent=true\nOnCalendar="+due+"\n[Install]\nWantedBy=timers.target\n")
	j.onAll("systemctl enable " + name + ".timer; systemctl restart " + name + ".timer")
}

// awaitEnd waits until the timer of each machine has fired and its job has ended, and expects a number of runs then.
func (j jobs) awaitEnd(name string, runs int) {
	j.Helper()
	j.awaitRun(runs)
	for _, m := range j.Machines {
		next := "$(systemctl show --value --property=NextElapseUSecRealtime " + name + ".timer)"
		j.await(m, `test $(date --date "`+next+`" +%s) -gt $(date --date '1 hour' +%s)`)
		j.await(m, "systemctl is-active "+name+" lock-timer@"+name+" | grep -cxE 'inactive|failed' | grep -x 2")
	}
	j.awaitRun(runs)
}

func (j jobs) backUpThroughReboots() {
	j.writeOnAll("/etc/systemd/system/app.service", appUnit)
	j.writeOnAll("/etc/systemd/system/backup.service", "[Service]\nType=oneshot\nExecStart=/usr/local/bin/cold-backup\n")
	j.writeOnAll("/usr/local/bin/cold-backup", j.example("cold-backup")+"hostname >> /srv/shared/runs\n")
	j.onAll("chmod +x /usr/local/bin/cold-backup; mkdir -p /var/backups; systemctl enable --now app; : > /srv/shared/runs")
	dropIn := j.example("cold-backup.conf")

	j.fireGuidesTimer("backup", dropIn)
	j.sh(j.awaitRun(1), "tar -tf /var/backups/app.tar.gz")
	j.awaitEnd("backup", 1)
	for _, m := range j.Machines {
		j.rebootAndWait(m)
		j.sh(m, "systemctl start backup; systemctl is-active app") // as a timer with Requires= does at each boot
	}
	j.awaitRun(1)

	j.fireGuidesTimer("backup", dropIn)
	j.awaitEnd("backup", 2)
	j.onAll("systemctl is-active app")

	j.Log("A backup that fails leaves the application running too.")
	j.onAll("rm -r /var/backups")
	j.fireGuidesTimer("backup", dropIn)
	j.await(j.a, "coordctl jobs | grep '^backup .* failed'")
	for _, m := range j.Machines {
		j.await(m, "systemctl is-active app")
	}
}

func (j jobs) rebootAndWait(m *machines.Machine) {
	boots := len(m.Boots())
	j.sh(m, "systemctl --no-block reboot")
	m.WaitBoots(harness.WithTimeout(j.T, rolloutTime), boots+1)
	j.await(m, "coordctl status members")
}

// TestSecondDayOfUnusualJobs runs jobs under lock-timer@ that signal themselves, leave processes behind, or do not stand alone.
func TestSecondDayOfUnusualJobs(t *testing.T) {
	j := newJobs(t)
	j.writeOnAll("/etc/systemd/system/app.service", appUnit)
	j.onAll("systemctl enable --now app; systemctl enable lock-timer@report")

	j.leaveAProcessBehind()
	j.conflictWithAService()
	j.beRequiredByTheTimer()
	j.dieOfItsOwnSignal()
}

func (j jobs) leaveAProcessBehind() {
	const mailer = "KillMode=process\nExecStart=\n" +
		"ExecStart=/bin/sh -c 'setsid sleep 600 & echo $$! > /run/mailer; exec /usr/local/bin/report'"
	const isAlive = "grep -q sleep /proc/$(cat /run/mailer)/cmdline"
	j.begin(mailer, "")
	j.sh(j.a, "systemctl start report.timer; systemctl start report")
	j.awaitIdle()
	j.sh(j.a, isAlive)

	j.sh(j.a, "touch /srv/shared/hangs; systemctl start --no-block report")
	j.awaitRun(2)
	j.sh(j.a, "systemctl stop report")
	j.awaitJob("interrupted")
	j.sh(j.a, "! "+isAlive)
}

func (j jobs) conflictWithAService() {
	j.begin("ExecStopPost=/bin/systemctl --no-block start app", "Conflicts=app.service\nAfter=app.service")
	j.sh(j.a, "systemctl disable lock-timer@report; systemctl start report.timer; ! systemctl enable --now lock-timer@report")
	j.await(j.a, "journalctl --unit lock-timer@report | grep -F \"run --lock report --schedule '2199-01-01\"")
	j.expect(j.sh(j.a, "journalctl --unit lock-timer@report"), "conflicts with app.service", "systemctl disable --now lock-timer@report")
	j.awaitProblem("job_failed", "does not support the job report")

	j.Log("The starts by the timer and by the job go on.")
	j.sh(j.a, "systemctl restart report.timer")
	j.await(j.a, "systemctl is-active lock-timer@report | grep -x inactive")
	j.sh(j.a, "! systemctl start lock-timer@report")
	j.sh(j.a, "systemctl start --no-block report")
	j.awaitRun(1)
	j.awaitIdle()
	j.awaitProblem("job_failed", "does not support the job report")

	j.Log("So does the start at a boot.")
	j.sh(j.a, "systemctl enable report.timer")
	j.rebootAndWait(j.a)
	j.await(j.a, "journalctl --boot --unit lock-timer@report | grep 'nothing to do until the timer fires'")
}

func (j jobs) beRequiredByTheTimer() {
	j.begin("", "")
	j.setTimer("OnCalendar=2199-01-01 UTC\n[Unit]\nRequires=report.service")
	j.sh(j.a, "systemctl start report.timer")
	j.awaitRun(1)
	j.awaitIdle()
	j.sh(j.a, "! systemctl enable --now lock-timer@report")
	j.await(j.a, "journalctl --unit lock-timer@report | grep 'Error: .* pulled in or triggered by report.timer'")
	j.sh(j.a, "systemctl reset-failed")
}

// dieOfItsOwnSignal has a service of Type=simple, for which systemd calls a death by TERM a success.
func (j jobs) dieOfItsOwnSignal() {
	j.begin("Type=simple", "")
	j.writeOnAll("/usr/local/bin/report", endsItsHelpers)
	j.onAll("chmod +x /usr/local/bin/report")
	j.fireSoon()
	j.awaitJob("failed")
	j.awaitEnd("report", 1)
}
