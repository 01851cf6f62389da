// Package admin has the calls of operators' tools, such as coordctl and the console. They show and change what other programs
// keep in a store with package recipes:
//
//   - [ListKinds], [ListNames] and [List] say who holds what, and who waits.
//   - [Break] takes a place away from its holder.
//   - [RetryJob], [CancelJob], [ForgetJob] and [RefuseJob] change the record of a job.
//   - [ReadEpoch] and [BumpEpoch] are for restores of backups.
//   - [KeyPrefixes] names the keys that a role needs.
//
// This package is not meant for users, and may change in any release.
package admin
