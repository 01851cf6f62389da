package raftnode

// Memory bounds the buffers of a node, in bytes. Each buffer accepts one request or entry of any size.
type Memory struct {
	Cache       int // applied entries; older ones are read from the write-ahead log
	ObserverLog int // applied entries of an observer, while another observer or a backup follows it
	Waiting     int // requests that wait to be proposed; more are refused, unless they are small
	Uncommitted int // a leader's log beyond the commit index, plus an entry per proposer; more requests wait
	Inflight    int // entries that one follower has not acknowledged
	Unflushed   int // applied state; beyond it, the applier waits for a flush
}

// DefaultMemory returns the bounds of a node whose memory has no limit.
func DefaultMemory() Memory {
	return Memory{Cache: 1 << 20, ObserverLog: 64 << 20, Waiting: 256 << 20, Uncommitted: 256 << 20, Inflight: 16 << 20, Unflushed: 128 << 20}
}
