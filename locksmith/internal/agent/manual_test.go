package agent

import (
	"context"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/agent/manual"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// Package ways tests 'locksmithctl reboot' with real programs. These tests are for moments that only single steps can hit.

func (m *simulated) QuorumForCommand(context.Context) reason.List { return nil }

// takeForCommand takes the slot as 'locksmithctl reboot' does, and returns its request.
func (w *world) takeForCommand() manual.Request {
	w.Helper()
	want := slots.Request{ID: "m1", BootID: w.machine.bootID(), TakenBy: slots.TakenByAgent, ByCommand: true, Reason: "by ann", Since: w.now}
	slot, err := w.group.Acquire(w.Context(), want)
	testenv.Must(w.T, err)
	return manual.Request{Reason: want.Reason, Fence: slot.Fence(), Since: slot.Record.Since}
}

func (w *world) call(r manual.Request) *manual.Call {
	if w.agent.Calls == nil {
		w.agent.Calls = manual.NewInbox()
	}
	return w.agent.Calls.Submit(r)
}

func (w *world) wantStage(call *manual.Call, want manual.Stage) {
	w.Helper()
	if got := call.Progress(); got.Stage != want {
		w.Fatalf("the call is %+v, want %s", got, want)
	}
}

// newIdleWorld returns a world whose agent has started, and has no request.
func newIdleWorld(t *testing.T) *world {
	w := newWorld(t)
	w.machine.wanted = nil
	w.steps(Idle)
	return w
}

func TestCallEndsAtAnyStep(t *testing.T) {
	ends := map[string]func(*world, *manual.Call){
		"withdrawn": func(_ *world, call *manual.Call) { call.Withdraw(note("interrupted")) },
		"too late":  func(w *world, _ *manual.Call) { w.now = w.now.Add(time.Hour) },
	}
	path := []State{Holding, Draining, Rebooting, Rebooting}
	for name, end := range ends {
		for i := range path {
			t.Run(name, func(t *testing.T) {
				w := newIdleWorld(t)
				call := w.call(w.takeForCommand())
				w.steps(path[:i+1]...)
				end(w, call)
				w.steps(GivingUp, Idle, Idle)
				w.wantStage(call, manual.GivenUp)
				w.neverRebooted()
				w.phases()
			})
		}
	}
}

func TestCommittedCallIsNotWithdrawn(t *testing.T) {
	w := newIdleWorld(t)
	call := w.call(w.takeForCommand())
	w.machine.did = func(did string) {
		if did == "reboot" {
			call.Withdraw(note("interrupted"))
		}
	}
	w.steps(Holding, Draining, Rebooting, Rebooting, Gone)
	w.wantStage(call, manual.GoingDown)
	w.history(slots.WentDown, "by ann")
}

func TestCallsThatTheAgentDoesNotAccept(t *testing.T) {
	w := newIdleWorld(t)
	request := w.takeForCommand()

	withdrawn := w.call(request)
	withdrawn.Withdraw(note("interrupted"))
	w.steps(Idle)

	ofOtherStore := request
	ofOtherStore.Since = request.Since.Add(time.Second)
	call := w.call(ofOtherStore)
	w.steps(Idle)
	w.wantStage(call, manual.Declined)

	first := w.call(request)
	w.steps(Holding)
	w.wantStage(w.call(request), manual.Busy)
	w.wantStage(first, manual.Running)
}

// TestQueuedAgentWaitsForTheCall: with the command's slot, the agent's own request would pass the queue and the canaries.
func TestQueuedAgentWaitsForTheCall(t *testing.T) {
	w := newWorld(t)
	other := w.take("m2", slots.TakenByOperator)
	w.steps(Idle, Queued, Queued)
	w.release(other)
	request := w.takeForCommand()
	w.steps(Queued, Queued)

	w.call(request)
	w.steps(Holding)
	w.waiting(0)
}
