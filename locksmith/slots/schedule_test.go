package slots

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/internal/reason"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const always = "2000-01-01..2200-01-01 UTC a freeze"

func TestScheduleTexts(t *testing.T) {
	friday := time.Date(2026, 12, 18, 12, 0, 0, 0, time.UTC)
	for text, want := range map[string]string{
		"23:30 1h UTC":                                   "opens Fri 2026-12-18 23:30:00 UTC",
		"Sat,Sun 02:00 3h Europe/Berlin":                 "opens Sat 2026-12-19 02:00:00 +01:00",
		" first sat  2:00:00 90m UTC ":                   "opens Sat 2027-01-02 02:00:00 UTC",
		"Mon..Fri *-*-18 11:00 2h UTC":                   "may start until Fri 2026-12-18 13:00",
		"2026-12-01..2027-01-02 Europe/Berlin the sale":  "blackout (the sale) until Sat 2027-01-02 00:00:00 +01:00",
		"2026-12-18 11:00 .. 2026-12-18 18:30 UTC":       "blackout until Fri 2026-12-18 18:30:00 UTC",
		"2026-12-19T00:00:00+01:00..2026-12-20 UTC 1..2": "may start until Fri 2026-12-18 23:00",

		"Sat 02:00 3h":                     "invalid policy: window \"Sat 02:00 3h\": the time zone is missing: write days if any, start, length and time zone",
		"Sat 02:00 3h Local":               "zone: \"Local\" is not a time zone",
		"02:00 3h EST":                     "America/New_York",
		"Caturday 02:00 3h UTC":            "is not a day",
		"25:00 3h UTC":                     "is not a time of day",
		"02:00 04:00 UTC":                  "write its length",
		"02:00 3 UTC":                      "needs a unit",
		"02:00 200h UTC":                   "length: 8d8h must be",
		"2026-12-20..2027-01-02":           "the time zone is missing: write FROM..TO, time zone",
		"2026-12-20 UTC":                   "UTC\": write FROM..TO",
		"2026-12-20..2026-12-27 UTC 18:00": "only the reason",
		"2026-12-01..2026-12-02 UTC audit, 2026-12-24..2027-01-02 UTC holidays": "only the reason",
		"2026-12-20..2027-01-02 holidays":                                       "\"holidays\" is not a time zone",
		"2027-12-20..2027-01-02 UTC":                                            "must be after from",
		"2026-12-20..2027-01-02 UTC a\nb":                                       "a line break",
	} {
		s := Schedule{Windows: []string{text}}
		if strings.HasPrefix(text, "202") {
			s = Schedule{Blackouts: []string{text}}
		}
		got := s.At(friday).Why
		if err := s.Check(); err != nil {
			got = err.Error()
			if !errors.Is(err, ErrPolicy) || s.Closed(friday) == nil {
				t.Errorf("%q is no ErrPolicy, or does not refuse: %v", text, err)
			}
		}
		if !strings.Contains(got, want) {
			t.Errorf("%q: %s; want %s", text, got, want)
		}
	}
}

func FuzzSchedule(f *testing.F) {
	f.Add("Sat *-*-1..7 02:00 3h Europe/Berlin", "2026-12-20 18:00..2027-01-02 UTC the sale")
	f.Fuzz(func(t *testing.T, window, blackout string) {
		s := Schedule{Windows: []string{window}, Blackouts: []string{blackout}}
		if err := s.Check(); err != nil && (s.At(time.Unix(1e9, 0)).Open || strings.Contains(err.Error(), "\n")) {
			t.Errorf("%q and %q: %v, but it is open, or that is no line", window, blackout, err)
		}
	})
}

func TestSchedules(t *testing.T) {
	onEachStore(t, func(t *testing.T, endpoint string) {
		client := newClient(t, endpoint)
		for name, test := range map[string]func(*testing.T, *Group){
			"who is bound":                 testScheduleBinds,
			"the queue passes a hold":      testHoldInQueue,
			"the pause between machines":   testPauseBetween,
			"holds end, and are bounded":   testHoldsEnd,
			"a grant compares it":          testScheduleIsCompared,
			"the policy's key is the same": testScheduleKeys,
			"the semaphore of the v2 API":  testScheduleOfSemaphore,
		} {
			t.Run(name, func(t *testing.T) { test(t, newGroup(t, client, t.Name())) })
		}
	})
}

func setSchedule(t *testing.T, g *Group, to Schedule) {
	t.Helper()
	if _, _, err := g.ChangeTerms(t.Context(), func(_ *Policy, s *Schedule) { *s = to }); err != nil {
		t.Fatal(err)
	}
}

func putOnHold(t *testing.T, g *Group, id string, now time.Time) {
	t.Helper()
	if err := g.PutOnHold(t.Context(), MachineHold{ID: id, By: "ann", Reason: "a migration", Since: now, Until: now.Add(time.Hour)}); err != nil {
		t.Fatal(err)
	}
}

// refusalOf returns the kind of a refusal, or "" without an error.
func refusalOf(t *testing.T, err error) Refusal {
	t.Helper()
	if refused, ok := errors.AsType[*RefusedError](err); ok {
		if r := refused.Reason(); r.String() != refused.Why || r.Code == reason.Other || !r.Until.Equal(refused.Until) {
			t.Errorf("the reason of %#v is %#v", refused, r)
		}
		return refused.Kind
	}
	if err != nil {
		t.Fatal(err)
	}
	return ""
}

// tryTurn queues a machine and asks for its slot. It returns why it gets none.
func tryTurn(t *testing.T, g *Group, want Request, now time.Time) Refusal {
	t.Helper()
	if err := g.Enqueue(t.Context(), clientv3.NoLease, want); err != nil {
		t.Fatal(err)
	}
	_, err := g.AcquireInTurn(t.Context(), want, now)
	return refusalOf(t, err)
}

func testScheduleBinds(t *testing.T, g *Group) {
	unit, slot := newGroup(t, g.client, g.group+" unit"), acquire(t, g, "early")
	setSchedule(t, g, Schedule{Blackouts: []string{always}})
	if got := refusalOf(t, slot.Paused(t.Context())); got != RefusedClosed {
		t.Errorf("a machine that has its slot: %q", got)
	}
	if err := slot.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	g.DryRun()
	for by, want := range map[string]Refusal{"fleetlock": RefusedClosed, TakenByOperator: "", TakenByAgent: ""} {
		if _, err := g.Acquire(t.Context(), Request{ID: "a", TakenBy: by}); refusalOf(t, err) != want {
			t.Errorf("%s, without the queue: %v, want %q", by, err, want)
		}
	}
	g = newGroup(t, g.client, g.group)
	restart := Request{ID: "a", TakenBy: TakenByRestart, Home: g.group}
	if reboot, restart := tryTurn(t, g, Request{ID: "a", TakenBy: TakenByAgent}, time.Now()), tryTurn(t, unit, restart, time.Now()); reboot != RefusedClosed || restart != RefusedClosed {
		t.Errorf("an agent: %q; a restart: %q", reboot, restart)
	}
	if got := tryTurn(t, unit, Request{ID: "b", TakenBy: TakenByRestart, Home: "another"}, time.Now()); got != "" {
		t.Errorf("a restart of another group, behind one that has to wait: %q", got)
	}
	putOnHold(t, g, "a", time.Now())
	if _, err := g.Acquire(t.Context(), Request{ID: "a", TakenBy: TakenByOperator}); refusalOf(t, err) != RefusedOnHold || tryTurn(t, unit, restart, time.Now()) != RefusedOnHold {
		t.Errorf("an operator or a restart passes a hold: %v", err)
	}
}

func testHoldInQueue(t *testing.T, g *Group) {
	now := time.Now()
	if _, err := g.SetMax(t.Context(), 5); err != nil {
		t.Fatal(err)
	}
	putOnHold(t, g, "held", now)
	for _, c := range []struct {
		want    Request
		after   time.Duration
		refusal Refusal
	}{{Request{ID: "held"}, 0, RefusedOnHold}, {Request{ID: "later", Stage: 1}, 0, RefusedStage}, {Request{ID: "other"}, 0, ""}, {Request{ID: "held"}, time.Hour, ""}} {
		if got := tryTurn(t, g, c.want, now.Add(c.after)); got != c.refusal {
			t.Errorf("%s after %v: %q, want %q", c.want.ID, c.after, got, c.refusal)
		}
	}
}

func testPauseBetween(t *testing.T, g *Group) {
	setSchedule(t, g, Schedule{PauseBetweenSeconds: 3600})
	for _, c := range []struct {
		by   string
		end  func(*Slot, context.Context) error
		want Refusal
	}{
		{TakenByAgent, (*Slot).Release, ""}, // it has stayed up
		{TakenByAgent, func(s *Slot, ctx context.Context) error { return s.ReleaseReturned(ctx, time.Now()) }, RefusedTooSoon},
		{"fleetlock", (*Slot).Release, RefusedTooSoon},
	} {
		if _, err := g.client.Delete(t.Context(), g.standingKey()); err != nil {
			t.Fatal(err)
		}
		slot, err := g.Acquire(t.Context(), Request{ID: "a", TakenBy: c.by})
		if err != nil {
			t.Fatal(err)
		}
		if err := c.end(slot, t.Context()); err != nil {
			t.Fatal(err)
		}
		next := newGroup(t, g.client, g.group)
		next.DryRun()
		if _, err := next.Acquire(t.Context(), Request{ID: "b"}); refusalOf(t, err) != c.want {
			t.Errorf("after a slot of %s: %v, want %q", c.by, err, c.want)
		}
	}
	g = newGroup(t, g.client, g.group)
	if soon, later := tryTurn(t, g, Request{ID: "b"}, time.Now()), tryTurn(t, g, Request{ID: "b"}, time.Now().Add(time.Hour)); soon != RefusedTooSoon || later != "" {
		t.Errorf("at once: %q; after the pause: %q", soon, later)
	}
	if slot, err := g.Find(t.Context(), "b"); err != nil || slot.Paused(t.Context()) != nil {
		t.Errorf("the pause stops a machine that has its slot: %v", err)
	}
}

func testHoldsEnd(t *testing.T, g *Group) {
	now, full := time.Now(), Schedule{}
	for i := range maxHolds {
		full.Holds = append(full.Holds, MachineHold{ID: fmt.Sprint(i), Until: now.Add(time.Hour)})
	}
	setSchedule(t, g, full)
	putOnHold(t, g, "0", now) // it replaces one
	for name, h := range map[string]MachineHold{
		"too many":  {ID: "a", Reason: "r", Since: now, Until: now.Add(time.Hour)},
		"no reason": {ID: "0", Since: now, Until: now.Add(time.Hour)},
		"no time":   {ID: "0", Reason: "r", Since: now, Until: now},
		"too long":  {ID: "0", Reason: "r", Since: now, Until: now.AddDate(2, 0, 0)},
	} {
		if err := g.PutOnHold(t.Context(), h); !errors.Is(err, ErrPolicy) {
			t.Errorf("%s: %v", name, err)
		}
	}
	now = now.Add(time.Hour)
	putOnHold(t, g, "a", now)
	if _, err := g.Unhold(t.Context(), "1", "ann", now); !errors.Is(err, ErrNotOnHold) {
		t.Errorf("the end of a hold that has expired: %v", err)
	}
	if ended, err := g.Unhold(t.Context(), "a", "ann", now); err != nil || ended.Reason != "a migration" {
		t.Errorf("the hold that has ended is %v: %v", ended, err)
	}
	if left, err := g.client.Get(t.Context(), g.scheduleKey()); err != nil || left.Count != 0 {
		t.Errorf("the store keeps %v: %v", left, err)
	}
}

func testScheduleIsCompared(t *testing.T, g *Group) {
	slow := newClient(t, g.client.Endpoints()[0], beforeCommit(func() { putOnHold(t, g, "a", time.Now()) }))
	if _, err := newGroup(t, slow, g.group).Acquire(t.Context(), Request{ID: "a"}); refusalOf(t, err) != RefusedOnHold {
		t.Errorf("a hold between the decision and the commit: %v", err)
	}
}

func testScheduleKeys(t *testing.T, g *Group) {
	setSchedule(t, g, Schedule{Blackouts: []string{always}, PauseBetweenSeconds: 1})
	if stored, err := g.client.Get(t.Context(), g.policyKey()); err != nil || string(stored.Kvs[0].Value) != "{}" {
		t.Errorf("earlier releases would refuse %v: %v", stored, err)
	}
	if _, _, err := g.Fleet.ChangeTerms(t.Context(), func(_ *Policy, s *Schedule) { s.PauseBetweenSeconds = 1 }); !errors.Is(err, ErrPolicy) {
		t.Errorf("a schedule of the cluster: %v", err)
	}
	if _, err := g.client.Put(t.Context(), g.scheduleKey(), `{"of_a_newer_release":1}`); err != nil {
		t.Fatal(err)
	}
	if _, err := g.Acquire(t.Context(), Request{ID: "a"}); !strings.Contains(fmt.Sprint(err), "newer version") {
		t.Errorf("an unknown field: %v", err)
	}
}

func testScheduleOfSemaphore(t *testing.T, g *Group) {
	swap := func(holders, want string) {
		t.Helper()
		_, refusal, err := Semaphores{g.client}.Swap(t.Context(), g.group, 0, `{"max":1,"holders":[`+holders+`]}`)
		if err != nil || !strings.Contains(refusal, want) || want == "" && refusal != "" {
			t.Errorf("a swap to [%s]: %q, %v; want %q", holders, refusal, err, want)
		}
	}
	setSchedule(t, g, Schedule{Blackouts: []string{always}})
	swap(`"a"`, "a freeze")
	setSchedule(t, g, Schedule{PauseBetweenSeconds: 3600})
	swap(`"a"`, "")
	swap("", "")
	swap(`"b"`, "between machines")
}

func TestDroppedBlackouts(t *testing.T) {
	const holidays, audit = "2030-12-20..2031-01-02 UTC holidays", "2030-03-01..2030-03-02 UTC audit"
	before, during, after := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC), time.Date(2030, 12, 25, 0, 0, 0, 0, time.UTC), time.Date(2031, 1, 2, 0, 0, 0, 0, time.UTC)
	for name, c := range map[string]struct {
		list      []string
		now       time.Time
		isDropped bool
	}{
		"another one":            {[]string{audit}, before, true},
		"another one, meanwhile": {[]string{audit}, during, true},
		"another one, after it":  {[]string{audit}, after, false},
		"both":                   {[]string{audit, holidays}, before, false},
		"another reason":         {[]string{"2030-12-20..2031-01-02 UTC the sale"}, before, false},
		"a later end":            {[]string{"2030-12-20..2031-01-09 UTC holidays"}, during, false},
		"an earlier end":         {[]string{"2030-12-20..2031-01-01 UTC holidays"}, during, true},
		"a later start":          {[]string{"2030-12-22..2031-01-02 UTC holidays"}, before, true},
		"a start in the past":    {[]string{"2030-12-22..2031-01-02 UTC holidays"}, during, false},
		"another zone":           {[]string{"2030-12-20..2031-01-02 Europe/Berlin holidays"}, before, true},
		"two halves":             {[]string{"2030-12-27..2031-01-02 UTC", "2030-12-20..2030-12-27 UTC"}, before, false},
		"two parts with a gap":   {[]string{"2030-12-28..2031-01-02 UTC", "2030-12-20..2030-12-27 UTC"}, before, true},
	} {
		wanted := Schedule{Blackouts: c.list}
		dropped, err := wanted.DroppedBlackouts(&Schedule{Blackouts: []string{holidays}}, c.now)
		if err != nil || (len(dropped) > 0) != c.isDropped {
			t.Errorf("%s: dropped are %q, %v", name, dropped, err)
		}
	}

	unreadable := &Schedule{Blackouts: []string{"2030-12-20..2031-01-02 Mars/Olympus"}}
	if dropped, err := (&Schedule{Blackouts: []string{holidays}}).DroppedBlackouts(unreadable, before); err != nil || len(dropped) != 1 {
		t.Errorf("of a blackout that cannot be read, dropped are %q, %v", dropped, err)
	}
}
