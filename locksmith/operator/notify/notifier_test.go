package notify

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// world is a store, the group web, a webhook and a clock.
type world struct {
	*testing.T
	client *clientv3.Client
	web    *slots.Group
	url    string
	now    time.Time

	mu       sync.Mutex
	status   int // of the webhook's answers
	received []Event
}

func TestNotifier(t *testing.T) {
	client, err := slots.NewClient(slots.ClientConfig{Endpoints: []string{coorddtest.Start(t)}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	for name, test := range map[string]func(*world){
		"a rollout expires while paused":     testExpiresPaused,
		"the group of a rollout is paused":   testPausedGroup,
		"a failure stops a rollout":          testOneMessageForAHalt,
		"a rollout stops after a failure":    testLaterHalt,
		"a drain fails":                      testFailedDrain,
		"a canary turns unhealthy":           testUnhealthyCanary,
		"each problem is told once":          testProblems,
		"a failure between two rounds":       testShortFailure,
		"a rollout with three problems":      testRollout,
		"scheduled, canceled and old ones":   testOtherRollouts,
		"an agent has yet to see a cancel":   testSlowToLeave,
		"the webhook refuses some events":    testRefusedEvents,
		"the webhook refuses all events":     testDeletedHook,
		"the webhook fails for one event":    testFaultyHandler,
		"the webhook asks to wait":           testRetryAfter,
		"the webhook fails":                  testFailingWebhook,
		"a sent event cannot be recorded":    testUnrecorded,
		"a group without a notifier":         testOrphans,
		"stuck in one step, then in another": testStuckAgain,
		"two machines with one cause":        testOneCause,
		"a reinstalled machine":              testReinstalled,
		"a missing machine stops its group":  testBlockade,
		"many machines":                      testManyMachines,
	} {
		t.Run(name, func(t *testing.T) {
			w := &world{T: t, client: client, now: time.Now(), status: http.StatusOK}
			server := httptest.NewServer(w)
			t.Cleanup(server.Close)
			w.url = server.URL
			w.web, err = slots.NewGroup(client, t.Name(), "web")
			testenv.Must(w, err)
			test(w)
		})
	}
}

func (w *world) ServeHTTP(answer http.ResponseWriter, r *http.Request) {
	w.mu.Lock()
	defer w.mu.Unlock()
	var e Event
	if err := json.NewDecoder(r.Body).Decode(&e); err != nil {
		w.Error(err)
	}
	if status, err := strconv.Atoi(e.Summary); err == nil { // see enqueue
		answer.WriteHeader(status)
		return
	}
	if w.status == http.StatusTooManyRequests {
		answer.Header().Set("Retry-After", "120")
	}
	w.received = append(w.received, e)
	answer.WriteHeader(w.status)
}

func (w *world) answer(status int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.status = status
}

func (w *world) take() (received []Event) {
	w.mu.Lock()
	defer w.mu.Unlock()
	received, w.received = w.received, nil
	return received
}

func (w *world) notifier(group string) *Notifier {
	n := New(Config{
		Settings: &config.Notify{Format: config.FormatJSON, URL: config.Secret(w.url), StuckAfter: 15 * time.Minute},
		Client:   w.client, Prefix: w.Name(), Group: group, Name: "a sender", Log: slog.New(slog.DiscardHandler),
	})
	n.now = func() time.Time { return w.now }
	w.Cleanup(n.resign)
	return n
}

// round runs a round that sees all earlier writes.
func (w *world) round(n *Notifier) (time.Duration, error) {
	n.candidate.Expire()
	n.live.Expire()
	return n.round(w.Context())
}

// expect runs a round. Each text is the kind of one event, and a part of its message.
func (w *world) expect(n *Notifier, want ...string) []Event {
	w.Helper()
	_, err := w.round(n)
	testenv.Must(w, err)
	got := w.take()
	if !slices.EqualFunc(got, want, func(e Event, text string) bool {
		kind, part, _ := strings.Cut(text, " ")
		return string(e.Kind) == kind && strings.Contains(strings.Join(e.lines(), "\n"), part)
	}) {
		w.Fatalf("the events are %+v, want %q", got, want)
	}
	return got
}

// put writes a key below the prefix or, with nil, deletes it.
func (w *world) put(path string, value any) {
	w.Helper()
	op := clientv3.OpDelete(w.Name() + path)
	if value != nil {
		_, text := asJSON(value)
		op = clientv3.OpPut(w.Name()+path, string(text))
	}
	_, err := w.client.Do(w.Context(), op)
	testenv.Must(w, err)
}

// alive reports the status of a machine of the group web.
func (w *world) alive(id string, s slots.Status) {
	w.Helper()
	s.ID, s.Hostname, s.BootID, s.Since, s.Rollouts = id, id, "boot-1", w.now, &slots.Consent{Reboot: true, WithoutUsers: true}
	testenv.Must(w, w.web.Report(w.Context(), clientv3.NoLease, s))
}

func (w *world) missing(group, id string) {
	w.Helper()
	path := fmt.Sprintf("%s/%s/%s", group, id, id)
	w.put("/agents/"+group+"/"+id, nil)
	w.put("/machines/"+path, slots.Machine{Hostname: id})
	w.put("/missing/"+path, slots.Machine{Hostname: id, Seen: w.now})
}

// goDown lets a machine take a slot and reboot.
func (w *world) goDown(id string) *slots.Slot {
	w.Helper()
	slot, err := w.web.Acquire(w.Context(), slots.Request{ID: id, Hostname: id, TakenBy: slots.TakenByAgent})
	testenv.Must(w, err)
	testenv.Must(w, slot.SetPhase(w.Context(), slots.Rebooting, "boot-1", ""))
	w.put("/agents/web/"+id, nil)
	return slot
}

func testProblems(w *world) {
	first, second := w.notifier("web"), w.notifier("web")
	w.alive("web-1", slots.Status{State: "idle"})
	w.expect(first)
	w.missing("web", "web-1")
	w.expect(second) // it is not elected
	once := w.expect(first, "machine_missing web-1: its agent does not respond")
	first.resign()
	w.expect(second)
	w.alive("web-1", slots.Status{State: "idle"})
	w.expect(second)
	w.missing("web", "web-1")
	if again := w.expect(second, "machine_missing forget web-1"); again[0].ID == once[0].ID {
		w.Error("two absences have one id")
	}

	failing := slots.Status{State: "backing off", Wanted: "a kernel", Blocked: []string{"drain: exit status 1"}}
	w.alive("web-2", failing)
	w.expect(second, "machine_failed drain: exit status 1")
	for _, s := range []slots.Status{{State: "queued", Wanted: "a kernel"}, failing, {State: "idle"}} {
		w.alive("web-2", s)
		w.expect(second)
	}
	w.alive("web-2", failing)
	w.expect(second, "machine_failed web-2")

	_, _, err := w.web.ChangePolicy(w.Context(), func(p *slots.Policy) { p.Max, p.Breaker = new(2), new(1) })
	testenv.Must(w, err)
	slot := w.goDown("web-3")
	w.expect(second)
	w.now = w.now.Add(time.Hour)
	w.expect(second, "machine_stuck web-3: it has not come back within 15m")
	testenv.Must(w, slot.Fail(w.Context(), "no network", w.now))
	w.expect(second, "machine_failed no network", "breaker_open locksmithctl resume --group web")
	w.expect(second)
	testenv.Must(w, w.web.Pause(w.Context(), slots.Pause{By: "ann", Reason: "I am on it", Since: w.now.Add(time.Second)}))
	w.expect(second)
}

// testBlockade checks that people hear once that a missing machine stops its group, also if it does so only later.
func testBlockade(w *world) {
	const stops = "No other machine of group web can reboot or update until this one returns or is forgotten"
	setMax := func(limit int) {
		_, _, err := w.web.ChangePolicy(w.Context(), func(p *slots.Policy) { p.Max = &limit })
		testenv.Must(w, err)
	}
	n := w.notifier("web")
	w.alive("web-2", slots.Status{State: "idle"})
	w.missing("web", "web-1")
	w.expect(n, "machine_missing "+stops)
	setMax(2)
	w.expect(n)

	// With a limit of 2, a holder that takes the other slot is no news.
	w.alive("web-1", slots.Status{State: "idle"})
	w.expect(n)
	w.missing("web", "web-1")
	if why := w.expect(n, "machine_missing web-1")[0].Problems[0].Why; strings.Contains(why, "can reboot") {
		w.Errorf("with a free slot, the message is %q", why)
	}
	slot := w.goDown("web-2")
	w.expect(n)
	w.alive("web-2", slots.Status{State: "idle"})
	testenv.Must(w, slot.ReleaseReturned(w.Context(), w.now))

	setMax(1)
	w.expect(n, "machine_missing "+stops)
	for _, limit := range []int{1, 2, 1} {
		setMax(limit)
		w.expect(n)
	}
}

func testShortFailure(w *world) {
	failAndRecover := func(id string) {
		slot := w.goDown(id)
		testenv.Must(w, slot.Fail(w.Context(), "no network", w.now))
		testenv.Must(w, slot.ReleaseReturned(w.Context(), w.now))
	}
	failAndRecover("before")
	n := w.notifier("web")
	w.expect(n)
	n.resign()
	failAndRecover("between")
	w.expect(n, "machine_failed between: no network")
	w.expect(n)
	w.expect(n)
}

func (w *world) start(q rollout.Request) *rollout.View {
	w.Helper()
	fleet, err := w.web.Snapshot(w.Context())
	testenv.Must(w, err)
	q.Group, q.Reason, q.By = "web", "kernel 6.12", "ann"
	v, err := rollout.NewStore(w.client, w.Name()).Start(w.Context(), q, fleet, w.now)
	testenv.Must(w, err)
	return v
}

func (w *world) progress(v *rollout.View, id string, attempt int, state rollout.State, why string) {
	w.Helper()
	p := rollout.Progress{Attempt: attempt, Waiting: w.now}
	p.Enter(state, why, w.now)
	w.put(fmt.Sprintf("/rollouts/%s/progress/%s/%s", v.ID, id, id), p)
	if state == rollout.Done {
		w.put(fmt.Sprintf("/rollouts/%s/pending/00/%s/%s", v.ID, id, id), nil)
	}
}

func testRollout(w *world) {
	n, store := w.notifier("web"), rollout.NewStore(w.client, w.Name())
	for _, id := range []string{"drain", "fine", "lost", "off"} {
		w.alive(id, slots.Status{State: "idle"})
	}
	_, err := w.web.SetMax(w.Context(), 2) // one goes down beside the missing one
	testenv.Must(w, err)
	v := w.start(rollout.Request{})
	w.expect(n, "rollout_started reboot of 4 machines by ann: kernel 6.12")
	w.missing("web", "off")
	w.progress(v, "fine", 1, rollout.Done, "")
	w.alive("drain", slots.Status{State: "backing off", Wanted: "a rollout"})
	w.expect(n, "machine_missing rollout skip --id "+v.ID+" off")
	w.progress(v, "drain", 1, rollout.Failed, "drain: exit status 1")
	w.goDown("lost")
	w.progress(v, "lost", 1, rollout.Down, "")
	w.expect(n, "machine_failed drain: drain: exit status 1")
	w.now = w.now.Add(time.Hour)
	w.expect(n, "machine_stuck lost: it has not come back")
	if e := w.expect(n, "rollout_failed 1 of 4 done, 1 failed, 2 stuck"); len(e[0].Problems) != 3 {
		w.Errorf("the outcome has the problems %+v", e[0].Problems)
	}
	w.expect(n)

	named := func(names ...string) []rollout.Machine {
		var err error
		v, err = store.Read(w.Context(), &v.Rollout, nil)
		testenv.Must(w, err)
		machines, err := v.Named(names...)
		testenv.Must(w, err)
		return machines
	}
	testenv.Must(w, store.Retry(w.Context(), v, named("drain"), w.now))
	w.progress(v, "drain", 2, rollout.Failed, "again")
	w.expect(n, "machine_failed drain: again")
	testenv.Must(w, store.Skip(w.Context(), v, named("drain", "lost", "off"), rollout.Decision{By: "ann", At: w.now}))
	w.expect(n, "rollout_done 1 of 4 done, 3 skipped") // and not their problems once more
	w.expect(n)
}

func testStuckAgain(w *world) {
	n := w.notifier("web")
	w.alive("slow", slots.Status{State: "idle"})
	v := w.start(rollout.Request{})
	w.expect(n, "rollout_started")
	w.progress(v, "slow", 1, rollout.Draining, "")
	w.now = w.now.Add(time.Hour)
	w.expect(n, "machine_stuck slow: it has been draining")
	w.expect(n, "rollout_stuck")
	w.goDown("slow")
	w.progress(v, "slow", 1, rollout.Down, "")
	w.now = w.now.Add(time.Hour)
	w.expect(n, "machine_stuck slow: it has not come back")
}

func testOtherRollouts(w *world) {
	n := w.notifier("web")
	w.alive("web-1", slots.Status{State: "idle"})
	old := w.start(rollout.Request{})
	w.progress(old, "web-1", 1, rollout.Done, "")
	w.now = w.now.Add(maxAge + time.Hour)
	v := w.start(rollout.Request{NotBefore: w.now.Add(time.Hour)})
	w.expect(n)
	_, err := rollout.NewStore(w.client, w.Name()).Cancel(w.Context(), v.ID, rollout.Decision{By: "bob", Reason: "a typo", At: w.now})
	testenv.Must(w, err)
	w.now = w.now.Add(2 * time.Hour)
	w.expect(n, "rollout_canceled cancelled by bob: a typo")
	w.progress(w.start(rollout.Request{}), "web-1", 1, rollout.Done, "")
	w.expect(n, "rollout_started", "rollout_done 1 of 1 done")
	w.start(rollout.Request{Expires: w.now.Add(time.Minute)})
	w.now = w.now.Add(time.Hour)
	w.expect(n, "rollout_started", "rollout_expired 1 not begun")
}

func testSlowToLeave(w *world) {
	n := w.notifier("web")
	w.alive("web-1", slots.Status{State: "blocked", Wanted: "a rollout"})
	v := w.start(rollout.Request{StuckAfter: 24 * time.Hour})
	w.progress(v, "web-1", 1, rollout.Waiting, "")
	w.now = w.now.Add(time.Hour)
	w.expect(n, "rollout_started")
	_, err := rollout.NewStore(w.client, w.Name()).Cancel(w.Context(), v.ID, rollout.Decision{At: w.now})
	testenv.Must(w, err)
	w.expect(n, "rollout_canceled")
	w.expect(n)
	w.now = w.now.Add(leaveTime) // it wants a reboot for another reason
	w.expect(n, "machine_stuck web-1: it has been blocked")
}

func testFailingWebhook(w *world) {
	first, second := w.notifier("web"), w.notifier("web")
	w.answer(http.StatusBadGateway)
	w.missing("web", "web-1")
	for range maxFailures {
		if _, err := w.round(first); err == nil {
			w.Fatal("a round succeeds although the webhook fails")
		}
		w.alive("web-1", slots.Status{State: "idle"}) // the event must outlast its cause
	}
	if sender, waiting, err := first.State(w.Context()); sender != "" || waiting != 1 || err != nil {
		w.Errorf("%q sends, and %d events wait: %v", sender, waiting, err)
	}
	tried := w.take()
	w.answer(http.StatusNoContent)
	if sent := w.expect(second, "machine_missing web-1"); len(tried) != maxFailures || sent[0].ID != tried[0].ID {
		w.Errorf("the attempts were %+v, and then %+v", tried, sent)
	}
	w.expect(second)
}

// testUnrecorded: the store refuses the write after the webhook has accepted an event, as a full one would in each round.
func testUnrecorded(w *world) {
	n := w.notifier("web")
	w.expect(n)
	w.missing("web", "web-1")
	n.live.Expire()
	testenv.Must(w, n.live.Sync(w.Context(), w.now))
	ledgers, err := n.review(w.Context(), false)
	testenv.Must(w, err)
	w.put("/notifications/web", ledgers["web"])
	if err := n.deliver(w.Context(), "web", ledgers["web"]); !errors.Is(err, errOvertaken) || len(w.take()) != 1 {
		w.Fatalf("the delivery: %v", err)
	}
	w.expect(n)
}

func testOrphans(w *world) {
	first, later := w.notifier("a"), w.notifier("b")
	w.expect(first)
	w.expect(later)
	w.missing("b", "b-1")
	w.missing("lonely", "lonely-1")
	w.missing("web", "web-1")
	w.alive("web-2", slots.Status{State: "idle", Notifies: true}) // it will be elected soon
	w.expect(later, "machine_missing b-1")
	w.expect(first, "machine_missing lonely-1")
	w.put("/agents/web/web-2", nil)
	w.expect(later)
	w.expect(first, "machine_missing web-1")
}

func testManyMachines(w *world) {
	n := w.notifier("web")
	for i := range 15 {
		w.missing("web", fmt.Sprint("rack-", i))
	}
	w.expect(n, "machine_missing Group web: 15 machines")
	const trickle = 40
	for i := range trickle {
		w.missing("web", fmt.Sprint("web-", i))
		_, err := w.round(n)
		testenv.Must(w, err)
	}
	w.now = w.now.Add(time.Hour)
	_, err := w.round(n)
	testenv.Must(w, err)
	events, machines := w.take(), 0
	for _, e := range events {
		machines += len(e.Problems) + e.More
	}
	if len(events) > burst+crowded || machines != trickle {
		w.Errorf("%d events tell of %d machines, want few events and %d machines", len(events), machines, trickle)
	}
}

func TestOutboxIsBounded(t *testing.T) {
	l, found := &ledger{Outbox: []Event{{ID: "may have been sent", Kind: machineKind(report.KindMissing)}}}, newFindings("web", noon, nil)
	for i := range 2 * maxOutbox {
		found.add(fmt.Sprint(i), started, found.event(rolloutStarted, fmt.Sprint(i), ""))
	}
	found.addProblem(&report.Problem{Kind: report.KindMissing, ID: "web-1"})
	dropped := l.update(found, noon)
	if first := l.Outbox[0]; dropped != maxOutbox+2 || len(l.Outbox) != maxOutbox || first.ID != "may have been sent" || first.Problems != nil {
		t.Errorf("%d events are dropped and %d wait, first %+v", dropped, len(l.Outbox), first)
	}
}
