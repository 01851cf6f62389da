package webapi_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/app"
	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/slots"
)

// TestCommandsAndRoutesWarnAlike makes each change as a dry run of the command, and then through its route.
func TestCommandsAndRoutesWarnAlike(t *testing.T) {
	ctx := t.Context()
	m := start(t, nil)
	m.fill(t)
	failed, err := json.Marshal(slots.Record{ID: "id-1", Hostname: "web-1", Phase: slots.Verifying, Updated: true, Failed: "dpkg"})
	testenv.Must(t, err)
	_, err = m.client.Put(ctx, slots.DefaultPrefix+"/slots/holders/web/id-1", string(failed))
	testenv.Must(t, err)
	get[slots.Schedule](t, m, `set-schedule {"group":"web","windows":["02:00 1h UTC"]}`)
	get[slots.Pause](t, m, `pause {"cluster":true,"reason":"a flood"}`)

	var printed strings.Builder
	m.web.DryRun()
	c := &app.Client{Store: m.client, Prefix: slots.DefaultPrefix, Group: m.web, DryRun: true, By: "ann", Notes: &printed}
	noWindows := func(_ *slots.Policy, s *slots.Schedule) bool {
		s.Windows = nil
		return true
	}
	for _, change := range []struct {
		request, want string
		command       func() (*app.Result, error)
	}{
		{`resume {"group":"web"}`, "The cluster remains paused",
			func() (*app.Result, error) { return c.Resume(ctx, false) }},
		{`set-schedule {"group":"web","windows":[]}`, "Not in the new policy: 02:00 1h UTC",
			func() (*app.Result, error) { return c.Policy(ctx, false, noWindows) }},
		{`hold {"group":"web","machine":"web-1","for":"1h","reason":"r"}`, "web-1 holds a slot",
			func() (*app.Result, error) { return c.Hold(ctx, "web-1", time.Hour, "r", false) }},
		{`unlock {"group":"web","machine":"web-1","reason":"r"}`, "packages may be half installed",
			func() (*app.Result, error) { return c.Unlock(ctx, app.UnlockRequest{Machine: "web-1", Reason: "r"}) }},
	} {
		printed.Reset()
		_, err := change.command()
		testenv.Must(t, err)
		answer := get[operator.Remarks](t, m, change.request)
		ofRoute := strings.Join(slices.Concat(answer.Notes, answer.Warnings), "\n") + "\n"
		ofCommand := strings.ReplaceAll(printed.String(), "Warning: ", "")
		if ofRoute != ofCommand || !strings.Contains(ofRoute, change.want) {
			t.Errorf("%s answers %q, and the command prints %q; want %q in both", change.request, ofRoute, ofCommand, change.want)
		}
	}
}
