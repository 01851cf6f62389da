package webapi_test

import (
	"encoding/json"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/slots"
)

// TestCommandsAndRoutesWarnAlike makes each change as a dry run of the command, and then through its route.
func TestCommandsAndRoutesWarnAlike(t *testing.T) {
	program := testenv.Program(t, "locksmithctl")
	ctx := t.Context()
	m := start(t, nil)
	m.fill(t)
	failed, err := json.Marshal(slots.Record{Request: slots.Request{ID: "id-1", Hostname: "web-1"}, Phase: slots.Verifying, Updated: true, Failed: "dpkg"})
	testenv.Must(t, err)
	_, err = m.client.Put(ctx, slots.DefaultPrefix+"/slots/holders/web/id-1", string(failed))
	testenv.Must(t, err)
	get[slots.Schedule](t, m, `set-schedule {"group":"web","windows":["02:00 1h UTC"]}`)
	get[slots.Pause](t, m, `pause {"cluster":true,"reason":"a flood"}`)

	for _, change := range []struct{ request, command, want string }{
		{`resume {"group":"web"}`, "resume", "The cluster remains paused"},
		{`set-schedule {"group":"web","windows":[]}`, "policy --window none", "Not in the new policy: 02:00 1h UTC"},
		{`hold {"group":"web","machine":"web-1","for":"1h","reason":"r"}`, "hold web-1 --for 1h --reason r", "web-1 holds a slot"},
		{`unlock {"group":"web","machine":"web-1","reason":"r"}`, "unlock web-1 --reason r", "packages may be half installed"},
	} {
		var printed strings.Builder
		command := exec.CommandContext(ctx, program, strings.Fields("--dry-run --group web --timeout 1m "+change.command)...)
		command.Env = []string{"LOCKSMITHCTL_ENDPOINT=" + m.ClientURLs()[0], "RUNTIME_DIRECTORY=" + t.TempDir()}
		command.Stderr = &printed
		if err := command.Run(); err != nil {
			t.Fatalf("%s: %v\n%s", change.command, err, &printed)
		}

		answer := get[operator.Remarks](t, m, change.request)
		ofRoute := strings.Join(slices.Concat(answer.Notes, answer.Warnings), "\n") + "\n"
		ofCommand := strings.TrimPrefix(printed.String(), "Group web\n") // policy names its group first
		ofCommand = strings.ReplaceAll(ofCommand, "Warning: ", "")
		if ofRoute != ofCommand || !strings.Contains(ofRoute, change.want) {
			t.Errorf("%s answers %q, and the command prints %q; want %q in both", change.request, ofRoute, ofCommand, change.want)
		}
	}
}
