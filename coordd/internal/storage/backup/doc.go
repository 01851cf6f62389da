// Package backup keeps a continuous backup of a cluster in a directory, and restores any moment from it.
//
// A member's [Feed] sends files, a [Recorder] writes them, and [Run] keeps the two connected. A restore copies a base
// and applies the log as a member does, so leases and users are right too.
//
// # Directory
//
//	<number>-<cluster ID><history ID>/        a series; earlier releases wrote no history ID
//	    <from>-<to>-r<revision>-<time>.db     a base: an ordinary backup, as of entry <to>
//	    <from>-<to>-r<revision>-<time>.log    the entries after <from>, up to <to>
//	    <from>-<to>-r<revision>-<time>.delta  what these entries changed; the member no longer had them
//	    <number>.part                         an unfinished file
//
// A series has one history: a member has proved for each file that it continues the earlier ones. Where it cannot, as
// after a restore, the next series begins. The history ID comes from the cluster's epoch and the random IDs of its logs. So
// series of different histories do not share a directory, wherever they are copied, and those with equal IDs continue each
// other. fork.go has the two exceptions. The ends of the files name the parent: the state from which the cluster
// was restored. The number only says which series a recorder tries to continue first.
//
// Revision and time in a name are those after entry <to>, so the names alone say what can be restored. A log without entries
// says that nothing changed until its time.
//
// A file gets its name when it is durable, and never changes. Files may overlap: a restore skips what it has. So several
// recorders can share a directory without a lock.
//
// # Format of logs and deltas
//
//	8 bytes   "coorddb1"
//	16 bytes  index and chain of the entry before, big-endian
//	body      log: raftpb.Entry messages, each after its length as a varint; delta: see backend.WriteDelta
//	end       a coordv1.Point, then its length in 4 bytes, big-endian
//	32 bytes  SHA-256 of all before, as in a base
package backup
