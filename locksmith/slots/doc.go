// Package slots decides which machines may go down, and keeps their slots in any store that speaks the etcd v3 API.
//
// A slot is the permission for one machine to be down. It is durable: it has no lease, because a lease would expire while its
// machine reboots. A machine keeps its slot until the machine or an operator releases it. So a machine that does not come back
// stops the rollout, unless the group's policy says otherwise.
//
// Four kinds of program ask for slots: the agent (locksmithd) that runs on each machine; the commands of locksmithctl; clients of
// the FleetLock protocol, such as Zincati; and the locksmith of CoreOS, which sees the slots of a group as a semaphore in etcd's v2
// API ([Semaphores]). Agents and restarts wait for their turn in the queue of a group, with a [Waiter]. Programs of different
// releases can share one store.
//
// # Terms
//
//   - A group is a set of machines that share slots. The cluster, or fleet, is all groups together. Both are a [Scope]. The servers
//     of the store are called members.
//   - The [Terms] of a scope are its [Policy] (the limits) and its [Schedule] (the windows), which operators set, and its standing.
//   - The [Standing] is what has happened: a pause, the failed returns in a row, and the last good return of each stage. A return
//     is a machine's coming back from its reboot. It has failed if the machine is not healthy in time.
//   - A [Request] asks for a slot, for a reboot or for the restart of a systemd unit. A holder is a machine whose request was
//     granted. Its [Record] is the stored slot, with the [Phase] that the machine has reached.
//   - A dead holder is one that has kept its slot for longer than the group's [DeadHolder] policy allows: see dead.go.
//   - A restart takes its slot in a group for its unit. Its home is the group of its machine, in which it counts as down too.
//   - A repair is a restart on a machine that is out of service already, with a slot. It takes no further machine down, so it obeys
//     fewer rules: see [Group.IsRepair].
//   - A stand-in is a second holder key that earlier releases write for a restart, in its home. This release only deletes them.
//   - A default lock is a slot that a lock command has taken in the default group, whichever group its machine is in. It also
//     counts in the machine's group. The field listing of its Request or Record names that group: see defaultlock.go.
//   - The stage of a machine is a number that says when it goes. Earlier stages are the canaries of later ones. The soak is the
//     time for which a later stage waits after a canary has returned. A machine is awaited while later stages wait for it.
//   - A hold is an operator's order that one machine stays up for some time. It has nothing to do with holding a slot.
//   - A [Status] is what a live agent reports. The list has an entry, a [Machine], for each machine that has ever reported. A
//     listed machine without a status is silent. It is missing once the monitor has confirmed that with a key, its mark. Silent and
//     missing machines are called absent. They count as down by default, as unhealthy ones do, until they return or are forgotten:
//     see [Group.Forget].
//   - An ephemeral machine comes and goes. The monitor forgets it as soon as it is missing, unless it is on probation: its agent has
//     rebooted or updated it a short while ago.
//   - Clones are machines that share a machine id. Their host names tell them apart: see identity.go.
//   - The monitor is the one agent that keeps the list true. It also wakes each machine of a long queue when its turn has come,
//     which is a call: see [Group.Monitor].
//   - A [MemberClaim] says which machine runs a member of the store. The claim in a request is something else: a random id by which
//     an agent recognizes its own slot.
//
// # The decision
//
// Whether a machine may go down is decided in these steps. Only the first one reads the store.
//
//   - A [Snapshot] has the decoded keys of the fleet, with a [GroupView] for each group.
//   - A census compares the snapshot's list with its statuses and slots, to find the machines that are down or awaited. Each of
//     them becomes an [Obstacle]: a machine that others may have to wait for, and the cause.
//   - The [Facts] of a group are all that the rules look at: those obstacles, and the terms.
//   - [Turns] applies the facts to the group's queue, from its front, and remembers the machines ahead that may go.
//   - A hearing is the judgement of one request, which the code calls want. Each rule is a method of hearing that may add a
//     refusal, a [RefusedError]. The occasion, such as a grant or the last check before a reboot, selects the rules.
//   - The [Verdict] is the result: nil if the machine may go, and otherwise all refusals, with the machines that are in the way.
//
// decision.go has the table of the rules and the one pure function that applies it. Grants, the monitor, plans and reports all call
// that function.
//
// A grant does not read the whole fleet: loader.go leaves out the machines that cannot matter. It is one transaction over all
// groups, on the condition that the terms are unchanged, and that no group has granted a slot since they were read. The list is no
// part of the condition: a crash or a request after the list was read is concurrent with the grant.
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
// Every access to the store is an operation (store.go), which the code calls t. Its method change is a loop of three steps: read
// the state, decide on the writes, and commit them on the condition that every single key that was read is unchanged. Its method
// require adds further conditions. A commit without an answer is sent again. If its conditions then fail, the loop reads again, and
// sees from its own key whether the commit took place. All operations retry through the loss of members until their context ends.
//
// A store that is full, or whose prefix has reached a limit, refuses the writes that begin a reboot. Writes that end or stop a
// reboot (the classes stopWrite and releaseWrite) use the space that coordd reserves for them. Without such a reserve, as on etcd,
// a release only deletes the slot: the history and the standing do not show it.
//
// This package is not meant for users, and may change in any release.
package slots
