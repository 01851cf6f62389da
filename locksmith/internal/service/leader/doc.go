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
// # Files
//
//	candidate.go  the turns; lead.go for the winner, monitor.go for when it must hand over
//	withdraw.go   the answers to reboots; update.go, trial.go and unsteady.go for those to updates
//	status.go     the status; survey.go for the report
//	move.go       a move; takeover.go for that of a canary
package leader
