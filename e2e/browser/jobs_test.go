package browser

import (
	"context"
	"errors"
	"os/exec"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
	"github.com/coordd/coordd/recipes/schedule"
)

// runJob records a run of a daily job.
func runJob(t *testing.T, client *clientv3.Client, name string, daysAgo int, result error) {
	t.Helper()
	daily, err := schedule.Parse("02:00 Europe/Berlin", time.UTC)
	testenv.Must(t, err)
	err = recipes.NewMutex(harness.NewSession(t, client), name, nil).WithHold(harness.Context(t), func(ctx context.Context, h *recipes.Hold) error {
		_, err := h.RunScheduled(ctx, daily, daily.Due(time.Now().AddDate(0, 0, -daysAgo)), func(context.Context) error { return result })
		return err
	})
	if !errors.Is(err, result) {
		t.Fatal(err)
	}
}

func testJobs(t *testing.T, member string, client *clientv3.Client) {
	p := open(t, member, "#/jobs/")
	p.sees("No job has run.")
	runJob(t, client, "backup", 0, nil)
	runJob(t, client, "<b>report</b>", 5, nil)
	runJob(t, client, "<b>report</b>", 3, errors.New("no mail server"))
	put(t, client, recipes.DefaultLockPrefix+"/old/ran", "2020-01-01T00:00:00Z")
	for _, text := range []string{"succeeded", "<b>report</b>", "failed", "overdue by", "finished"} {
		p.sees(text)
	}
	p.inspect("jobs")
	p.visit("#/jobs/%3cb%3ereport%3c/b%3e")
	p.sees("Last runs of <b>report</b>")
	p.sees("*-*-* 02:00:00 Europe/Berlin")

	// The next run of backup does not find its command.
	p.visit("#/jobs/")
	p.seesInRow("backup", "succeeded")
	run := exec.CommandContext(harness.Context(t), testenv.Program(t, "coordctl"), "--endpoints", member,
		"run", "--lock", "backup", "--schedule", "* * * * *", "--", "no-such-program")
	if out, err := run.CombinedOutput(); run.ProcessState.ExitCode() != 127 {
		t.Fatalf("coordctl run: %v, want exit code 127\n%s", err, out)
	}
	p.seesInRow("backup", "failed exit code 127")

	for _, name := range []string{"backup", "<b>report</b>", "old"} {
		testenv.Must(t, admin.ForgetJob(harness.Context(t), client, name))
	}
	p.sees("No job has run.")
}
