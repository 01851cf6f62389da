//go:build long

package machines_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/doccode"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

// moodyReport hangs or fails while a shared file says so. Its exit code does not show a stop.
const moodyReport = `#!/bin/sh
trap 'exit 0' TERM
echo "${COORDD_DUE:-by-hand} $(hostname)" >> /srv/shared/runs
while [ -e /srv/shared/hangs ]; do sleep 0.2; done
[ ! -e /srv/shared/broken ] || exit 3
`

// jobs is a fleet whose job is moodyReport.
type jobs struct{ *services }

func newJobs(t *testing.T) jobs {
	j := jobs{newServices(t)}
	j.writeOnAll("/usr/local/bin/report", moodyReport)
	j.onAll("chmod +x /usr/local/bin/report")
	return j
}

func (j jobs) writeOnAll(path, content string) {
	for _, m := range j.Machines {
		m.WriteFile(path, content)
	}
}

// awaitJob waits until the job's line in coordctl jobs matches a pattern.
func (j jobs) awaitJob(pattern string) {
	j.Helper()
	j.await(j.a, "coordctl jobs report; coordctl jobs | grep -E '^report .*"+pattern+"'")
}

func (j jobs) awaitNoProblem() {
	j.Helper()
	j.await(j.a, "coordctl status jobs | grep -E '^jobs +ok'")
}

// awaitRun waits until exactly n runs have begun, and returns the machine of the last.
func (j jobs) awaitRun(n int) *machines.Machine {
	j.Helper()

	// A run can begin at any moment, so the lines that are printed must be the ones that are counted.
	script := fmt.Sprintf("awk '{ print } END { exit NR != %d }' /srv/shared/runs", n)
	out := strings.TrimSpace(j.await(j.a, script))
	return j.Machines[out[len(out)-1]-'a']
}

// TestSecondDayOfACronJob runs the guide's file for /etc/cron.d each minute.
func TestSecondDayOfACronJob(t *testing.T) {
	testenv.NeedProgram(t, "cron")
	j := newJobs(t)
	j.onAll("mkdir -p /etc/cron.d /var/spool/cron/crontabs; rm -f /usr/sbin/sendmail; cp -r /srv/shared/folders/report /etc/report-credentials")
	j.writeOnAll("/usr/sbin/sendmail", "#!/bin/sh\ncat >> /srv/shared/mail\n")
	j.writeOnAll("/etc/cron.d/report", strings.ReplaceAll(doccode.Find(t, "jobs", "PATH="), "0 2 * * *", "* * * * *"))
	j.onAll("touch /srv/shared/hangs; chmod 755 /usr/sbin/sendmail; chmod 644 /etc/cron.d/report; systemctl start cron")
	runner := j.awaitRun(1)

	t.Log("The next minute's starts replace those that wait.")
	for _, m := range j.others(runner) {
		j.await(m, "journalctl --identifier CRON | grep 'session closed'")
	}
	j.await(j.a, "coordctl locks report | grep -c '^  waiting' | grep -x 3")
	j.onAll("systemctl stop cron; test ! -e /srv/shared/mail")

	j.expect(j.sh(j.a, "coordctl jobs cancel report"), runner.Name+" was told to stop it", "Another due time has passed")
	j.awaitRun(2)
	j.sh(j.a, "rm /srv/shared/hangs")
	j.awaitJob("succeeded")
	j.await(j.a, "test -z \"$(coordctl locks)\"")
	j.await(j.a, "cat /srv/shared/mail; grep -q 'was cancelled' /srv/shared/mail; grep -c ^Subject: /srv/shared/mail | grep -x 1")
}

// TestSecondDayOfATimer takes one due time through all that an operator does with it.
func TestSecondDayOfATimer(t *testing.T) {
	j := newJobs(t)
	j.writeOnAll("/etc/systemd/system/db.service", "[Service]\nExecStart=/bin/sleep infinity\n")
	j.writeOnAll("/etc/systemd/system/dump.service", "[Service]\nType=oneshot\nExecStart=/bin/sh -c 'echo >> /run/dumps'\n")
	j.writeOnAll("/etc/systemd/system/report.service",
		"[Unit]\nRequires=db.service dump.service\nAfter=db.service dump.service\n[Service]\nType=oneshot\nExecStart=/usr/local/bin/report\n")
	j.setTimer("OnBootSec=100d")
	j.onAll("systemctl enable lock-timer@report; systemctl enable --now report.timer")
	j.awaitProblem("job_failed", "does not support the job report")
	for _, m := range j.Machines {
		j.await(m, "systemctl is-failed lock-timer@report")
	}

	j.fireAndCancel()
	j.failAndRepair()
	j.meetRollout()
	j.startWhileActive()
	j.missRequirements()
	j.postpone()
	j.changeCalendar()
}

func (j jobs) setTimer(settings string) {
	j.writeOnAll("/etc/systemd/system/report.timer", "[Timer]\nAccuracySec=1s\n"+settings+"\n[Install]\nWantedBy=timers.target\n")
	j.onAll("systemctl daemon-reload")
}

// fireSoon makes the job due once a day, beginning in half a minute.
func (j jobs) fireSoon() {
	j.setTimer("OnCalendar=" + j.sh(j.a, "date --utc --date '30 seconds' '+%T UTC'"))
	j.onAll("systemctl restart report.timer")
	j.awaitJob(", in [0-9]+s")
}

func (j jobs) fireAndCancel() {
	j.sh(j.a, "touch /srv/shared/hangs")
	j.fireSoon()
	j.awaitNoProblem()
	first := j.awaitRun(1)
	j.await(j.a, "coordctl locks report | grep -c '^  waiting' | grep -x 2")
	j.sh(first, "systemctl stop report; systemctl reset-failed")
	second := j.awaitRun(2)
	j.onAll("test $(wc -l < /run/dumps) = 1")
	j.sh(second, "systemctl restart --no-block db report") // systemd 247 passes no restart on to a unit that is starting
	j.awaitRun(3)
	j.sh(j.a, "coordctl jobs cancel report")
	j.awaitJob("cancelled")
	j.awaitIdle()
	for _, m := range j.Machines {
		j.expect(j.sh(m, "journalctl --unit lock-timer@report"), "pulls in dump.service, which")
	}
	j.awaitRun(3)
	j.awaitNoProblem()
}

func (j jobs) failAndRepair() {
	j.sh(j.a, "mv /srv/shared/hangs /srv/shared/broken; coordctl jobs retry report; ! systemctl start report")
	j.awaitJob("failed .exit code 3")
	j.awaitProblem("job_failed", "coordctl jobs retry")
	j.sh(j.a, "rm /srv/shared/broken; systemctl reset-failed")
	j.sh(j.b, "systemctl start --no-block report; for i in 1 2 3 4 5 6; do systemctl daemon-reexec; done")
	j.awaitJob("by hand +b .* succeeded")
	j.awaitNoProblem()
}

func (j jobs) meetRollout() {
	j.onAll("cp -r /srv/shared/folders/machine /etc/locksmith/credentials; " +
		"printf 'LOCKSMITHD_POLL=500ms\\nLOCKSMITHD_HEALTH_STABLE_FOR=500ms\\nLOCKSMITHD_ROLLOUTS_REBOOT=true\\n' >> /etc/locksmith/locksmith.env; " +
		"systemctl enable --now locksmithd")
	j.await(j.a, "locksmithctl plan --all | grep -c ' idle ' | grep -x 3")
	j.sh(j.a, "touch /srv/shared/hangs; coordctl jobs retry report; systemctl start --no-block report")
	j.awaitRun(6)
	j.sh(j.a, "locksmithctl --secret-file "+secretFile+" rollout start --group default")
	for _, m := range j.others(j.a) {
		m.WaitBoots(harness.WithTimeout(j.T, rolloutTime), 2)
	}
	j.Log(j.await(j.a, "locksmithctl plan | grep 'the job report.service is running'"))
	j.sh(j.a, "rm /srv/shared/hangs")
	j.a.WaitBoots(harness.WithTimeout(j.T, rolloutTime), 2)
	j.awaitJob(":[0-9]+ +a .* succeeded")
	j.awaitRun(6)
	j.awaitNoProblem()
}

// awaitIdle waits until no start of the job is left.
func (j jobs) awaitIdle() {
	j.Helper()
	for _, m := range j.Machines {
		j.await(m, "systemctl is-active report lock-timer@report lock-wait@report lock-run@report.target | grep -cx inactive | grep -x 4")
	}
}

// startWhileActive starts the job right after a run, while lock-timer@ has not ended yet.
func (j jobs) startWhileActive() {
	j.awaitIdle()
	j.sh(j.b, "for n in 7 8 9; do systemctl start report; test $(wc -l < /srv/shared/runs) = $n; done; "+
		"touch /srv/shared/broken; ! systemctl start report")
	j.awaitJob("by hand +b .* failed")
	j.sh(j.b, "rm /srv/shared/broken; systemctl reset-failed")
	j.awaitIdle()
	j.awaitRun(10)
}

// missRequirements keeps the job from starting on each machine, for three different reasons.
func (j jobs) missRequirements() {
	const dropIn = "/run/systemd/system/report.service.d/unmet.conf"
	j.a.WriteFile("/run/systemd/system/broken.service", "[Service]\nType=oneshot\nExecStart=/bin/false\n")
	j.a.WriteFile(dropIn, "[Unit]\nRequires=broken.service\nAfter=broken.service\n")
	j.b.WriteFile(dropIn, "[Service]\nExecCondition=/bin/false\n")
	j.c.WriteFile(dropIn, "[Unit]\nConditionPathExists=/missing\n")
	j.fireSoon()
	j.await(j.a, "coordctl jobs report; coordctl jobs report | grep -c unstarted | grep -x 3")
	j.awaitProblem("job_failed", "has not started")
	j.awaitIdle()
	j.onAll("rm " + dropIn + "; systemctl daemon-reload; systemctl reset-failed")
}

// postpone lets a machine catch up while it drains, and starts the job by hand on one that waits to catch up.
func (j jobs) postpone() {
	j.c.WriteFile("/etc/locksmith/locksmithd.yaml.d/drain.yaml", "hooks: {before: [[/bin/sh, -c, 'touch /run/draining; sleep 300']]}\n")
	j.sh(j.c, "systemctl restart locksmithd; touch /run/reboot-required")
	j.await(j.c, "test -e /run/draining")
	j.sh(j.c, "touch /srv/shared/hangs; systemctl restart report.timer")
	j.awaitJob(" c .* postponed")
	j.sh(j.a, "systemctl start --no-block report")
	j.awaitRun(11)
	j.sh(j.b, "systemctl start lock-timer@report; systemctl start --no-block report")
	j.await(j.b, "systemctl is-active lock-wait@report | grep -x activating")
	j.sh(j.c, "rm /srv/shared/hangs /run/reboot-required /etc/locksmith/locksmithd.yaml.d/drain.yaml; systemctl restart locksmithd")
	j.awaitJob("by hand +b .* succeeded")
	j.awaitIdle()
	j.awaitRun(12)
	j.awaitNoProblem()
}

// changeCalendar only reloads systemd, so neither the timer nor lock-timer@ starts.
func (j jobs) changeCalendar() {
	j.fireSoon()
	j.setTimer("OnCalendar=2199-01-01 UTC\nRandomizedDelaySec=1h")
	j.awaitJob("2199-01-01")
	j.expect(j.sh(j.a, "coordctl jobs -w json"), `"delay_seconds":3601`)
	j.await(j.a, "systemctl list-timers | grep -c lock-wake-report | grep -x 1")
}

// TestSecondDayOfTheStepsOfAJob stops a job before and after its main command, and lets a hook start a job that is postponed.
func TestSecondDayOfTheStepsOfAJob(t *testing.T) {
	j := newJobs(t)
	j.sh(j.a, "touch /srv/shared/hangs; systemctl enable lock-timer@report; systemctl start report.timer")
	j.awaitRun(1)
	j.sh(j.a, "systemctl stop report.timer; systemctl stop report")
	for i, step := range []string{"ExecStartPre", "ExecStartPost"} {
		j.awaitIdle()
		j.a.WriteFile("/etc/systemd/system/report.service", "[Service]\nType=oneshot\nExecStart=/bin/true\n"+step+"=/usr/local/bin/report\n")
		j.sh(j.a, "systemctl daemon-reload; systemctl start --no-block report")
		j.awaitRun(i + 2)
		j.sh(j.a, "systemctl stop report")
		j.awaitJob("by hand .* interrupted")
	}
	j.awaitIdle()

	j.sh(j.a, "rm /srv/shared/hangs; coordctl jobs forget report; touch /run/locksmith/going-down; systemctl start report.timer")
	j.await(j.a, "test $(coordctl jobs report | grep -c postponed) -ge 3")
	j.setTimer("OnCalendar=2199-01-01 UTC")
	j.await(j.a, "! systemctl list-jobs | grep report")
	j.awaitRun(3)
	j.sh(j.a, "systemctl start report")
	j.awaitRun(4)
	j.awaitJob(":[0-9]+ +a .* succeeded")
	j.awaitIdle()
}
