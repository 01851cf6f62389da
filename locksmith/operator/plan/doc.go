// Package plan says what the machines of a fleet do next, what happened to one of them, and what all would do under other
// policies. It decides nothing itself: package slots says who may go down, and this package arranges the answers for people.
//
// The store has up to four records of one machine: its slot, its place in the queue, the status that its agent reports, and
// its entry in the list of machines, which outlasts the agent. A [Plan] merges them into one [Machine].
//
// The package uses these terms:
//
//   - A slot is the permission to go down, and a machine that has one is a holder. A [slots.Record] is the stored slot.
//   - A verdict lists the rules that refuse a machine its slot. It is empty if the machine may go. An obstacle is a machine that is
//     in the way of another one, because it is down or must go first.
//   - Machines go in stages. The machines of earlier stages are the canaries, and the soak is how long later stages wait after them.
//   - A trigger tells an agent that its machine needs a reboot, and a blocker is a check that objects to a reboot for now.
//   - To forget a machine is an operator's way to make the others stop waiting for it.
//   - A default lock is a slot that a lock command has taken in the default group. It also counts in the group of its machine.
//   - The standing of a machine is how far it is in its reboot: see [Progress].
//   - A machine is absent if it is listed and its agent does not respond. It is broken if its agent responds, it has no slot,
//     and it is not healthy. By default, both count as down, as if they had a slot.
//   - A guest is a machine that has a slot of this group, but belongs to another one. A restart takes a slot in the group of
//     its unit, for example.
//   - A forecast simulates the present queue, and a scenario simulates the requests that its caller expects.
package plan
