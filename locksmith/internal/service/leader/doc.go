// Package leader is lock-leader@.service: it elects one machine to run a service, and hands the service over when that machine
// fails, reboots or updates. Package unit starts and stops the service.
//
// # Terms
//
//   - A [Candidate] is the process on one machine. It is the leader, or a standby that waits in the election's queue.
//   - A turn is one campaign, with the leadership that may follow.
//   - A withdrawal keeps a candidate out of the election, for a reboot or an update.
//   - A [Move] hands the service to a standby on purpose. In a takeover, a canary moves it to itself after its update.
//   - A trial judges whether the service works on the next leader, before a machine gives up the last version that works.
//   - The status is what a candidate tells its own machine. The report is what it keeps in the store.
//
// # Updates
//
//   - A machine whose version is broken updates without a trial, so that it can get a repair: see trackRecord.isBroken.
//   - The track record is in memory. After a reboot or a restart of the holder, a trial has nothing to compare with, and accepts
//     a leader whose parts fail or whose service keeps exiting with 0.
//   - A canary takes over once, after its update and its after hooks, unless an updated canary leads or the rollout is cancelled.
//     While the rollout is paused, it waits with its slot. It takes over again after a retry, and in the next rollout.
//   - The canary gives the service up when its start hangs, and when crashes or a failed part have failed its soak.
//
// # Files
//
//	candidate.go  the turns; lead.go for the winner, monitor.go for when it must hand over
//	withdraw.go   the answers to reboots; update.go, trial.go and unsteady.go for those to updates
//	status.go     the status; survey.go for the report
//	move.go       a move; takeover.go for that of a canary
package leader
