package webapi

import (
	"fmt"
	"math"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// documents returns the plan and the report of a group in which all machines wait, and are in every list of names.
func documents(machines int) (*plan.Plan, *report.Report) {
	p, r := &plan.Plan{}, &report.Report{}
	var names []string
	for i := range machines {
		id, name := fmt.Sprintf("id-%04d", i), fmt.Sprintf("Web-%04d", i)
		names = append(names, name)
		p.Machines = append(p.Machines, plan.Machine{ID: id, Hostname: name, Standing: plan.Waits})
		r.Targets = append(r.Targets, report.Machine{Name: name, ID: id, Hostname: name, State: rollout.Waiting})
	}
	p.Outdated, p.SharedMembers = names, plan.SharedMembers{"m1": names}
	r.Unforeseen, r.Unaffected.OwnRequests = names, names
	r.Kernels, r.LeftOut = []report.Kernel{{Machines: names}}, []report.LeftOut{{Machines: names}}
	return p, r
}

func TestExcerptsDoNotGrow(t *testing.T) {
	s := selection{Limit: 50}
	sizes := func(machines int) map[string]int {
		p, r := documents(machines)
		return map[string]int{"plan": len(encode(s.cutPlan(p, &plan.Forecast{}, time.Now()))), "report": len(encode(s.cutReport(r)))}
	}
	small := sizes(50)
	for name, large := range sizes(5000) {
		if large > small[name]*103/100 { // the numbers have more digits
			t.Errorf("the %s has %d bytes with 50 machines, and %d with 5,000", name, small[name], large)
		}
	}
}

// mark returns the number of a machine of documents, in parentheses if it does not match.
func mark(id string, unmatched bool) string {
	if unmatched {
		return "(" + id[5:] + ")"
	}
	return id[5:]
}

func TestPlanExcerpt(t *testing.T) {
	p, _ := documents(100)
	m := p.Machines
	m[50].Standing = plan.Next
	m[90].Standing, m[90].Holder = plan.Holds, &slots.Record{PhaseSince: time.Now()}
	m[91].Standing, m[92].Failed, m[93].Unhealthy, m[94].Undecided, m[95].Hold = plan.Missing, true, true, true, &slots.MachineHold{}
	m[96].Standing, m[96].State = plan.Kept, "backing off"
	const notable = "(50) (90) (91) (92) (93) (94) (95) (96)"
	for s, want := range map[selection]string{
		{0, ""}:                  "50 90 91 92 93 94 95 96 +92",
		{2, ""}:                  "00 01 50 90 91 92 93 94 95 96 +90",
		{2, "wEB-003"}:           "30 31 " + notable + " +8",
		{math.MaxInt, "id-0007"}: "07 " + notable + " +0",
		{0, "web-0007"}:          "07 " + notable + " +0",
		{2, "id-"}:               notable + " +0",
	} {
		e := s.cutPlan(p, &plan.Forecast{}, time.Now())
		var kept []string
		for _, m := range e.Machines {
			kept = append(kept, mark(m.ID, m.Unmatched))
		}
		if got := fmt.Sprint(strings.Join(kept, " "), " +", e.More); got != want {
			t.Errorf("%+v keeps %s, want %s", s, got, want)
		}
		if want := (map[plan.Progress]int{plan.Waits: 96, plan.Next: 1, plan.Holds: 1, plan.Missing: 1, plan.Kept: 1}); !reflect.DeepEqual(e.Counts, want) {
			t.Errorf("%+v counts %v, want %v", s, e.Counts, want)
		}
	}
}

func TestReportExcerpt(t *testing.T) {
	_, r := documents(100)
	m := r.Targets
	for i := 10; i < len(m); i++ {
		m[i].Stage = 1
	}
	for i := 20; i < 30; i++ {
		m[i].State, m[i].Update.Result = rollout.Done, rollout.UpdateSucceeded
	}
	m[28].Update.Untried.Count = 1
	m[91].State, m[92].State, m[93].Stuck, m[94].Held = rollout.Failed, rollout.Down, true, true
	for s, want := range map[selection]string{
		{0, ""}:                  "91 92 93 94 +96",
		{2, ""}:                  "00 05 10 20 28 55 91 92 93 94 +90",
		{0, "web-0007"}:          "07 (91) (92) (93) (94) +0",
		{2, "web-003"}:           "30 35 (91) (92) (93) (94) +8",
		{math.MaxInt, "id-0007"}: "07 (91) (92) (93) (94) +0",
	} {
		e := s.cutReport(r)
		var kept []string
		for _, m := range e.Targets {
			kept = append(kept, mark(m.ID, m.Unmatched))
		}
		if got := fmt.Sprint(strings.Join(kept, " "), " +", e.More); got != want {
			t.Errorf("%+v keeps %s, want %s", s, got, want)
		}
	}
	e := selection{}.cutReport(r)
	if got, want := fmt.Sprint(*e.Stages[1], e.Updates, e.Unforeseen.Count), "{1 90 map[done:10 down:1 failed:1 stuck:1 waiting:77]} 10 100"; got != want {
		t.Errorf("the counts are %s, want %s", got, want)
	}
}

func TestAcceptsGzip(t *testing.T) {
	for header, want := range map[string]bool{"": false, "br": false, "gzip;q=0": false, "br, gzip": true, "gzip; q=0.5, br": true} {
		r := httptest.NewRequest("GET", "/", nil)
		r.Header.Set("Accept-Encoding", header)
		if got := acceptsGzip(r); got != want {
			t.Errorf("%q accepts gzip: %t, want %t", header, got, want)
		}
	}
}
