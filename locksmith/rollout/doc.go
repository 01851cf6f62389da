// Package rollout stores requests to reboot or update a fixed list of machines, or to restart a unit on them.
//
// Each agent finds its own part, and takes a slot by the usual rules. No process coordinates them. While a reboot or update
// rollout is scheduled or paused, it also binds the other automatic reboots of its machines: see [Store.Binding].
//
//	<prefix>-rollouts/records/<group>/<id>                   a [Rollout]
//	<prefix>-rollouts/records/<group>/update/<id>            one that updates; earlier releases pass over it
//	<prefix>-rollouts/targets/<id>/<machine id>/<host>       a [Target]
//	<prefix>-rollouts/drafts/<id>                            a rollout whose targets are being written
//	<prefix>/rollouts/<id>/progress/<machine id>/<host>      a [Progress]
//	<prefix>/rollouts/<id>/pending/<stage>/<machine id>/<host>   exists until the machine is done, skipped or withdrawn; in a relapse its stage is -1
//	<prefix>/rollouts/<id>/packages/<stage>                  what the machines of a stage run: see [Inbox.AddTried]
//	<prefix>/rollouts/<id>/versions/<stage>/<platform>       the same in full, to tell older from newer: see [Inbox.AddVersions]
//	<prefix>/rollouts/<id>/wanted/<stage>/<platform>         the versions for which later stages wait: see [Inbox.Want]
//	<prefix>/rollouts/<id>/retries/<machine id>/<host>/<attempt>   makes all machines record their versions again
//	<prefix>/rollouts/<id>/late-record                       each write makes the later stages record again
//	<prefix>/rollouts/<id>/standstill                        why an update did not advance: a [Standstill]
//
// Operators write the first four kinds of key, and agents only read them. So an agent cannot make another one act, except
// that a canary repeats a requested update for a newer version in its own repositories. An agent can forge progress, and so let
// a later stage begin early, as it can release the slots of others.
//
// Thousands of targets do not fit into one transaction. So they are written first, and mean nothing without their record. Every
// later change of a target also touches the record: agents watch only the records of their group.
//
// A rollout names the cluster and the epoch in which it was started, and ends with them. A restore that keeps both can bring back
// a rollout that was canceled after the backup. Agents that have seen it end remember that; for the others, only the expiry helps.
package rollout
