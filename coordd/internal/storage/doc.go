// Package storage opens the data of a machine: the log and the store of a member, or the copy of an observer. It asks the
// other machines where the data alone do not tell who this one is, and it refuses data that must not vote. Package datadir
// documents the files.
//
//	storage.go   Open, which chooses among the cases below
//	create.go    the first start of a member with etcd's flags
//	recover.go   every later start; damage
//	owner.go     whether the data are those of this machine; restored.go for a restore without flags
//	move.go      a member with --join at another address; machine.go what it tells the others
//	sightings.go what a machine that waits has seen; advice.go the commands that end its wait
//	force.go     --force-new-cluster
//	erased.go    a first member that has lost its data, and has begun a second cluster
//	copy.go      the copy of an observer
//	role.go      the first data of a machine with --join, and its changes between observer and member
//	rebuild.go   --rebuild-from-peers with a sound log; replace.go without one
//	snapshot.go  stores that the running machine receives; defragment.go
//	space.go     a disk that fills; missing.go files that are deleted while the member runs
//
// # What a crash leaves
//
//	during                  on disk in the worst case                           the next start
//	append to the log       part of the last frame, never acknowledged          cuts it off
//	new log segment         an unfinished .tmp, or an empty segment             deletes it, or uses it
//	deletion of segments    some of them, with no gap                           uses the rest
//	flush to the store      new pages that nothing refers to                    uses the previous meta page, replays the log
//	compaction              some old revisions                                  continues the compaction
//	receiving a snapshot    receive-N.tmp                                       deletes it; the leader sends again
//	installing a snapshot   the old store, and the snapshot that the log names  renames the snapshot over it
//	installing a delta      part of the delta, with the old position            merges the whole delta again
//	first start             a store without a log                               creates both again
//	restore                 member.restoring                                    refuses; run the restore again
//	defragmentation         the old file, or the complete new one               uses it: both contain every commit
//	rebuild                 member/rebuilding                                   refuses if it would be wrong; repeat it
//	--force-new-cluster     before or after one flush                           repeat it, or continue
//
// Three rules make this safe:
//
//   - The next frame of the log is written only after the sync of the previous one. So a crash can tear only the last frame.
//   - The log is released only up to what the store has synced.
//   - A received snapshot is durable before the log refers to it, and the log refers to it before it replaces anything.
//
// # What damage leads to
//
//	log, except the last frame    refuses to start; names file and offset
//	last frame of the log         cut off as a torn write; if the store or the leader knows of a lost entry, the member stops
//	last segments missing         the same
//	store: a record or used page  refuses to start
//	store: newest meta page       uses the previous commit and replays the log; refuses if that part of the log is released
//	store: free space             no effect
//	received snapshot or delta    in transit: refused and sent again; on disk: refuses to start
//	backup                        the restore refuses it
//
// # Members without their data
//
//   - All stop, most are erased or restored and start with the same settings, and a member returns with its old data: it ends.
//   - A member is erased, and starts while no other one answers: it ends when the others return.
//   - A member without data starts while another one answers: it refuses to start if it has run before.
//   - A member starts for the first time in a cluster that runs: its log is empty, and the leader sends a snapshot.
//   - The member from which a cluster has grown is erased: it begins a cluster alone, and ends when an authenticated member calls.
//     If it was written to since, the caller must know its earlier log.
//   - A member without data lists one that answers for another cluster that has served: it refuses to start.
//   - A member without data starts beside a restored one: its log is empty, and the leader sends a snapshot.
package storage
