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
//   - The soak is how long an updated machine must stay healthy before later stages follow.
//   - To record is to let the package manager choose the versions that an update will install. These versions are the plan.
//   - A repair is an update of a machine that an earlier update has taken out of service.
//   - A release is an event that permits many machines to go at once, such as the start of their stage. In a large rollout they are
//     then staggered: those at the front join the queue for a slot at once, and those at the back after a delay. See stagger.go.
//   - The terms of a group are its policy and its schedule. The agent's poll is its periodic check for changes in the store.
//   - The brakes are the agent's last checks before it acts. With them, an operator can still stop the machine.
//   - A job is a restart of a unit. It runs in a goroutine of its own, and has its own slot: see job.go.
//   - A machine is on trial from the end of its update to the end of the rollout: see trial.go. If it breaks in that
//     time, it relapses, and holds the rollout back: see relapse.go.
//   - A machine is ahead if it would install a newer version than its canaries have run. The canaries then
//     search for that version, and repeat their update: see ahead.go.
//
// Each step of the agent calls [Participant.Refresh] and [Participant.Step] before it acts, and [Participant.Track] and
// [Participant.Report] afterwards. Only the agent's goroutine may use a Participant.
package participant
