// Package participant is the machine's side of rollouts. It turns them into requests for a reboot, an update or a restart,
// and reports how far the machine is.
//
// # Terms
//
//   - A task is the machine's part in one rollout. Tasks are saved on the disk, so that the machine acts at most once for each
//     attempt, whatever happens to the agent or the store. Only an operator's retry begins another attempt.
//   - The inbox is where the store has the machine's assignments. A task is current if the last read has found its assignment.
//   - A task is due if its rollout lets the machine act now, and the machine has not done so.
//   - A stage is a set of machines that waits until all earlier stages are done. The machines of the first one are the canaries.
//   - A job is a restart of a unit. It runs in a goroutine of its own, and has its own slot: see job.go.
//   - A machine is on trial from the end of its update to the end of the rollout: see trial.go. If it breaks in that
//     time, it relapses, and holds the rollout back: see relapse.go.
//   - A machine is ahead if it would install a newer version than its canaries have run. The canaries then
//     search for that version, and repeat their update: see ahead.go.
//
// Each step of the agent calls [Participant.Refresh] and [Participant.Step] before it acts, and [Participant.Track] and
// [Participant.Report] afterwards. Only the agent's goroutine may use a Participant.
package participant
