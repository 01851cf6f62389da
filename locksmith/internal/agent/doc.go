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
//   - It never reboots as a candidate of a service that another machine could run: see obeyHandover.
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
// # Terms
//
//   - An attempt lasts from the grant of a slot until the machine goes down or gives up.
//   - The drain hands over the machine's services and runs the hooks before a reboot. The hooks after a reboot undrain it.
//   - A machine is touched once the drain may have taken it out of service. It then keeps its slot until it is healthy.
//   - The brakes are the quick checks with which an operator stops an attempt: see brakes.go.
//   - The journal is the agent's file in the state directory. It has what the next agent needs after a crash or a boot.
//   - A claim is a random name for one request for a slot. By it, a machine tells its own slot from that of a clone.
//   - The placeholder is a shutdown that is scheduled far in the future, so that shutdown -c has something to cancel.
//   - A trigger is a source of requests for a reboot. A blocker is a check on the machine that can forbid one.
//   - A slot is the group's permission for one machine to be out of service. Its fence is a number that identifies the grant.
//   - The terms of a group are its policy and its schedule, as the store has them.
//   - A rollout is an operator's order to reboot or update many machines, or to restart a unit on them: see package participant.
//   - A canary is a machine of the first stage. Later stages wait for its soak, the time for which it must stay healthy.
//   - An elected service runs under lock-leader@ on one machine at a time. The machines that can run it are its candidates.
//   - lock-timer@ runs each scheduled job on one machine of several. A reboot should not interrupt such a job.
//   - A slot is borrowed if 'locksmithctl reboot' uses one that an operator or another program holds for the machine: see manual.go.
//   - A fallback is a boot into the old kernel or OS, although the reboot was for a new one.
//   - The circuit breaker stops the reboots of a group after too many failures.
//   - The reserve is space that a full store keeps for the writes that must not fail, such as the status of a slot's holder.
//
// [Agent.Step] shows what happens in each step. The states use packages pipeline and updater, and the other parts of [Agent]
// each own what they know.
package agent
