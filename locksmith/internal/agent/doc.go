// Package agent decides when one machine may reboot, and reboots it.
//
// The agent is a state machine with one step for each state. While a reboot is requested,
// it waits for the window, the blockers and its turn in the queue. With the slot, it warns
// logged-in users, hands over its services, runs the programs before a reboot, records that the
// machine goes down, checks everything again, and asks logind to reboot. The next agent finds the record. If
// the boot id has changed, it releases the slot once the machine is healthy. If not, only
// the agent was restarted, and it continues from the recorded phase.
//
// These are all transitions. An indented state is a substate: operators see the state above it.
//
//	Starting          ──► Idle, Holding, Draining, Updating, Installing, Rebooting, Verifying, Failed, GivingUp
//	Idle              ──► Closed, Blocked, Queued, Holding, Verifying
//	Closed            ──► Idle, Blocked, Queued, Holding, Verifying
//	Blocked           ──► Idle, Closed, Queued, Holding, Verifying
//	Queued            ──► Idle, Closed, Blocked, Holding, Verifying
//	Holding           ──► Rechecking, Draining, GivingUp
//	  Rechecking      ──► Holding
//	Draining          ──► Drained, GivingUp
//	  Drained         ──► Updating, Rebooting, GivingUp
//	Updating          ──► ClearedToUpdate, GivingUp
//	  ClearedToUpdate ──► Installing, Updating, Rebooting, GivingUp
//	  Installing      ──► Rebooting, Verifying, GivingUp
//	Rebooting         ──► ClearedToReboot, GivingUp
//	  ClearedToReboot ──► Gone, Asked, Rebooting, GivingUp
//	Asked             ──► GivingUp
//	Gone              ──► ShuttingDown
//	  ShuttingDown    ──► GivingUp
//	Verifying         ──► Idle, Failed
//	Failed            ──► Idle, Holding
//	GivingUp          ──► Idle, BackingOff, Holding, Verifying
//	BackingOff        ──► Idle, Verifying
//
// The usual reboot goes from Idle through Queued, Holding, Draining and Rebooting to Gone. After the boot, it goes from
// Starting through Verifying to Idle. An update adds Updating after the drain. Whatever stops an attempt leads to GivingUp.
//
// 'locksmithctl reboot' brings its own slot, and leads from any state without a slot to Holding: see manual.go.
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
//   - It drains a machine for an update only if the update is prepared: see [updater.Updater.WhyUnprepared].
//   - Nothing ends the state Installing while the unit of the update runs: see awaitUpdate.
//   - It does not drain or reboot a machine without end: see [trigger.Requests.Refusal].
//   - The agent releases a slot only if the drain has not begun, or if the machine has passed its
//     checks since: see package pipeline.
//   - Those checks include the daemons that ran before the drain, and follow every boot: see package bootcheck.
//   - While the machine may still go down, it keeps the slot.
//   - The agent does not release a slot that somebody else took for this machine, unless
//     the record says that the machine reboots.
//   - The agent may crash between any two writes: the next agent continues.
//
// The states take the steps of packages pipeline and updater. The other parts of [Agent] each own what they know.
package agent
