package agent

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/pipeline/admission"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/restart"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

func (u *simulatedUnits) LockDir() string                  { return u.lockDir }
func (u *simulatedUnits) CheckOf(string) ([]string, error) { return u.check, nil }
func (u *simulatedUnits) Group(prefix, name string) (*slots.Group, error) {
	return slots.NewGroup(u.w.client, cmp.Or(prefix, "test/"+u.w.Name()), name)
}

func (h nodeHost) LockDir() string                { return h.node.state }
func (nodeHost) CheckOf(string) ([]string, error) { return nil, nil }
func (h nodeHost) Group(prefix, name string) (*slots.Group, error) {
	return slots.NewGroup(h.node.client, cmp.Or(prefix, slots.DefaultPrefix), name)
}

const restartStableFor = time.Minute

func failToStart(context.Context) error { return errors.New("exit code 1") }

// restartCommand returns what locksmithctl restart runs.
func (w *world) restartCommand() restart.Config {
	self := slots.Request{ID: "m1", Hostname: "one", BootID: w.machine.bootID(), Home: w.group.Name(), Unit: web}
	return restart.Config{
		Request: admission.Request{SlotRequest: self, Way: rules.Restart},
		Group:   w.units.group(), LockDir: w.units.lockDir, Check: w.units.check, Report: func(string) {},
		Wait: time.Minute, StableFor: restartStableFor, Deadline: time.Hour,
	}
}

// failRestart runs a restart that leaves the unit stopped.
func (w *world) failRestart(c restart.Config) {
	w.Helper()
	w.units.onRestart = failToStart
	if err := restart.Run(w.Context(), c, w.units); !errors.Is(err, restart.ErrKept) {
		w.Fatalf("the restart returned %v", err)
	}
	w.units.web.Stop()
}

// startByHand is systemctl restart.
func (u *simulatedUnits) startByHand() {
	u.web.Run(time.Time{})
	u.web.Invocation += "1"
}

// recheckFor steps so often that the polls save the agent all other reads.
func (w *world) recheckFor(d time.Duration) {
	w.Helper()
	for end := w.now.Add(d); w.now.Before(end); {
		w.now = w.now.Add(4 * time.Second)
		w.step()
	}
}

// keepsRestartSlot checks that the slot outlasts the stable period, and what operators learn.
func (w *world) keepsRestartSlot(isRechecking bool, note string) {
	w.Helper()
	w.recheckFor(2 * restartStableFor)
	notes := strings.Join(w.agent.status().Notes, "; ")
	if r := w.unitHolders(1)[0]; r.Rechecking != isRechecking || !strings.Contains(notes, note) {
		w.Fatalf("Rechecking is %t with the notes %q, want %t and %q", r.Rechecking, notes, isRechecking, note)
	}
}

func TestRecheckReleasesARepairedUnit(t *testing.T) {
	inRollouts(t, func(w *world) {
		w.allowed = config.Rollouts{}
		w.restart()
		w.recheckFor(time.Minute)
		ready := filepath.Join(t.TempDir(), "ready")
		w.units.check = []string{"test", "-e", ready}
		w.failRestart(w.restartCommand())
		w.keepsRestartSlot(true, "inactive")
		w.units.startByHand()
		w.keepsRestartSlot(true, "test: exit code 1")
		testenv.Must(w, os.WriteFile(ready, nil, 0o600))
		w.machine.sick = "no answer"
		w.keepsRestartSlot(true, "no answer")
		w.machine.sick = ""
		for range 3 { // it crashes, and systemd starts it again
			w.units.startByHand()
			w.recheckFor(restartStableFor)
			w.unitHolders(1)
		}
		w.recheckFor(time.Second)
		w.unitHolders(0)
		w.restarted(1)
	})
}

func TestRecheckTakesTheSlotOfARestartWithoutSuccessor(t *testing.T) {
	inRollouts(t, func(w *world) {
		c := w.restartCommand()
		c.IsSuperseded = func(context.Context) bool { return true }
		ctx, interrupt := context.WithCancel(w.Context())
		defer interrupt()
		w.units.onRestart = func(context.Context) error {
			interrupt()
			return ctx.Err()
		}
		if err := restart.Run(ctx, c, w.units); !errors.Is(err, restart.ErrSuperseded) {
			w.Fatalf("the restart returned %v", err)
		}
		w.units.web.Stop()

		w.recheckFor(4 * time.Second)
		if failed := w.unitHolders(1)[0].Failed; failed != "" {
			w.Fatalf("the successor had no time to begin: %s", failed)
		}
		w.keepsRestartSlot(true, "inactive")
		if failed := w.unitHolders(1)[0].Failed; !strings.Contains(failed, "has not begun") {
			w.Fatalf("the failure is %q", failed)
		}

		w.units.startByHand()
		w.recheckFor(2 * restartStableFor)
		w.unitHolders(0)
	})
}

func TestRecheckReleasesAllSlots(t *testing.T) {
	for name, change := range map[string]func(*world, *restart.Config){
		"the agent's group": func(w *world, c *restart.Config) { c.Group = w.group },
		"an alias": func(w *world, c *restart.Config) {
			c.Alias = "www.service"
			c.Second, _ = w.units.Group("", "unit-www.service")
		},
		"another prefix": func(w *world, c *restart.Config) {
			c.SecondPrefix = "second/" + w.Name()
			c.Second, _ = w.units.Group(c.SecondPrefix, c.Group.Name())
		},
	} {
		t.Run(name, func(t *testing.T) {
			inRollouts(t, func(w *world) {
				c := w.restartCommand()
				change(w, &c)
				w.failRestart(c)
				w.units.startByHand()
				w.recheckFor(2 * restartStableFor)
				for _, g := range []*slots.Group{c.Group, cmp.Or(c.Second, c.Group)} {
					if held, err := g.AllHolders(t.Context()); err != nil || len(held) > 0 {
						t.Errorf("the holders are %+v, %v", held, err)
					}
				}
			})
		})
	}
}

// A restart that was killed has saved no failure, and no key that the agent polls shows its slot.
func TestRecheckFindsAKilledRestart(t *testing.T) {
	inRollouts(t, func(w *world) {
		c := w.restartCommand()
		testenv.Must(w, restart.Release(w.Context(), c)) // creates the lock file
		testenv.Must(w, os.Chtimes(filepath.Join(c.LockDir, "restart-"+c.Group.Name()+".lock"), noon, noon))
		w.recheckFor(time.Minute)

		slot, err := c.Group.Acquire(w.Context(), c.Want())
		testenv.Must(w, err)
		testenv.Must(w, slot.SetPhase(w.Context(), slots.Rebooting, c.BootID, ""))
		if err := restart.Release(w.Context(), c); !errors.Is(err, restart.ErrKept) {
			w.Fatalf("the clean-up returned %v", err)
		}
		w.keepsRestartSlot(false, "does not know the checks")
	})
}

func TestRecheckFailsClosed(t *testing.T) {
	for name, test := range map[string]struct {
		note string
		then func(*world)
	}{
		"the old process runs": {"has not been restarted", func(w *world) { w.units.web.Invocation = "" }},
		"a check on the command line": {"not the unit's check", func(w *world) {
			c := w.restartCommand()
			c.Check = []string{"true"}
			w.failRestart(c)
			w.units.startByHand()
		}},
		"a oneshot was reset": {"oneshot", func(w *world) { w.units.web.OneShot = true; w.units.web.Stop() }},
		"a boot": {"does not know the checks", func(w *world) {
			w.units.lockDir = w.TempDir()
			w.boot()
		}},
		"a clone with the same name and boot id": {"does not know the checks", func(w *world) {
			slot, err := w.units.group().Find(w.Context(), "m1")
			testenv.Must(w, err)
			w.release(slot)
			c := w.restartCommand()
			c.LockDir = w.TempDir()
			w.failRestart(c)
			w.units.startByHand()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inRollouts(t, func(w *world) {
				w.failRestart(w.restartCommand())
				w.keepsRestartSlot(true, "inactive")
				w.units.startByHand()
				test.then(w)
				w.keepsRestartSlot(false, test.note)
			})
		})
	}
}

func TestRecheckWaitsForARunningRestart(t *testing.T) {
	for _, unit := range []string{web, "db.service"} {
		t.Run(unit, func(t *testing.T) {
			inRollouts(t, func(w *world) {
				c := w.restartCommand()
				w.failRestart(c)
				w.units.startByHand()
				w.units.Add("db.service")
				c.Unit = unit
				c.Group, _ = w.units.Group("", "unit-"+unit)
				c.Proceed = func(context.Context, func(context.Context) reason.List) error {
					w.recheckFor(2 * restartStableFor)
					w.unitHolders(1)
					return nil
				}
				w.failRestart(c)
			})
		})
	}
}

func TestRecheckFinishesARollout(t *testing.T) {
	for name, meanwhile := range map[string]func(*world){
		"at once":               func(*world) {},
		"with a new agent":      (*world).restart,
		"after another failure": func(w *world) { w.failRestart(w.restartCommand()) },
	} {
		t.Run(name, func(t *testing.T) {
			inRollouts(t, func(w *world) {
				r := w.startRollout(rollout.Request{Unit: web})
				w.units.onRestart = failToStart
				w.restarted(1)
				meanwhile(w)
				w.recheckFor(2 * restartStableFor)
				w.reported(r, rollout.Failed, "exit code 1")
				w.units.startByHand()
				w.recheckFor(2 * restartStableFor)
				w.reported(r, rollout.Done, "")
				w.unitHolders(0)
			})
		})
	}
}
