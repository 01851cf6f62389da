package main

var agentModel = test{unitTest, "./cmd/internal/locksmith/agent", "TestExplore"}

// reboots are defects of the reboot agent and its slots.
var reboots = []mutant{
	mutate("slots/newcomers-unseen", "a grant ignores a slot that was granted meanwhile",
		test{unitTest, "./locksmith/slots", "TestGrantNeedsCurrentState"},
		edit{"locksmith/slots/acquire.go", `	t.requireCurrent(v)
`, ``}),
	mutate("slots/old-fence-writes", "the previous owner of a slot changes the new owner's record",
		test{unitTest, "./locksmith/slots", "TestSlots"},
		edit{"locksmith/slots/slot.go", `err == nil && r.Fence != s.Fence()`, `false`}),
	mutate("slots/release-needs-space", "a slot cannot be released in a full store without a reserve",
		test{unitTest, "./cmd/internal/locksmith/agent", "TestFullStoreAfterTheReboot"},
		edit{"locksmith/slots/store.go", `t.class == releaseWrite &&`, `false &&`}),
	mutate("slots/two-members", "two members of the store may reboot at the same time",
		test{unitTest, "./locksmith/slots", "TestTurn"},
		edit{"locksmith/slots/member.go", `		case h.Member == want.Member && isHere:`, `		case h.Member != want.Member || isHere:`}),
	mutate("slots/list-unread", "a machine reboots while its twin has crashed, or before a canary outside the queue",
		test{unitTest, "./locksmith/slots", "TestList"},
		edit{"locksmith/slots/decision.go", `	if !matters {`, `	if !matters || d.inTurn {`}),
	mutate("slots/outage-is-absence", "after an outage of the store, machines that have yet to report are missing",
		test{unitTest, "./locksmith/slots", "TestList"},
		edit{"locksmith/slots/monitor.go", `now.Sub(m.answered) > maxSilence`, `false`}),
	mutate("slots/hold-only-before-grant", "a machine that has its slot reboots although it has just been put on hold",
		test{unitTest, "./cmd/internal/locksmith/agent", "TestBrakes"},
		edit{"locksmith/slots/slot.go", `return rules.at(time.Now()).forbids(&s.Record)`, `return nil`}),
	mutate("agent/slot-not-looked-at", "the machine reboots although an operator has just released its slot", agentModel,
		edit{"cmd/internal/locksmith/agent/brakes.go", `return a.slot.Paused(ctx) })`, `return slots.UnlessEnded(a.slot.Paused(ctx)) })`}),
	mutate("agent/pause-not-looked-at", "a machine that has its slot reboots during a pause", agentModel,
		edit{"cmd/internal/locksmith/agent/brakes.go", `return a.slot.Paused(ctx) })`, `_, err := a.slot.Verify(ctx); return err })`}),
	mutate("agent/restart-is-return", "a restart of the agent counts as a reboot of the machine",
		test{unitTest, "./cmd/internal/locksmith/agent", "TestCompare"},
		edit{"cmd/internal/locksmith/agent/compare.go", `	case isBack, !sameBoot:`, `	case isBack, !sameBoot, r.Phase == slots.Rebooting:`}),
	mutate("agent/uncertain-is-no", "the agent releases the slot although the machine may be shutting down",
		test{unitTest, "./cmd/internal/locksmith/agent", "TestRules"},
		edit{"cmd/internal/locksmith/agent/reboot.go", `	case errors.Is(err, bus.ErrUncertain):`, `	case false && errors.Is(err, bus.ErrUncertain):`}),
	mutate("agent/sick-is-well", "the agent releases the slot before the health checks pass", agentModel,
		edit{"cmd/internal/locksmith/agent/return.go", `	case result == Idle:`, `	case result != Failed:`}),
	mutate("agent-rules/foreign-slot-released", "the agent releases a slot that an operator holds",
		test{unitTest, "./cmd/internal/locksmith/agent", "TestRules"},
		edit{"cmd/internal/locksmith/agent/compare.go", `	byAgent := r.TakenBy == slots.TakenByAgent`, `	byAgent := true`}),
}
