package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/recipes"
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
		if isRunning(job) {
			running++
		}
		if job.Failed() {
			failed++
			found.add(failedJob(job, f.now))
		}
		if !job.Next.IsZero() && job.Next.Before(f.now) {
			due++
		}
		if isOverdue(job, f.now) {
			found.add(overdueJob(job, f.now))
		}
	}
	return unlessPartial(jobs.isPartial, OK, list(count(len(jobs.items), "job"), some(running, "running"), some(failed, "failed"), some(due, "due")))
}

func isRunning(job recipes.Job) bool {
	return len(job.Runs) > 0 && job.Runs[0].Result == recipes.RunRunning
}

// isOverdue allows for timers that start a job late on purpose. None does so by more than two due times.
func isOverdue(job recipes.Job, now time.Time) bool {
	if job.Next.IsZero() {
		return false
	}
	if now.Sub(job.Next) > jobMaxDelay {
		return true
	}
	s, err := schedule.Parse(job.Schedule, time.UTC)
	if err != nil || isRunning(job) {
		return false
	}
	third := job.Next
	for range 2 {
		if third = s.Next(third); third.IsZero() {
			return false
		}
	}
	return third.Before(now)
}

func failedJob(job recipes.Job, now time.Time) Problem {
	run := job.Runs[slices.IndexFunc(job.Runs, func(r recipes.JobRun) bool { return r.Result == recipes.RunFailed })]
	cause := "its run on " + run.Host + " ended " + Age(now.Sub(run.End)) + " ago"
	if run.ExitCode != 0 {
		cause += fmt.Sprintf(" with exit code %d", run.ExitCode)
	}
	return Problem{Code: JobFailed, Subject: job.Name, Summary: "The job " + job.Name + " has failed.", Cause: cause, Commands: []string{showRuns(job)}}
}

func overdueJob(job recipes.Job, now time.Time) Problem {
	p := Problem{Code: JobOverdue, Subject: job.Name, Summary: "The job " + job.Name + " is overdue by " + Age(now.Sub(job.Next)) + "."}
	if isRunning(job) {
		p.Cause = "an earlier run on " + job.Runs[0].Host + " has been running for " + Age(now.Sub(job.Runs[0].Start))
		p.Remedy = "If that run hangs, end it on its host."
		p.Commands = []string{commented("coordctl locks "+operand(job.Name), "shows its process")}
		return p
	}
	p.Cause = "no host has started it; its schedule is " + job.Schedule
	if len(job.Runs) > 0 {
		p.Cause += ", and it last ran on " + job.Runs[0].Host
	}
	p.Commands = []string{showRuns(job), commented("systemctl list-timers --all", "on its hosts")}
	return p
}

func showRuns(job recipes.Job) string {
	return commented("coordctl jobs "+operand(job.Name), "shows its runs")
}

// operand returns a name as the last argument of a command.
func operand(name string) string {
	if strings.HasPrefix(name, "-") {
		return "-- " + input.ShellWord(name)
	}
	return input.ShellWord(name)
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
