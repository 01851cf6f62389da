package locks

import (
	"errors"
	"fmt"
	"time"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

var jobsRetryCommand = cli.Command{
	Use:   "retry NAME",
	Short: "Let the next start repeat a failed or cancelled run",
	Long: `Open the due time of a job's last run again, unless that run has succeeded. The next start on any host then runs the job,
so repair it first. retry starts nothing itself: run the job's line of the crontab, or start its service with systemctl. Until
then the job is overdue. A start always takes the latest due time, so an older one cannot be repeated.`,
	Example: `  coordctl jobs retry report`,
	Formats: output.RecordFormats,
	Args:    oneJob,
	Ask:     retryJob,
}

var jobsCancelCommand = cli.Command{
	Use:   "cancel NAME",
	Short: "Stop the run of a job, so that no host repeats it",
	Long: `Record a due time as cancelled: that of the run in progress, or else the latest one, if no host has finished it. No host
runs the job for that time afterwards. Later due times run as usual, immediately if one has passed.

The command of a run in progress gets TERM, and the service of lock-timer@ is stopped. The run keeps the lock, and shows as
running, until it has ended. If it ignores TERM, or belongs to Python, Node or an earlier release, end it on its host.`,
	Example: `  coordctl jobs cancel report`,
	Formats: output.RecordFormats,
	Args:    oneJob,
	Ask:     cancelJob,
}

// changedRun is the output of retry and cancel for programs.
type changedRun struct {
	Job     string    `json:"job"`
	Due     time.Time `json:"due"`
	Running bool      `json:"running"`
}

func retryJob(r cli.Request) (output.Result, error) {
	name := r.Arg(0)
	due, err := admin.RetryJob(r.Ctx, r.Client, name)
	if errors.Is(err, admin.ErrNoRun) {
		return output.Result{}, exit.WithAdvice(fmt.Errorf("the job %q has no failed or cancelled run to repeat", name),
			"to run it once more, start its service, or use `coordctl run` without --schedule")
	}
	write := func(t *output.Text) {
		t.Linef("The run of %s for %s is open again.", name, human.Time(due.Local()))
		t.Line("Now start the job on one host: run its line of the crontab, or start its service with systemctl.")
	}
	return output.Result{JSON: changedRun{Job: name, Due: due}, Text: write}, jobError(r, err)
}

func cancelJob(r cli.Request) (output.Result, error) {
	name := r.Arg(0)
	session, err := holdingNothing(r).openSession(&recipes.SessionOptions{Identity: operator()})
	if err != nil {
		return output.Result{}, err
	}
	defer session.Close() // its lease holds nothing
	before, err := recipes.ReadJob(r.Ctx, r.Client, name)
	if err != nil {
		return output.Result{}, jobError(r, err)
	}
	run, err := admin.CancelJob(r.Ctx, session, name)
	if errors.Is(err, admin.ErrNoRun) {
		return output.Result{}, exit.WithAdvice(fmt.Errorf("the job %q is neither running nor due", name),
			fmt.Sprintf("`coordctl jobs %s` shows its runs", input.ShellOperand(name)))
	}
	changed := changedRun{Job: name, Due: run.Due, Running: run.Result == recipes.RunRunning}
	write := func(t *output.Text) {
		t.Linef("Cancelled the run of %s for %s.", name, human.Time(run.Due.Local()))
		if !changed.Running {
			return
		}
		t.Linef("%s was told to stop it. If it still shows as running, end it there.", t.Cell([]byte(run.Host)))
		if before.IsDue(time.Now()) {
			t.Line("Another due time has passed, so a host that waits runs the job next.")
		}
	}
	return output.Result{JSON: changed, Text: write}, jobError(r, err)
}
