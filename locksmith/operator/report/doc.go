// Package report says how far a rollout is, when it will end, and which machines need an operator.
//
// [Of] reports on a rollout and [Diagnose] on one machine, for locksmithctl, the HTTP routes and notifications alike. A report is
// only for people: no machine acts on it. Who waits for whom comes from the verdicts of package slots.
//
// The package uses these terms of other packages:
//
//   - A rollout asks a fixed list of machines to reboot, to update (Update is set) or to restart a systemd unit (Unit is set). A
//     [rollout.View] is a rollout together with the progress that the agent on each machine has reported.
//   - A slot is the permission to go down, and a machine that has one is a holder. The fleet is a [slots.Snapshot] of all groups.
//   - A verdict lists the rules that refuse a machine its slot. An obstacle is a machine that is in the way of another one.
//   - Machines go in stages. The machines of earlier stages are the canaries, and the soak is how long later stages wait after them.
//   - The plan of a group has one [plan.Machine] for each machine, which says what it does and why it waits.
//   - A rollout binds its machines while it is scheduled or paused: they do not reboot even for reasons of their own.
//   - A FleetLock client, such as Zincati, takes slots over HTTP. It has no agent, and takes no part in rollouts.
//
// It adds these terms:
//
//   - A target is a machine of a rollout. It is pending until it is done or skipped, or is withdrawn because it was forgotten.
//   - An outsider is a machine that is not pending, and that targets may have to wait for.
//   - A [Problem] needs an operator. An urgent one stops a rollout and causes a notification; a latent one only shows in the status.
//   - A rollout is stuck if each pending target has a problem, or waits for a machine or a group that has one.
//   - A machine is unforeseen if it has no problem yet, but nobody can tell when it will continue.
//   - The judge (judge.go) completes the report of a rollout that is not over: it finds the problems and the expected times. For the
//     times it runs a scenario, which is a simulation of the queue for slots.
//   - [Caveats] name the machines that go down in spite of a pause, a cancel or a policy.
package report
