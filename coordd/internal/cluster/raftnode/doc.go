// Package raftnode replicates requests. It drives a raft.RawNode with
// asynchronous storage writes and applies committed entries to the state
// machine.
//
// Four workers do the work. Each one is the only owner of its data:
//
//	loop         the RawNode: ticks, peer messages, proposals, read rounds
//	logWriter    the write-ahead log: one write and one fdatasync for all
//	             waiting appends; then raft can read the entries
//	applier      the state machine: committed entries in order; answers callers
//	flusher      flushes applied state to the backend and releases old log entries
//
// Each worker is a function that does all pending work, never blocks, and wakes
// another worker when that one has work. [Start] runs each worker on a
// goroutine. With [StartStepped] the caller calls the workers, so a simulation
// can run a cluster on one goroutine with a simulated clock.
//
// deviations.go has the rules that this package adds to raft.
//
// The workers pass raft's own messages through queues. The queues themselves
// have no limit, but their input has: raft limits uncommitted and unapplied
// bytes, the proposer limits waiting requests, and the inbox drops peer
// messages beyond its bound.
package raftnode
