// Package report says how far a rollout is, when it will end, and which machines need an operator.
//
// [Of] reports on a rollout and [Diagnose] on one machine, for locksmithctl, the HTTP routes and notifications alike. A report
// is only for people: no machine acts on it. Who waits for whom comes from the verdicts of package slots.
//
// The package uses these terms:
//
//   - A target is a machine of a rollout. It is pending until it is done or skipped.
//   - An outsider is a machine that is not pending, and that targets may have to wait for.
//   - A [Problem] needs an operator. An urgent one stops a rollout and causes a notification; a latent one only shows in the status.
//   - A rollout is stuck if each pending target has a problem, or waits for a machine or a group that has one.
//   - A machine is unforeseen if it has no problem yet, but nobody can tell when it will continue.
//   - [Caveats] name the machines that go down in spite of a pause, a cancel or a policy.
package report
