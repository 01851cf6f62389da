package locks

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
	"github.com/coordd/coordd/recipes/human"
)

var jobsCommand = cli.Command{
	Use:   "jobs [NAME]",
	Short: "Show the last runs of jobs, and when each is due next",
	Long: `Show the last run of each job, and when the job is due next. With a name, show its last ten runs. Jobs come from
coordctl run with --schedule or --once-per, from lock-timer@, and from the libraries. Only a job with a schedule has a next
due time.

  running      a host runs it now
  succeeded    it has ended with exit code 0, or without an error
  failed       it has ended otherwise; no host repeats it before coordctl jobs retry
  finished     it has ended, and an earlier release or a full store has not kept the result
  interrupted  it was told to stop; the next host repeats it
  lost         its host died or lost the lock; the next host repeats it
  unstarted    systemd did not start it, as when a condition is false or a required unit fails; the next host tries
  postponed    its host was about to reboot or update; the next host runs it
  cancelled    coordctl jobs cancel has ended it; no host repeats it
  refused      lock-timer@ does not support the job as it is set up on that host; its log says why

A run of Python or Node also counts as lost if its program was stopped.

coordctl run with the job's lock but without --schedule is a run by hand. It has no due time, is never repeated, and does not
replace a scheduled run. If it succeeds, the warning about a failed run ends.

To pause a job briefly, hold its lock with coordctl lock NAME. The starts wait, and the job then runs once, for the latest
due time. The pause also ends if that command dies or loses the lock.

Times are in the time zone of this machine. The list omits what the user may not read: credentials with --lock-prefix see
their own jobs, and those with --role lock-viewer see all.`,
	Example: `  coordctl jobs
  coordctl jobs report -w json
  coordctl jobs forget report`,
	Needs:    needsJobs,
	Sub:      []cli.Command{jobsRetryCommand, jobsCancelCommand, jobsForgetCommand},
	Formats:  "json, simple, table",
	ListedBy: "coordctl jobs",
	Args:     cli.OptionalNonEmpty("at most one name").Naming(jobName),
	Ask: func(r cli.Request) (output.Result, error) {
		now := time.Now()
		if len(r.Args) == 0 {
			jobs, err := recipes.ListJobs(r.Ctx, r.Client)
			return output.Result{JSON: jobList{jobs}, Text: func(t *output.Text) { writeJobs(t, jobs, now) }}, jobError(r, err)
		}
		job, err := recipes.ReadJob(r.Ctx, r.Client, r.Arg(0))
		return output.Result{JSON: jobList{[]recipes.Job{job}}, Text: func(t *output.Text) { writeRuns(t, job, now) }}, jobError(r, err)
	},
}

var oneJob = cli.OneNonEmpty("the name of a job").Naming(jobName)

type jobList struct {
	Jobs []recipes.Job `json:"jobs"`
}

var jobsForgetCommand = cli.Command{
	Use:   "forget NAME",
	Short: "Delete the runs and the schedule of a job",
	Long: `Delete the runs and the schedule of a job. That ends the alerts for a retired job. A host that starts the job
afterwards runs it, also for a due time for which it has run before. coordctl refuses while the job runs.`,
	Example: `  coordctl jobs forget report`,
	Formats: output.RecordFormats,
	Args:    oneJob,
	Ask: func(r cli.Request) (output.Result, error) {
		err := admin.ForgetJob(r.Ctx, r.Client, r.Arg(0))
		return output.Result{JSON: map[string]string{"forgotten": r.Arg(0)}, Text: func(t *output.Text) { t.Linef("Forgot the job %s", r.Arg(0)) }}, jobError(r, err)
	},
}

// jobError adds advice to an error of the job in the arguments.
func jobError(r cli.Request, err error) error {
	switch {
	case errors.Is(err, recipes.ErrNoJob):
		return exit.WithAdvice(fmt.Errorf("no job %q has run", r.Arg(0)), "`coordctl jobs` lists the jobs")
	case errors.Is(err, recipes.ErrLocked):
		return exit.WithAdvice(fmt.Errorf("the job %q is running", r.Arg(0)), "try again after its end; `coordctl locks` shows its host")
	}
	return clientv3.ContextError(r.Ctx, err)
}

// writeJobs writes one line for each job, with its last run.
func writeJobs(t *output.Text, jobs []recipes.Job, now time.Time) {
	t.Table("Job", "Due", "Host", "Took", "Result", "Next")
	if len(jobs) == 0 {
		t.Line("No job has run.")
		return
	}
	t.Line("JOB\tDUE\tHOST\tTOOK\tRESULT\tNEXT")
	for _, job := range jobs {
		var last recipes.JobRun
		if len(job.Runs) > 0 {
			last = job.Runs[0]
		}
		writeRowAndColumns(t, t.Cell([]byte(job.Name)), dueText(last), t.Cell([]byte(last.Host)), tookText(last, now), resultText(t, last), nextText(job, now))
	}
	t.Align(0)
}

// writeRuns writes one line for each run of a job.
func writeRuns(t *output.Text, job recipes.Job, now time.Time) {
	t.Table("Due", "Host", "Started", "Took", "Result")
	t.Linef("Schedule: %s", cmp.Or(t.Cell([]byte(job.Schedule)), unknownCell))
	t.Linef("Next:     %s\n", cmp.Or(nextText(job, now), unknownCell))
	t.Line("DUE\tHOST\tSTARTED\tTOOK\tRESULT")
	for _, run := range job.Runs {
		writeRowAndColumns(t, dueText(run), t.Cell([]byte(run.Host)), clockText(run.Start), tookText(run, now), resultText(t, run))
	}
	t.Align(0)
}

// unknownCell stands for a value that is not known.
const unknownCell = "-"

// writeRowAndColumns adds a row, which is a line with columns in simple output.
func writeRowAndColumns(t *output.Text, cells ...string) {
	var row []any
	var line string
	for _, cell := range cells {
		cell = cmp.Or(cell, unknownCell)
		row, line = append(row, cell), line+cell+"\t"
	}
	t.Row(row...)
	t.Line(line)
}

func dueText(run recipes.JobRun) string {
	switch {
	case run.Manual:
		return "by hand"
	case run.Result == recipes.RunRefused:
		return ""
	}
	return clockText(run.Due)
}

func clockText(moment time.Time) string {
	if moment.IsZero() {
		return ""
	}
	return moment.Local().Format(time.DateTime) // without a zone: scripts count the words of a row
}

func nextText(job recipes.Job, now time.Time) string {
	switch {
	case job.Next.IsZero():
		return ""
	case job.Overdue(now) > 0:
		return clockText(job.Next) + ", overdue by " + human.Age(job.Overdue(now))
	case job.IsDue(now):
		return clockText(job.Next) + ", within the delay of its timer"
	}
	return clockText(job.Next) + ", in " + human.Age(job.Next.Sub(now))
}

func tookText(run recipes.JobRun, now time.Time) string {
	switch {
	case run.Result == recipes.RunRunning:
		return human.Age(now.Sub(run.Start))
	case run.End.IsZero():
		return ""
	}
	return human.Age(run.End.Sub(run.Start))
}

func resultText(t *output.Text, run recipes.JobRun) string {
	if run.ExitCode != 0 {
		return fmt.Sprintf("%s (exit code %d)", t.Cell([]byte(run.Result)), run.ExitCode)
	}
	return t.Cell([]byte(run.Result))
}
