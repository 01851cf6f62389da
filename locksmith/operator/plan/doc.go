// Package plan says what the machines of a fleet do next, what happened to one of them, and what all would do under other
// policies. It decides nothing itself: package slots says who may go down, and this package arranges the answers for people.
//
// The store has up to four records of one machine: its slot, its place in the queue, the status that its agent reports, and
// its entry in the list of machines, which outlasts the agent. A [Plan] merges them into one [Machine].
//
// The package uses these terms:
//
//   - The standing of a machine is how far it is in its reboot: see [Progress].
//   - A machine is absent if it is listed and its agent does not respond. It is broken if its agent responds, it has no slot,
//     and it is not healthy. By default, both count as down, as if they had a slot.
//   - A guest is a machine that has a slot of this group, but belongs to another one. A restart takes a slot in the group of
//     its unit, for example.
//   - A forecast simulates the present queue, and a scenario simulates the requests that its caller expects.
package plan
