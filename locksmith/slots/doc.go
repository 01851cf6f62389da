// Package slots decides which machines may go down, and keeps their slots in any store that speaks the etcd v3 API.
//
// A slot is durable: it has no lease, because a lease would expire while its machine reboots. A machine keeps its slot until
// the machine or an operator releases it. So a machine that does not come back stops the rollout, unless the group's policy
// says otherwise.
//
// # Terms
//
//   - A group is a set of machines that share slots. The cluster is all groups together. Both are a [Scope].
//   - The terms of a scope are its [Policy] and [Schedule], which operators set, and its standing.
//   - The [Standing] is what has happened: a pause, the failed returns in a row, and the last good return of each stage.
//   - A [Request] asks for a slot, for a reboot or for the restart of a unit. A holder is a machine whose request was granted.
//     Its [Record] is the stored slot.
//   - A restart takes its slot in a group of its unit. Its home is the group of its machine, in which it counts as down too.
//     It is a repair if that machine is out of service already.
//   - A default lock is a slot that a lock command has taken in the default group. It also counts in its machine's group.
//   - The stage of a machine says when it goes. Earlier stages are the canaries of later ones. The soak is the time for which
//     a later stage waits after a canary has returned.
//   - A hold is an operator's order that one machine stays up for some time.
//   - A [Status] is what a live agent reports. The list has an entry, a [Machine], for each machine that has ever reported.
//     A listed machine without a status is silent, and missing once the monitor has confirmed that.
//   - The monitor is the one agent that keeps the list true, and calls the machines of long queues: see [Group.Monitor].
//   - A [MemberClaim] says which machine runs a member of the store. The claim in a request is something else: a random id by
//     which an agent recognizes its own slot.
//
// # The decision
//
// A [Snapshot] of the fleet gives the [Facts] of a group: its terms, and the machines that are down or awaited, each an
// [Obstacle]. One pure function applies the rules to them, and returns a [Verdict]: nil if the machine may go, and otherwise
// each rule that refuses, with the machines that are in the way. decision.go has that function and the table of the rules.
// Grants, the monitor, plans and reports all call it.
//
// A grant does not read the whole fleet: loader.go leaves out the machines that cannot matter. It is one transaction over all
// groups, which compares that the terms are unchanged, and that no group has granted a slot since. The list is not compared: a
// crash or a request after it was read is concurrent with the grant.
//
// # Keys
//
//	<prefix>/slots/cluster/policy             {"max":3,"zones":1}      of all groups together
//	<prefix>/slots/cluster/standing           {"pause":{…}}
//	<prefix>/slots/groups/<group>/policy      {"max":1,"breaker":3}    set by the operator
//	<prefix>/slots/missing/<group>            {"count_missing":true}   a part of that policy
//	<prefix>/slots/cluster/rollouts-only/<group>  {"rollouts_only":true}  likewise
//	<prefix>/slots/cluster/ignore-missing/<group>                      likewise: the group's missing machines do not count
//	<prefix>/slots/schedules/<group>          {"windows":…,"holds":…}  a [Schedule]
//	<prefix>/slots/groups/<group>/standing    {"failures":1}           a [Standing]
//	<prefix>/slots/holders/<group>/<id>       {"id":…,"phase":"held"}  a [Record]
//	<prefix>/slots/members/<cluster>/<member>/…  {"machine":…}         a [MemberClaim]
//	<prefix>/slots/cluster/require-claims                              every voter needs a claim
//	<prefix>/queue/<group>/<rank>/<id>        {…,"phase":"waiting"}    a [Request], with the lease of the machine's agent
//	<prefix>/refused/<group>/<id>             {"reason":…,"asked":…}   a [RefusedClient]; no decision reads it
//	<prefix>/agents/<group>/<id>              {"state":"idle",…}       a [Status], with the same lease
//	<prefix>/present/<group>/…/<id>/<host>    {"kernel":…}             the machine is listed and alive, with the same lease
//	<prefix>/machines/<group>/<id>/<host>     {"kernel":…,"wanted":…}  a [Machine]; it has no lease
//	<prefix>/missing/<group>/<id>/<host>      {…,"seen":…}             the machine is missing
//	<prefix>/history/<group>/<time>-…         {"event":"granted",…}    an [Event]
//	<prefix>/monitor                          web-7                    who runs [Group.Monitor], with a lease
//	<prefix>/monitor-calls                                             that monitor calls waiters, with the same lease
//
// Group and id are escaped as in a URL query, so that no name is a prefix of another one's keys. The holder keys are the slots
// in use. There is no counter that could differ from them.
//
// # Changes
//
// The create revision of a holder key is the fence of that grant. Every change of a record checks the fence. So a client that
// has lost its slot changes nothing, even if the same machine has got another slot since.
//
// Every change is a loop of three steps: read the state, decide, and commit on the condition that every key that was read is
// unchanged. A commit without an answer is sent again. If its conditions then fail, the loop reads again: its own key says
// whether the commit took place. All operations retry through the loss of members until their context ends.
//
// A full store, or a limit of the prefix, refuses what begins a reboot. What ends or stops one uses the reserve of coordd.
// Without that, as on etcd, a release only deletes the slot: the history and the standing do not show it.
//
// This package is not meant for users, and may change in any release.
package slots
