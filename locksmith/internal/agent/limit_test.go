package agent

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/overview"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// inPair runs a test with two idle machines of a group with the default policy.
func inPair(t *testing.T, test func(one, two *world)) {
	inRollouts(t, func(one *world) {
		one.later(time.Minute)
		test(one, one.peer("two", 0))
	})
}

// becomes sets why the machine's checks fail, or "", and lets its agent notice that.
func (w *world) becomes(sick string) {
	w.Helper()
	w.machine.sick = sick
	w.later(time.Minute)
}

// advises checks the commands that 'coordctl status' prints for a kind of finding, and returns its cause.
func (w *world) advises(code report.Code, want ...string) string {
	w.Helper()
	status, err := overview.Read(w.Context(), w.client, "test/"+w.Name(), w.now)
	testenv.Must(w, err)
	i := slices.IndexFunc(status.Problems, func(f report.Problem) bool { return f.Code == code })
	if i < 0 || !slices.EqualFunc(status.Problems[i].Advice, want, func(a report.Advice, end string) bool { return strings.HasSuffix(a.Command, end) }) {
		w.Fatalf("the findings are %+v, want one with the code %s and %q", status.Problems, code, want)
	}
	return status.Problems[i].Why
}

const agentLog = "journalctl -u locksmithd"

func TestBrokenMachineIsDown(t *testing.T) {
	inPair(t, func(one, two *world) {
		one.becomes("nginx is down")
		two.machine.wanted = []string{"libc"}
		two.rebooted(0)
		two.why("one (unhealthy)")
		two.advises(report.MachineUnhealthy, "explain one", agentLog, "forget one")
		one.becomes("")
		two.rebooted(1)
	})
}

func TestStatusNamesThePolicyForBrokenMachines(t *testing.T) {
	inRollouts(t, func(w *world) {
		w.setPolicy(func(p *slots.Policy) { p.SoakSeconds, p.IgnoreMissing = 600, true })
		w.becomes("nginx is down")
		w.advises(report.MachineUnhealthy, "explain one", agentLog, "policy --count-missing")
	})
}

func TestForgettingLastsUntilTheMachineIsHealthy(t *testing.T) {
	inPair(t, func(one, two *world) {
		later := one.peer("later", 1)
		one.becomes("nginx is down")
		actions := operator.Actions{Reports: report.NewReader(one.client, "test/"+one.Name()), Group: one.group, By: "ann"}
		_, err := actions.Forget(one.Context(), "one", "")
		testenv.Must(t, err)
		one.restart()
		one.settle()
		later.machine.wanted = []string{"libc"}
		later.rebooted(1)
		later.boot()
		later.settle()

		one.becomes("")
		one.becomes("nginx is down again")
		two.machine.wanted = []string{"libc"}
		two.rebooted(0)
		two.why("one (unhealthy)")
	})
}

func TestBrokenMachinesGoFirstAndInTurn(t *testing.T) {
	inPair(t, func(one, two *world) {
		healthy := one.peer("healthy", 0)
		one.becomes("nginx is down")
		two.becomes("nginx is down")
		for _, w := range []*world{healthy, one, two} {
			w.machine.wanted = []string{"libc"}
		}
		healthy.rebooted(0)
		one.rebooted(1)
		two.rebooted(0)
		one.boot()
		one.becomes("")
		healthy.rebooted(0)
		two.rebooted(1)
	})
}

// The last machine that serves has all the load, so one of its checks may time out.
func TestOneFailedCheckDoesNotLetAMachinePass(t *testing.T) {
	inPair(t, func(one, two *world) {
		one.becomes("nginx is down")
		two.agent.Settings.Health.StableFor = time.Minute
		two.machine.wanted = []string{"libc"}
		two.becomes("a timeout")
		two.rebooted(0)
		two.later(time.Minute)
		two.rebooted(1)
	})
}

// The sicknesses of a machine that may still serve.
const (
	silentBus      = "the bus does not answer"
	oneOfTwoChecks = "the unit is active, but its port refuses"
)

func TestMachineWaitsForOneThatIsMoreBroken(t *testing.T) {
	for name, c := range map[string]struct{ own, other string }{
		"checks that cannot run": {silentBus, "nginx is down"},
		"a wrong check":          {oneOfTwoChecks, "nginx is down"},
		"neither is dead":        {silentBus, oneOfTwoChecks},
	} {
		t.Run(name, func(t *testing.T) {
			inPair(t, func(one, two *world) {
				one.becomes(c.other)
				two.becomes(c.own)
				two.machine.wanted = []string{"libc"}
				two.later(time.Minute)
				two.rebooted(0)
				two.why("one (unhealthy)")
				one.becomes("")
				two.rebooted(1)
			})
		})
	}
}

func TestSuspectsDoNotBlockEachOther(t *testing.T) {
	inPair(t, func(one, two *world) {
		healthy := one.peer("healthy", 0)
		one.becomes(silentBus)
		two.becomes(silentBus)
		for _, w := range []*world{healthy, one, two} {
			w.machine.wanted = []string{"libc"}
		}
		healthy.rebooted(0)
		one.rebooted(1)
		two.rebooted(0)
	})
}

// A suspect that waits for a dead machine must not keep that machine from its repair.
func TestDeadMachinePassesASuspect(t *testing.T) {
	inPair(t, func(one, two *world) {
		one.becomes("nginx is down")
		two.becomes(silentBus)
		two.machine.wanted = []string{"libc"}
		two.rebooted(0)
		one.machine.wanted = []string{"libc"}
		one.rebooted(1)
	})
}

func TestLimitIsCheckedAgainBeforeTheDrain(t *testing.T) {
	t.Run("another machine breaks", func(t *testing.T) {
		inPair(t, func(one, two *world) {
			two.machine.wanted = []string{"libc"}
			two.stepUntil(Holding)
			one.becomes("nginx is down")
			two.rebooted(0)
			two.phases()
			two.called()
		})
	})
	t.Run("the machine recovers", func(t *testing.T) {
		inPair(t, func(one, two *world) {
			one.becomes("nginx is down")
			two.becomes("nginx is down")
			two.machine.wanted = []string{"libc"}
			two.stepUntil(Holding)
			two.machine.sick = ""
			two.rebooted(0)
			two.phases()
			two.called()
		})
	})
}

// Without hooks, a machine serves during its update.
func TestLimitIsCheckedAgainAfterTheUpdate(t *testing.T) {
	inPair(t, func(one, two *world) {
		two.allowUpdates().updating()
		one.becomes("nginx is down")
		two.machine.wanted = []string{"kernel"}
		two.endUpdate("")
		two.rebooted(0)
		two.phases()
		one.becomes("")
		two.rebooted(1)
	})
}

// inRelapse runs a test with two machines that have failed in their soak, and one of their stage that has not begun.
func inRelapse(t *testing.T, test func(r *rollout.Rollout, one, two, next *world)) {
	inUpdates(t, func(one *world) {
		one.setPolicy(func(p *slots.Policy) { p.SoakSeconds, p.IgnoreMissing = 600, true }) // so only the relapse holds others back
		two, next := one.peer("two", 0).allowUpdates(), one.peer("next", 0).allowUpdates()
		r := one.updating()
		one.endUpdate("", "site 2")
		two.runs(r, 1)
		two.endUpdate("", "site 2")
		for _, w := range []*world{one, two} {
			w.becomes("the database is away")
			w.restart()
			w.later(w.health.Deadline)
			w.reported(r, rollout.Failed, "the database is away")
			w.machine.calls = nil
		}
		next.settle()
		next.reported(r, rollout.Waiting, "has relapsed")
		next.phases()
		key := "test/" + t.Name() + "/rollouts/" + r.ID + "/pending/-1/two/two" // earlier releases obey this form
		if got, err := one.client.Get(one.Context(), key); err != nil || got.Count != 1 {
			t.Fatalf("the store lacks %s: %v", key, err)
		}
		test(r, one, two, next)
	})
}

func TestRetryAfterARelapseKeepsTheLimit(t *testing.T) {
	inRelapse(t, func(r *rollout.Rollout, one, two, next *world) {
		one.retry(r)
		two.retry(r)
		next.settle()
		one.becomes("")
		two.becomes("")
		one.runs(r, 2)
		two.called()
		one.endUpdate("")
		next.settle()
		next.called()
		two.runs(r, 2)
		two.endUpdate("")
		next.runs(r, 1)
	})
}

func TestRelapseEndsWithTheChecksOrASkip(t *testing.T) {
	inRelapse(t, func(r *rollout.Rollout, one, two, next *world) {
		one.becomes("")
		one.reported(r, rollout.Done, "")
		one.called()
		next.settle()
		next.called()
		two.skip(r)
		two.settle()
		next.runs(r, 1)
	})
}

func TestRollbackAfterARetryIsNoticed(t *testing.T) {
	inRelapse(t, func(r *rollout.Rollout, one, _, _ *world) {
		one.retry(r)
		one.becomes("")
		one.endUpdate("")
		one.reported(r, rollout.Done, "")
		one.machine.update.packages = []string{"site 1"}
		one.later(time.Minute)
		one.reported(r, rollout.Failed, "somebody has replaced site 2")
	})
}

func TestNewerPackageIsNoRollback(t *testing.T) {
	inUpdates(t, func(w *world) {
		w.setPolicy(func(p *slots.Policy) { p.SoakSeconds = 600 })
		w.peer("two", 1).allowUpdates()
		r := w.updating()
		w.endUpdate("", "site 9")
		w.machine.update.packages = []string{"site 10"}
		w.later(time.Minute)
		w.reported(r, rollout.Done, "")
	})
}

func TestRelapseLetsABegunUpdateFinish(t *testing.T) {
	inUpdates(t, func(one *world) {
		one.setPolicy(func(p *slots.Policy) { p.SoakSeconds, p.RolloutsOnly = 600, true })
		two := one.peer("two", 0).allowUpdates()
		r := one.updating()
		one.endUpdate("", "site 2")
		two.runs(r, 1)
		one.setPolicy(func(p *slots.Policy) { p.Max = new(2) }) // room beside an unhealthy machine
		one.becomes("nginx is down")
		two.machine.wanted = []string{"kernel"}
		two.endUpdate("")
		two.called("before", "update", "reboot")
	})
}

func TestKeptSlotIsReusedOnlyWithRoom(t *testing.T) {
	// crowded retries a failed update while another machine has a slot because it is down.
	crowded := func(w *world) (*rollout.Rollout, *slots.Slot) {
		r := w.updating()
		w.endUpdate("status 100")
		other, err := w.group.FailWithoutSlot(w.Context(), slots.Record{Request: slots.Request{ID: "other"}}, "broken", w.now)
		testenv.Must(w, err)
		w.retry(r)
		return r, other
	}
	t.Run("drained and broken", func(t *testing.T) {
		inUpdates(t, func(w *world) {
			w.drainsByHooks()
			r, _ := crowded(w)
			w.machine.sick = "nginx is down"
			w.runs(r, 2)
		})
	})
	t.Run("one failed check", func(t *testing.T) {
		inUpdates(t, func(w *world) {
			w.drainsByHooks()
			r, _ := crowded(w)
			w.agent.Settings.Health.StableFor = time.Minute
			w.becomes("a timeout")
			w.called("before", "update")
			w.later(time.Minute)
			w.runs(r, 2)
		})
	})
	t.Run("perhaps undrained by hand", func(t *testing.T) {
		inUpdates(t, func(w *world) {
			r, other := crowded(w)
			w.drainsByHooks()
			w.settle()
			w.called("before", "update")
			w.why("unlock this one")
			w.release(other)
			w.runs(r, 2)
		})
	})
	t.Run("serving", func(t *testing.T) {
		inUpdates(t, func(w *world) {
			next := w.peer("next", 0).allowUpdates()
			r, other := crowded(w)
			w.settle()
			w.phases(slots.Verifying)
			w.waiting(1)
			next.settle()
			next.reported(r, rollout.Waiting, "has relapsed")
			w.release(other)
			w.runs(r, 2)
		})
	})
	t.Run("broken", func(t *testing.T) {
		inUpdates(t, func(w *world) {
			r, other := crowded(w)
			w.becomes("nginx is down")
			w.phases(slots.Verifying, slots.Verifying)
			w.release(other)
			w.runs(r, 2)
		})
	})
}

func TestRestartOnAFailedMachineThatServesNeedsRoom(t *testing.T) {
	inFleet(t, 0, new(sync.Map), func(f *fleet) {
		failed, broken := f.nodes[0], f.nodes[1]
		f.beginWithUpdate(updateFails)
		f.applyNamed(failed, runs, runs)
		failed.change(func(t *truth) { t.drained, t.stopped = false, false })
		f.crashService(broken)
		f.restartCommand(failed)
		f.pass(2 * fleetSoak)
		if failed.is().restarts != 0 {
			f.Fatal("the machine was restarted beside a broken one")
		}
		failed.change(func(t *truth) { t.stopped = true })
		f.restartCommand(failed)
		f.pass(fleetTick)
		if failed.is().restarts != 1 {
			f.Error("a restart cannot repair the machine")
		}
	})
}

func TestRetryLearnsThatTheDrainStopsTheService(t *testing.T) {
	inUpdates(t, func(w *world) {
		w.machine.sick = "nginx has crashed"
		w.machine.did = func(call string) {
			if call != "update" {
				w.machine.sick = map[string]string{"before": "nginx is stopped"}[call]
			}
		}
		r := w.updating()
		w.endUpdate("")
		w.later(2 * w.health.Deadline)
		w.becomes("")
		w.retry(r)
		w.runs(r, 2)
		w.endUpdate("")
		w.reported(r, rollout.Done, "")
	})
}

// drainsByHooks gives the agent's settings a hook. The simulated machine runs none.
func (w *world) drainsByHooks() { w.agent.Settings.Hooks.Before = [][]string{{"drain"}} }

func TestBreakerCountsRefusedReboots(t *testing.T) {
	const attempts = slots.DefaultBreaker + 2
	for refusal, want := range map[error]int{errRefused: slots.DefaultBreaker, bus.ErrCancelled: attempts} {
		t.Run(refusal.Error(), func(t *testing.T) {
			inRollouts(t, func(w *world) {
				w.machine.wanted, w.machine.refuse = []string{"libc"}, refusal
				for range attempts {
					w.later(time.Hour)
				}
				w.rebooted(want)
			})
		})
	}
}

func TestAdviceForAFailedMachine(t *testing.T) {
	for outlook, fail := range map[string]func(*world){
		"It continues when its checks pass": func(w *world) {
			w.machine.wanted = []string{"libc"}
			w.rebooted(1)
			w.boot()
			w.becomes("nginx is down")
			w.later(2 * w.health.Deadline)
		},
		"It keeps its slot even if its checks pass": func(w *world) {
			w.updating()
			w.endUpdate("status 100")
		},
	} {
		t.Run(outlook, func(t *testing.T) {
			inUpdates(t, func(w *world) {
				fail(w)
				if why := w.advises(report.MachineFailed, "explain one", agentLog, "unlock one"); !strings.HasSuffix(why, outlook) {
					t.Errorf("the cause is %q", why)
				}
				w.queued("two")
				fleet, err := w.group.Snapshot(w.Context())
				testenv.Must(t, err)
				const want = "Next to go down, unless a health check in the settings of one fails: two."
				if got := plan.AfterUnlock(fleet, &w.agent.slot().Record, w.now); got != want {
					t.Errorf("unlock says %q, want %q", got, want)
				}
			})
		})
	}
}
