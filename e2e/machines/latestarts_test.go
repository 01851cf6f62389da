//go:build long

package machines_test

import (
	"fmt"
	"testing"

	"github.com/coordd/coordd/e2e/internal/doccode"
)

// TestSecondDayOfLateStarts has starts that reach a job while it runs or right afterwards. The job's own count of its runs must
// agree with the store's.
func TestSecondDayOfLateStarts(t *testing.T) {
	j := newJobs(t)
	j.onAll("systemctl enable lock-timer@report")

	j.outlastDueTimes("TimeoutStartSec=7", "")
	j.outlastDueTimes("TimeoutStartSec=7\nRestart=on-abort", "") // which does not apply to a timeout
	j.outlastDueTimes("TimeoutStartSec=7\nRestart=on-failure", "StartLimitBurst=2\nStartLimitIntervalSec=1h")
	j.reachTheStartLimit()
	j.resetBetweenAttempts()
	j.startWhileRunning()
	j.killAndStop()
	j.moveToAnEarlierTime()
}

// begin replaces the job, and forgets its runs.
func (j jobs) begin(service, unit string) {
	j.onAll("systemctl stop report.timer")
	j.await(j.a, "test -z \"$(coordctl locks)\"")
	j.onAll("while systemctl list-jobs | grep report || systemctl is-active lock-timer@report; do sleep 0.2; done")
	j.sh(j.a, "coordctl jobs forget report || true; : > /srv/shared/runs; rm -f /srv/shared/hangs")
	j.writeOnAll("/etc/systemd/system/report.service",
		"[Unit]\n"+unit+"\n[Service]\nType=oneshot\nExecStart=/usr/local/bin/report\n"+service+"\n")
	j.setTimer("OnCalendar=2199-01-01 UTC")
}

// outlastDueTimes lets the job time out after its next due time, so that the timer fires as soon as it has ended.
func (j jobs) outlastDueTimes(service, unit string) {
	j.begin(service, unit)
	attempts := "1"
	if unit != "" {
		attempts = "2"
	}

	j.setTimer("OnCalendar=*:*:0/3")
	j.sh(j.a, "touch /srv/shared/hangs; systemctl start report.timer")
	j.await(j.a, "coordctl jobs report; test $(coordctl jobs report | grep -c failed) -ge 2")
	j.sh(j.a, "cat /srv/shared/runs; test \"$(uniq -c /srv/shared/runs | head -2 | awk '{print $1}' | uniq)\" = "+attempts)
	j.sh(j.a, "systemctl stop report.timer; rm /srv/shared/hangs")
	j.await(j.a, "! systemctl is-active lock-timer@report")
	j.sh(j.a, "! grep by-hand /srv/shared/runs")
}

// reachTheStartLimit has attempts that reach their limit only if each one begins promptly. The pause between two looks at a job
// grows with its run, and the limit counts only the later attempts.
func (j jobs) reachTheStartLimit() {
	j.begin("ExecStartPost=/bin/sh -c '[ $$(wc -l < /srv/shared/runs) != 1 ] || sleep 12; exit 1'\nRestart=on-failure",
		"StartLimitBurst=10\nStartLimitIntervalSec=8")
	j.sh(j.a, "systemctl start report.timer; systemctl start --no-block report")
	j.awaitJob("by hand .* failed")
}

// resetBetweenAttempts makes systemd forget the result and the count of attempts that have failed.
func (j jobs) resetBetweenAttempts() {
	j.begin("Restart=on-failure\nRestartSec=5", "")
	j.sh(j.a, "touch /srv/shared/broken; systemctl start report.timer; systemctl start --no-block report")
	for attempts := 1; attempts <= 2; attempts++ {
		j.await(j.a, fmt.Sprintf("test $(wc -l < /srv/shared/runs) -ge %d; systemctl show report | grep -x SubState=auto-restart", attempts))
		j.sh(j.a, "systemctl reset-failed")
	}

	j.sh(j.a, "rm /srv/shared/broken")
	j.awaitJob("succeeded")
	j.sh(j.a, "test $(wc -l < /srv/shared/runs) -ge 3; coordctl jobs report | grep -c '^by hand' | grep -x 1")
}

// startWhileRunning starts a job that runs already. As under plain systemd, that adds no run.
func (j jobs) startWhileRunning() {
	for _, serviceType := range []string{"oneshot", "simple"} {
		j.begin("Type="+serviceType, "")
		j.sh(j.a, "touch /srv/shared/hangs; systemctl start report.timer; systemctl start --no-block report")
		j.awaitRun(1)
		j.awaitJob("running")
		if serviceType == "simple" {
			j.sh(j.a, "systemctl start report; systemctl is-active report")
		} else {
			j.sh(j.a, "systemctl start --no-block report; sleep 2; systemctl is-active report | grep -x activating")
		}

		j.sh(j.a, "rm /srv/shared/hangs")
		j.awaitJob("succeeded")
		j.await(j.a, "! systemctl is-active lock-timer@report")
		j.awaitRun(1)
	}
}

// killAndStop kills the job, first at the end of a stop, which another machine makes up for, and then without one.
func (j jobs) killAndStop() {
	j.begin("KillSignal=SIGCONT\nTimeoutStopSec=1", "")
	j.sh(j.a, "touch /srv/shared/hangs")
	j.fireSoon()
	j.sh(j.awaitRun(1), "systemctl stop report")
	j.sh(j.awaitRun(2), "kill -KILL $(systemctl show --value --property=MainPID report)")

	j.awaitJob("failed")
	j.await(j.a, "test -z \"$(coordctl locks)\"")
	j.expect(j.sh(j.a, "coordctl jobs report"), "interrupted")
	j.awaitRun(2)
}

// moveToAnEarlierTime gives the timers a time that has just passed, so that they fire at the reload.
func (j jobs) moveToAnEarlierTime() {
	j.begin("", "")
	// The pause lets the restart of the timer come before lock-timer@ looks at it.
	j.writeOnAll("/etc/systemd/system/lock-timer@.service.d/slow.conf", "[Service]\nExecStartPre=/bin/sleep 2\n")
	j.setTimer("Persistent=true\nOnCalendar=2199-01-01 UTC")
	j.onAll("systemctl start report.timer; systemctl start lock-timer@report")
	j.await(j.a, "test -z \"$(coordctl locks)\"")

	passed := j.sh(j.a, "date --utc --date '1 second' '+%T UTC'; sleep 3")
	j.writeOnAll("/etc/systemd/system/report.timer", "[Timer]\nPersistent=true\nAccuracySec=1s\nOnCalendar="+passed+"\n")
	steps := doccode.Find(j.T, "service-units", "systemctl daemon-reload")
	if j.systemdVersion() < 252 {
		steps = doccode.Find(j.T, "service-units", "systemctl stop")
	}
	for _, m := range j.Machines {
		j.await(m, "! systemctl is-active lock-timer@report")
		j.sh(m, steps+"sleep 1")
		j.await(m, "! systemctl list-jobs | grep report && ! systemctl is-active lock-timer@report")
	}
	j.sh(j.a, "cat /srv/shared/runs; test $(wc -l < /srv/shared/runs) -le 1; ! grep by-hand /srv/shared/runs")
}
