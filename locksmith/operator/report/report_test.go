package report_test

import (
	"errors"
	"fmt"
	"os/exec"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/window"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

const late = rollout.DefaultStuckAfter + time.Second

// run runs cases in one store, each with the machines a, b and c.
func run(t *testing.T, cases map[string]func(*fleet)) {
	t.Parallel()
	client := connect(t)
	for name, test := range cases {
		t.Run(name, func(t *testing.T) { test(newFleet(t, client, "a", "b", "c")) })
	}
}

// TestExpectedEnd has rollouts that need nobody, however long they wait.
func TestExpectedEnd(t *testing.T) {
	run(t, map[string]func(*fleet){
		"one at a time": func(f *fleet) {
			f.start(rollout.Request{})
			f.wantEnd(f.after(0), 3*usual)
			f.goDown("b")
			r := f.after(time.Minute)
			f.want(r, report.Running)
			f.wantEnd(r, 3*usual)
			if first := r.Targets[0]; first.Name != "b" || r.Summary != "0 of 3 done, 1 in progress, 2 waiting" {
				f.Errorf("the first machine is %s, and the summary %q", first.Name, r.Summary)
			}
		},
		"unknown before the first return": func(f *fleet) {
			f.start(rollout.Request{})
			if r := report.Of(f.view(), f.snapshot(), 0, f.now); r.State != report.Running || !r.ExpectedEnd.IsZero() {
				f.Errorf("the rollout is %s, and ends at %v", r.State, r.ExpectedEnd)
			}
		},
		"later, with a canary and a soak": func(f *fleet) {
			f.agent("canary", func(*slots.Status) {})
			f.policy(slots.Policy{Max: new(2), SoakSeconds: 3600})
			f.start(rollout.Request{NotBefore: f.now.Add(8 * time.Hour)})
			r := f.after(time.Hour)
			f.want(r, report.Scheduled)
			f.wantEnd(r, 8*time.Hour+usual+time.Hour+2*usual)
		},
		"blocked, silent or overdue": func(f *fleet) {
			f.start(rollout.Request{})
			f.kept("a", slots.AgentBlocked, "no quorum", time.Time{})
			f.silence("b")
			f.goDown("c")
			for after, want := range map[time.Duration]string{usual: "a b", 13 * time.Minute: "a b c"} {
				if got := strings.Join(f.after(after).Unforeseen, " "); got != want {
					f.Errorf("after %v nobody can foresee %q, want %q", after, got, want)
				}
			}
		},
		"a machine's window": func(f *fleet) {
			f.start(rollout.Request{Names: []string{"a"}})
			f.kept("a", slots.AgentClosed, "the window is closed", f.now.Add(30*time.Hour))
			r := f.after(10 * time.Hour)
			f.want(r, report.Running)
			f.wantEnd(r, 30*time.Hour+usual)
		},
		"the pause between machines": func(f *fleet) {
			f.put("/slots/schedules/web", slots.Schedule{PauseBetweenSeconds: 600})
			f.start(rollout.Request{})
			f.wantEnd(f.after(0), 3*usual+20*time.Minute)
		},
		"a short hold": func(f *fleet) {
			f.start(rollout.Request{})
			testenv.Must(f, f.group.PutOnHold(f.Context(), slots.MachineHold{ID: "id-a", Reason: "a backup", Since: f.now, Until: f.now.Add(5 * time.Hour)}))
			r := f.after(time.Hour)
			f.want(r, report.Running)
			f.wantEnd(r, 5*time.Hour+usual)
		},
		"a slot of another group under the cluster's limit": func(f *fleet) {
			f.put("/slots/cluster/policy", slots.Policy{Max: new(1)})
			f.slot("db", "db-1", slots.Rebooting, "")
			f.start(rollout.Request{})
			f.wantEnd(f.after(0), 4*usual)
			f.want(f.after(late), report.Stuck, "db-1 stuck|--group db unlock db-1")
		},
		"restarts have the limit of their unit": func(f *fleet) {
			f.policy(slots.Policy{Max: new(3)})
			f.start(rollout.Request{Unit: "nginx"})
			f.wantEnd(f.after(0), 3*usual)
			f.put("/slots/groups/unit-nginx.service/policy", slots.Policy{Max: new(3)})
			f.wantEnd(f.after(0), usual)
		},
	})
}

func TestProblemsOfMachines(t *testing.T) {
	run(t, map[string]func(*fleet){
		"off, and not counted as down": func(f *fleet) {
			f.policy(slots.Policy{IgnoreMissing: true})
			f.start(rollout.Request{Names: []string{"a", "b"}})
			f.silence("a")
			f.want(f.after(late), report.Running) // its agent may restart
			f.lose("a")
			f.want(f.after(0), report.Running, "a missing|off|rollout skip --id ID a")
			f.progress("b", rollout.Done, "")
			f.want(f.after(0), report.Stuck, "a missing")
			f.leaveOut("a")
			f.want(f.after(0), report.Done)
		},
		"off": func(f *fleet) {
			f.start(rollout.Request{})
			f.lose("a")
			f.want(f.after(0), report.Stuck, "a missing|--group web forget a")
			f.leaveOut("a")
			f.want(f.after(0), report.Stuck, "a missing|--group web forget a")
		},
		"all are off, so that none is confirmed missing": func(f *fleet) {
			f.start(rollout.Request{Names: []string{"a"}})
			for _, name := range []string{"a", "b", "c"} {
				f.silence(name)
			}
			f.want(f.after(time.Minute), report.Running)
			f.want(f.after(late), report.Stuck, "a missing")
		},
		"forgotten": func(f *fleet) {
			f.start(rollout.Request{Names: []string{"a"}})
			f.silence("a")
			f.delete("/machines/web/id-a/a")
			f.want(f.after(0), report.Stuck, "a missing|has left group web|skip")
		},
		"does not return": func(f *fleet) {
			f.start(rollout.Request{})
			f.goDown("a")
			f.want(f.after(rollout.DefaultStuckAfter), report.Running)
			f.want(f.after(late), report.Stuck, "a stuck|not come back within 15m|--group web unlock a|skip --id ID a")
			f.leaveOut("a")
			f.want(f.after(late), report.Stuck, "a stuck|--group web unlock a")
			f.policy(slots.Policy{Max: new(2)})
			f.want(f.after(late), report.Running)
		},
		"does not return, and its slot has changed after its progress": func(f *fleet) {
			f.start(rollout.Request{})
			f.goDown("a")
			f.now = f.now.Add(time.Second)
			f.slot("web", "a", slots.Rebooting, "")
			f.want(f.after(rollout.DefaultStuckAfter), report.Running)
			f.want(f.after(late), report.Stuck, "a stuck|not come back within 15m|--group web unlock a")
		},
		"does not return, and is unlocked": func(f *fleet) {
			f.start(rollout.Request{Names: []string{"a"}})
			f.goDown("a")
			f.delete("/slots/holders/web/id-a")
			f.want(f.after(late), report.Stuck, "a stuck|down for more than 15m|skip")
		},
		"a failed drain": func(f *fleet) {
			f.start(rollout.Request{Names: []string{"a", "b"}})
			f.progress("a", rollout.Failed, "drain: exit status 1")
			f.want(f.after(0), report.Running, "a failed: drain: exit status 1|retry --id ID a|skip")
			f.lose("b")
			f.want(f.after(0), report.Failed, "a failed", "b missing")
		},
		"not healthy": func(f *fleet) {
			f.start(rollout.Request{})
			f.slot("web", "a", slots.Verifying, "nginx is down")
			f.progress("a", rollout.Failed, "nginx is down")
			f.want(f.after(0), report.Failed, "a failed: nginx is down|--group web unlock a|skip")
		},
		"a failed restart": func(f *fleet) {
			f.start(rollout.Request{Unit: "nginx"})
			f.slot("unit-nginx.service", "a", slots.Verifying, "exit 1")
			f.progress("a", rollout.Failed, "exit 1")
			f.want(f.after(0), report.Failed, "a failed|--group unit-nginx.service unlock a")
			if c, err := f.actions().Retry(f.Context(), f.rollout, nil); err != nil || len(c.Slots) > 0 {
				f.Errorf("the retry returns %+v, %v; it needs no unlock", c, err)
			}
			f.want(f.after(0), report.Running) // the slot still tells of the first attempt
		},
		"a canary that refuses": func(f *fleet) {
			f.agent("canary", func(s *slots.Status) { s.Rollouts.Reboot = false })
			f.start(rollout.Request{})
			f.want(f.after(0), report.Stuck, "canary refused|rollouts.reboot|skip")
			f.leaveOut("canary")
			f.want(f.after(0), report.Running)
		},
		"a canary that dies while it soaks": func(f *fleet) {
			f.agent("canary", func(*slots.Status) {})
			f.policy(slots.Policy{SoakSeconds: 3600})
			f.start(rollout.Request{})
			f.agent("canary", func(s *slots.Status) { s.BootID = "another" })
			f.progress("canary", rollout.Done, "")
			f.want(f.after(late), report.Running)
			f.lose("canary")
			f.want(f.after(late), report.Stuck, "canary missing|forget canary")
		},
		"a canary that does not return": func(f *fleet) {
			f.agent("canary", func(*slots.Status) {})
			f.start(rollout.Request{})
			f.agent("canary", func(s *slots.Status) { s.Wanted = "a reboot" })
			f.goDown("canary")
			f.want(f.after(late), report.Stuck, "canary stuck|unlock canary|skip|forget --force canary")
			f.delete("/slots/holders/web/id-canary")
			change, err := f.actions().Skip(f.Context(), f.rollout, []string{"canary"}, "")
			if testenv.Must(f, err); !strings.Contains(strings.Join(change.Warnings, ""), "--group web forget --force canary") {
				f.Errorf("the skip warns %q", change.Warnings)
			}
			f.lose("canary")
			f.want(f.after(late), report.Stuck, "canary missing|forget canary")
		},
		"a machine that does not return, while its status lasts": func(f *fleet) {
			f.start(rollout.Request{})
			f.goDown("a")
			f.agent("a", func(s *slots.Status) { s.State, s.Wanted = slots.AgentGone, "a reboot" })
			f.want(f.after(late), report.Stuck, "a stuck|forget --force a")
		},
		"an unhealthy canary that is skipped and unlocked": func(f *fleet) {
			f.agent("canary", func(s *slots.Status) { s.State = slots.AgentFailed })
			f.start(rollout.Request{})
			f.leaveOut("canary")
			f.want(f.after(late), report.Stuck, "canary stuck|counts as down|--group web forget canary")
		},
		"a failed machine that recovers": func(f *fleet) {
			f.agent("canary", func(s *slots.Status) {
				s.State, s.Blocked = slots.AgentFailed, []string{"all checks pass; they must pass for 10s"}
			})
			f.start(rollout.Request{Names: []string{"canary"}})
			f.want(f.after(late), report.Running)
		},
		"a blocked canary outside the rollout": func(f *fleet) {
			f.start(rollout.Request{})
			f.kept("canary", slots.AgentBlocked, "an inhibitor", time.Time{})
			f.want(f.after(time.Minute), report.Running)
			f.want(f.after(late), report.Stuck, "canary stuck|an inhibitor")
		},
		"blocked": func(f *fleet) {
			f.start(rollout.Request{Names: []string{"a"}, StuckAfter: time.Hour})
			f.kept("a", slots.AgentBlocked, "an inhibitor", time.Time{})
			f.want(f.after(late), report.Running)
			f.want(f.after(61*time.Minute), report.Stuck, "a stuck|blocked for more than 1h: an inhibitor|--group web explain a")
		},
		"a blocked restart": func(f *fleet) {
			f.start(rollout.Request{Names: []string{"a"}, Unit: "nginx"})
			blocked := rollout.Progress{Attempt: 1, State: rollout.Waiting, Waiting: f.now, Why: "an alert", Blocked: f.now.Add(time.Hour)}
			f.put("/rollouts/"+f.rollout.ID+"/progress/id-a/a", blocked)
			f.want(f.after(time.Hour), report.Running)
			f.want(f.after(time.Hour+late), report.Stuck, "a stuck|blocked for more than 15m: an alert")
		},
		"a long hold": func(f *fleet) {
			f.start(rollout.Request{Names: []string{"a"}})
			testenv.Must(f, f.group.PutOnHold(f.Context(), slots.MachineHold{ID: "id-a", Reason: "a migration", Since: f.now, Until: f.now.AddDate(0, 0, 7)}))
			f.want(f.after(0), report.Stuck, "a stuck|a migration|--group web unhold a")
		},
		"an agent that does not see the rollout": func(f *fleet) {
			f.startUnseen(rollout.Request{Names: []string{"a"}})
			f.want(f.after(time.Minute), report.Running)
			f.want(f.after(late), report.Stuck, "a stuck|does not report")
		},
	})
}

// TestOnlyWhatIsInTheWayIsBlamed has failed and missing machines that the rules let the rollout pass.
func TestOnlyWhatIsInTheWayIsBlamed(t *testing.T) {
	run(t, map[string]func(*fleet){
		"a failed slot of another group, below the cluster's limit": func(f *fleet) {
			f.put("/slots/cluster/policy", slots.Policy{Max: new(5)})
			f.slot("db", "db-1", slots.Verifying, "no disk")
			f.start(rollout.Request{})
			testenv.Must(f, f.group.Pause(f.Context(), slots.Pause{By: "root", Reason: "a holiday", Since: f.now}))
			f.want(f.after(0), report.Stuck, "paused by root")
		},
		"a skip is enough while the limit leaves room": func(f *fleet) {
			f.policy(slots.Policy{Max: new(2)})
			f.start(rollout.Request{})
			f.lose("a")
			r := f.after(0)
			f.want(r, report.Running, "a missing|skip")
			if advice := r.Problems[0].Advice; len(advice) != 1 {
				f.Errorf("the advice is %v, want only the skip", advice)
			}
		},
	})
}

func TestProblemsOfTheGroup(t *testing.T) {
	run(t, map[string]func(*fleet){
		"paused": func(f *fleet) {
			f.start(rollout.Request{})
			testenv.Must(f, f.group.Pause(f.Context(), slots.Pause{By: "root", Reason: "a holiday", Since: f.now}))
			f.want(f.after(0), report.Stuck, "paused by root: a holiday|locksmithctl resume --group web")
		},
		"no slots": func(f *fleet) {
			f.start(rollout.Request{})
			f.policy(slots.Policy{Max: new(0)})
			f.want(f.after(0), report.Stuck, "the group's limit is 0|policy")
		},
		"damaged": func(f *fleet) {
			f.start(rollout.Request{})
			f.put("/slots/holders/db/x", "no record")
			f.want(f.after(0), report.Stuck, "unreadable")
		},
		"a window after the expiry": func(f *fleet) {
			f.start(rollout.Request{Names: []string{"a"}})
			f.kept("a", slots.AgentClosed, "the window is closed", f.now.AddDate(0, 0, 6))
			f.want(f.after(0), report.Stuck, "expires before the turn of a|rollout cancel ID")
		},
		"a soak beyond the expiry": func(f *fleet) {
			f.policy(slots.Policy{SoakSeconds: 7200})
			f.start(rollout.Request{Expires: f.now.Add(time.Hour)})
			f.want(f.after(0), report.Stuck, "expires before the turn of a, b, c")
		},
	})
}

func TestEnds(t *testing.T) {
	run(t, map[string]func(*fleet){
		"done, with kernels and who was left out": func(f *fleet) {
			f.agent("new", func(s *slots.Status) { s.Kernel = "6.12" })
			f.start(rollout.Request{Kernel: "6.12"})
			f.progress("a", rollout.Done, "")
			f.progress("b", rollout.Done, "")
			f.leaveOut("c")
			r := f.after(rollout.MaxLifetime)
			f.want(r, report.Done)
			kernels := []report.Kernel{{Kernel: "6.12", Machines: []string{"a", "b", "new"}}, {Kernel: "6.1", Machines: []string{"c"}}}
			leftOut := []report.LeftOut{{Why: "it runs 6.12 already", Machines: []string{"new"}}, {Why: "skipped by root: broken", Machines: []string{"c"}}}
			if !reflect.DeepEqual(r.Kernels, kernels) || !reflect.DeepEqual(r.LeftOut, leftOut) {
				f.Errorf("the kernels are %v, and left out are %v", r.Kernels, r.LeftOut)
			}
		},
		"paused, then canceled": func(f *fleet) {
			f.start(rollout.Request{})
			f.progress("a", rollout.Failed, "no drain")
			_, err := f.store.Pause(f.Context(), f.rollout.ID, rollout.Decision{At: f.now})
			testenv.Must(f, err)
			f.want(f.after(0), report.Paused, "a failed")
			_, err = f.store.Cancel(f.Context(), f.rollout.ID, rollout.Decision{At: f.now})
			testenv.Must(f, err)
			r := f.after(0)
			f.want(r, report.Canceled, "a failed: no drain")
			if len(r.LeftOut) != 1 || len(r.LeftOut[0].Machines) != 2 || r.Summary != "0 of 3 done, 1 failed, 2 not begun" {
				f.Errorf("left out are %v, and the summary is %q", r.LeftOut, r.Summary)
			}
		},
		"expired": func(f *fleet) {
			f.start(rollout.Request{})
			f.want(f.after(rollout.DefaultLifetime), report.Expired)
		},
		"which one is meant": func(f *fleet) {
			if _, err := f.reader.Store().Choose(f.Context(), "", ""); !errors.Is(err, rollout.ErrNotFound) {
				f.Errorf("without rollouts: %v", err)
			}
			f.start(rollout.Request{Names: []string{"a"}})
			older := f.rollout.ID
			f.start(rollout.Request{Names: []string{"b"}})
			if _, err := f.reader.Store().Choose(f.Context(), "web", ""); !errors.Is(err, rollout.ErrConflict) || !strings.Contains(err.Error(), older) {
				f.Errorf("of two that are not over: %v", err)
			}
			f.progress("b", rollout.Done, "")
			if r, err := f.reader.Store().Choose(f.Context(), "", ""); err != nil || r.ID != older {
				f.Errorf("got %v, %v; want the one that is not over", r, err)
			}
			if _, err := f.reader.Store().Choose(f.Context(), "db", older); !errors.Is(err, rollout.ErrNotFound) {
				f.Errorf("in another group: %v", err)
			}
		},
	})
}

// TestAdviceIsSafeToPaste lets a shell read a command about a machine with an unusual name.
func TestAdviceIsSafeToPaste(t *testing.T) {
	for _, name := range []string{"web-1", "a b", "it's $HOME; `echo x`", "--force"} {
		p := report.Diagnose("a group", &plan.Machine{ID: "1", Hostname: name, Standing: plan.Missing}, time.Minute, time.Now())[0]
		out, err := exec.Command("sh", "-c", `locksmithctl() { printf '%s|' "$@"; }; `+p.Advice[1].Command).Output()
		want := "--group|a group|forget|" + strings.Replace(name, "--", "--|--", 1) + "|"
		if err != nil || string(out) != want {
			t.Errorf("%s has the arguments %s, %v; want %s", p.Advice[1].Command, out, err, want)
		}
	}
}

// TestWait checks that a wait ends with an outcome that lasts. "" is a store that does not answer.
func TestWait(t *testing.T) {
	for want, states := range map[report.State][]report.State{
		report.Done:    {report.Scheduled, "", report.Stuck, report.Stuck, report.Paused, report.Failed, report.Running, report.Done},
		report.Failed:  {report.Running, report.Failed},
		report.Stuck:   {report.Stuck},
		report.Expired: {report.Paused, report.Expired},
	} {
		synctest.Test(t, func(t *testing.T) {
			reads := 0
			r, err := report.Wait(t.Context(), func() (*report.Report, error) {
				state := states[min(reads, len(states)-1)]
				if reads++; state == "" {
					return nil, nil
				}
				return &report.Report{Brief: report.Brief{State: state}}, nil
			})
			if err != nil || r.State != want {
				t.Errorf("after %v the wait ends with %v, %v; want %s", states, r, err, want)
			}
		})
	}
}

// BenchmarkOf measures the report of 5,000 waiting machines, without the reads.
func BenchmarkOf(b *testing.B) {
	for name, policy := range map[string]slots.Policy{"one at a time": {}, "one in each zone": {Max: new(100), PerZone: 1}, "one zone": {Max: new(10), Zones: 1}} {
		now := time.Now()
		g := &slots.GroupView{Terms: slots.Terms{Policy: policy}}
		v := &rollout.View{Rollout: rollout.Rollout{Group: "web", Machines: 5000, Pending: 5000, Started: now, Expires: now.Add(time.Hour), StuckAfterSeconds: 900}}
		for i := range v.Machines {
			t := rollout.Target{ID: fmt.Sprint(i), Hostname: fmt.Sprint("web-", i), Zone: fmt.Sprint(i / 1000)}
			g.Agents = append(g.Agents, slots.Status{ID: t.ID, Hostname: t.Hostname, Zone: t.Zone, State: "idle"})
			v.Targets = append(v.Targets, rollout.Machine{Target: t, Progress: rollout.Progress{State: rollout.Waiting}})
		}
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if r := report.Of(v, &slots.Snapshot{Groups: map[string]*slots.GroupView{"web": g}}, usual, now); r.State != report.Running {
					b.Fatal(r.State, r.Problems)
				}
			}
		})
	}
}

// TestOwnWindowsAreForeseen: a machine tells of its windows before a rollout asks anything of it.
func TestOwnWindowsAreForeseen(t *testing.T) {
	client := connect(t)
	for closed, state := range map[time.Duration]report.State{5 * time.Hour: report.Scheduled, 100 * time.Hour: report.Stuck} {
		f := newFleet(t, client)
		f.agent("web-1", func(s *slots.Status) {
			end := f.now.Add(closed + time.Hour).Format("2006-01-02 15:04") // at an offset of one hour
			s.Rollouts.Schedule = &window.Config{Blackouts: []window.Blackout{{From: "2000-01-01", To: end}}}
			s.Rollouts.UTCOffsetSeconds = 3600
		})
		f.start(rollout.Request{NotBefore: f.now.Add(time.Hour)})
		if r := f.after(0); state == report.Stuck {
			f.want(r, state, "expires before the turn of web-1")
		} else {
			f.want(r, state)
			f.wantEnd(r, f.now.Add(closed).Truncate(time.Minute).Sub(f.now)+usual)
		}
	}
}

// TestOthersMakeTheEndUnknown: machines outside the rollout may hold it up long before they count as stuck.
func TestOthersMakeTheEndUnknown(t *testing.T) {
	client := connect(t)
	for name, holdUp := range map[string]func(f *fleet){
		"down":      func(f *fleet) { f.slot("web", "canary", slots.Rebooting, "") },
		"unhealthy": func(f *fleet) { f.agent("canary", func(s *slots.Status) { s.State = "failed" }) },
	} {
		f := newFleet(t, client, "web-1")
		f.start(rollout.Request{})
		holdUp(f)
		if r := f.after(3*usual + time.Minute); !slices.Equal(r.Unforeseen, []string{"canary"}) {
			t.Errorf("%s: the end is unknown because of %q, want the canary", name, r.Unforeseen)
		}
	}
}

// TestRebootMustFitTheGroupsWindow: that is known before the rollout begins.
func TestRebootMustFitTheGroupsWindow(t *testing.T) {
	f := newFleet(t, connect(t))
	f.agent("web-1", func(s *slots.Status) { s.Rollouts.Schedule = &window.Config{ExpectedDuration: 5 * time.Minute} })
	f.put("/slots/schedules/web", slots.Schedule{Windows: []string{"02:00 4m UTC"}})
	f.start(rollout.Request{NotBefore: f.now.Add(time.Hour)})
	f.want(f.after(0), report.Stuck, "web-1|no window will open")
}

// TestRetryThatNeverBegan: the machine has acted and failed, so it does not count as left out.
func TestRetryThatNeverBegan(t *testing.T) {
	f := newFleet(t, connect(t), "web-1")
	f.start(rollout.Request{})
	f.progress("web-1", rollout.Failed, "no network")
	_, err := f.actions().Retry(t.Context(), f.rollout, nil)
	testenv.Must(t, err)
	r := f.after(100 * time.Hour)
	f.want(r, report.Expired, "web-1 failed|ended before the retry")
	if len(r.LeftOut) > 0 {
		t.Errorf("left out: %v", r.LeftOut)
	}
}
