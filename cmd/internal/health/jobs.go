package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
	"github.com/coordd/coordd/recipes/schedule"
)

func judgeJobs(f *facts, found *findings) (State, string) {
	if f.jobs.err != nil {
		return unknown(f.jobs.err)
	}
	jobs := f.jobs.value
	if len(jobs.items) == 0 {
		return unlessPartial(jobs.isPartial, Unused, "no jobs")
	}
	var running, failed, due int
	for _, job := range jobs.items {
		if _, isRunning := runInProgress(job); isRunning {
			running++
		}
		if run, ok := job.Failure(); ok {
			failed++
			found.add(failedJob(job, run, f.now))
		}
		if job.IsDue(f.now) {
			due++
		}
		if isOverdue(job, f.now) {
			found.add(overdueJob(job, f.now, f.members.value.inPod))
		}
	}
	return unlessPartial(jobs.isPartial, OK, list(count(len(jobs.items), "job"), some(running, "running"), some(failed, "failed"), some(due, "due")))
}

func runInProgress(job recipes.Job) (_ recipes.JobRun, ok bool) {
	for _, run := range job.Runs {
		if run.Result == recipes.RunRunning {
			return run, true
		}
	}
	return recipes.JobRun{}, false
}

// isOverdue allows for starts that are late by more than the job has announced. None is late by more than two due times.
func isOverdue(job recipes.Job, now time.Time) bool {
	overdue := job.Overdue(now)
	if overdue == 0 {
		return false
	}
	if overdue > jobMaxDelay {
		return true
	}
	s, err := schedule.Parse(job.Schedule, time.UTC)
	if _, isRunning := runInProgress(job); err != nil || isRunning {
		return false
	}
	third := job.Next
	for range 2 {
		if third = s.Next(third); third.IsZero() {
			return false
		}
	}
	return third.Sub(job.Next) < overdue
}

func failedJob(job recipes.Job, run recipes.JobRun, now time.Time) Problem {
	p := Problem{Code: JobFailed, Subject: job.Name, Summary: "The job " + job.Name + " has failed.", Commands: []string{showRuns(job)}}
	showLog := commented("journalctl --unit 'lock-timer@*' --lines 20", "on "+run.Host)
	if run.Result == recipes.RunRefused {
		p.Summary = "lock-timer@ does not support the job " + job.Name + " as it is set up on " + run.Host + "."
		p.Cause = "it objected to the timer or the service " + human.Age(now.Sub(run.End)) + " ago"
		p.Remedy = "Correct what the log names, and restart the timer. If that host no longer uses lock-timer@ for the job, " +
			"'coordctl jobs forget' ends this problem."
		p.Commands = append(p.Commands, showLog)
		return p
	}
	if run.Result == recipes.RunUnstarted {
		p.Summary = "The job " + job.Name + " has not started."
		p.Cause = "on " + run.Host + ", a unit that it requires has failed, a condition was false, or its start was cancelled"
		p.Remedy = "Correct that, and start its service with systemctl. To do without this run: coordctl jobs cancel " + input.ShellOperand(job.Name)
		p.Commands = append(p.Commands, showLog)
		return p
	}
	p.Cause = "its run on " + run.Host + " ended " + human.Age(now.Sub(run.End)) + " ago"
	if run.ExitCode != 0 {
		p.Cause += fmt.Sprintf(" with exit code %d", run.ExitCode)
	}
	if current, isRunning := runInProgress(job); isRunning {
		p.Remedy = "The job is running again, on " + current.Host + ". If that run succeeds, this problem ends."
	}
	return p
}

func overdueJob(job recipes.Job, now time.Time, inPod bool) Problem {
	p := Problem{Code: JobOverdue, Subject: job.Name, Summary: "The job " + job.Name + " is overdue by " + human.Age(job.Overdue(now)) + "."}
	if run, isRunning := runInProgress(job); isRunning {
		p.Cause = "an earlier run on " + run.Host + " has been running for " + human.Age(now.Sub(run.Start))
		p.Remedy = "If that run hangs, end it with: coordctl jobs cancel " + input.ShellOperand(job.Name)
		p.Commands = []string{commented("coordctl locks "+input.ShellOperand(job.Name), "shows its process")}
		return p
	}
	p.Cause = "no host has started it; its schedule is " + job.Schedule
	switch last := job.LastScheduled(); {
	case last.Due.Equal(job.Next):
		p.Cause = "its run is recorded as " + string(last.Result) + ", and no host has started it again"
	case last.Host != "":
		p.Cause += ", and it last ran on " + last.Host
	}
	listTimers := commented("systemctl list-timers --all", "on its hosts")
	if inPod {
		listTimers = commented("kubectl get cronjobs --all-namespaces", "if a CronJob starts it")
	}
	p.Commands = []string{showRuns(job), listTimers}
	return p
}

func showRuns(job recipes.Job) string {
	return commented("coordctl jobs "+input.ShellOperand(job.Name), "shows its runs")
}

// some returns a number with its label, or "" for 0.
func some(n int, label string) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprintf("%d %s", n, label)
}

// list joins the parts that are not empty.
func list(parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), ", ")
}
