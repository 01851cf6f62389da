// Package agent decides when one machine may reboot, and reboots it.
//
// The agent is a state machine with one step for each state. While a reboot is requested,
// it waits for the window, the blockers and its turn in the queue. With the slot, it warns
// logged-in users, hands over its services, runs the programs before a reboot, records that the
// machine goes down, checks everything again, and asks logind to reboot. The next agent finds the record. If
// the boot id has changed, it releases the slot once the machine is healthy. If not, only
// the agent was restarted, and it continues from the recorded phase.
//
//	Starting ──► Idle ──► Closed ◄─► Blocked ◄─► Queued       a reboot is wanted
//	  │ │ │       ▲▲▲       │           │           │
//	  │ │ │       │││◄──────┴───────────┴───────────┤
//	  │ │ │       │││                               ▼ the machine's turn
//	  │ │ └───────┼┼┼─────────────────────────► Holding ──┐
//	  │ │         │││                               ▼     │
//	  │ ├─────────┼┼┼─────────────────────────► Draining ─┤
//	  │ │         │││                               ▼     │
//	  │ ├─────────┼┼┼───────────────────────► (Updating) ─┤ ─► Verifying, if it needs no reboot
//	  │ │         │││                               ▼     │
//	  │ └─────────┼┼┼─────────────────────────► Rebooting ┤ ─► Gone
//	  │           │││                               ▼     │
//	  │           │││                             Asked ──┤
//	  │           ││└─── BackingOff ◄─┐                   │
//	  │           │└────────────── GivingUp ◄─────────────┘
//	  │           │
//	  ├──► Verifying ──► Failed      the machine was booted
//	  └──────────────────► │         both end in Idle
//
// A machine that is still out of service in GivingUp keeps its slot, and goes back to Holding when it may try again.
// So does one that has failed after an update, for the next update.
//
// An agent that waits also compares the machine with the store. If the store has a slot of the
// machine, or somebody has released one, it goes to Verifying or Holding: see compare.
//
// Rules that hold in every order of events:
//
//   - The machine never reboots without its slot: the agent verifies the slot's fence
//     right before it asks logind.
//   - It drains, updates or reboots a machine that serves only if the limits still leave room:
//     see [pipeline.Pipeline.CheckRoom].
//   - Until it has asked logind, a pause, a closed window and shutdown -c stop it: see brakes.
//   - It never reboots as a candidate of a service that another machine could run: see handOver.
//   - It asks logind or systemd at most once for each attempt of a rollout: see [participant.Participant.Commit].
//   - Nothing ends the state Updating while the unit of the update runs: see awaitUpdate.
//   - It does not drain or reboot a machine without end: see [trigger.Requests.Refusal].
//   - The agent releases a slot only if the drain has not begun, or if the machine has passed its
//     checks since: see package pipeline.
//   - While the machine may still go down, it keeps the slot.
//   - The agent does not release a slot that somebody else took for this machine, unless
//     the record says that the machine reboots.
//   - The agent may crash between any two writes: the next agent continues.
//
// The states take the steps of package pipeline. The other parts of [Agent] each own what they know.
package agent
