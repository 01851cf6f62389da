package webapi_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/slots"
)

func TestSchedule(t *testing.T) {
	m := start(t, nil)
	m.fill(t)
	for request, want := range map[string]string{
		`hold "machine":"web-2","reason":"r"`:              `400 {"code":3,"message":"for: `,
		`hold "machine":"web-2","reason":"r","for":7`:      `400 {"code":3,"message":"for cannot be a number`,
		`hold "machine":"web-2","reason":"r","for":"999d"`: `400 {"code":3,`,
		`hold "machine":"web-2","for":"7d"`:                `400 {"code":3,"message":"reason is missing`,
		`hold "machine":"web-9","reason":"r","for":"7d"`:   `404 {"code":5,`,
		`unhold "machine":"web-2"`:                         `404 {"code":5,`,
		`set-schedule "windows":["02:00"]`:                 `400 {"code":3,`,
		`set-schedule "pause_between":"-1s"`:               `400 {"code":3,`,
		`set-schedule "windows":null`:                      `400 {"code":3,"message":"give windows`,
	} {
		route, fields, _ := strings.Cut(request, " ")
		if status, answer := m.call(t, "", route+` {"group":"web",`+fields+`}`); !strings.HasPrefix(fmt.Sprint(status, " ", answer), want) {
			t.Errorf("%s: %d %s, want %s", request, status, answer, want)
		}
	}
	get[slots.Schedule](t, m, `set-schedule {"group":"web","blackouts":["2000-01-01..2200-01-01 UTC a freeze"]}`)
	get[operator.Held](t, m, `hold {"group":"web","machine":"web-2","for":"7d","reason":"a migration"}`)
	if s := get[slots.Schedule](t, m, `set-schedule {"group":"web","pause_between":"10m"}`); len(s.Blackouts) != 1 || len(s.Holds) != 1 || s.PauseBetweenSeconds != 600 {
		t.Errorf("the schedule is %+v", s)
	}
	if p := get[plan.Plan](t, m, "GET plan?group=web"); !strings.Contains(p.Closed, "a freeze") || p.Machines[1].Hold == nil || p.Machines[1].Hold.By != "127.0.0.1" {
		t.Errorf("the plan is %+v", p)
	}
	get[slots.MachineHold](t, m, `unhold {"group":"web","machine":"web-2"}`)
	if e := get[plan.Explanation](t, m, "GET explain?group=web&machine=web-2"); e.Hold != nil || !strings.Contains(e.Why[0], "a freeze") {
		t.Errorf("after its hold, the machine is %+v", e)
	}
}
