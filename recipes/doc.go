// Package recipes provides locks, semaphores, elections, barriers, latches and queues on an etcd v3 store: coordd or
// etcd. They survive lost replies, changes of leaders and crashed holders, and report when ownership is lost.
//
// Most programs need five calls. [Connect] logs in with the credentials that COORDD_CREDENTIALS names:
//
//	client, err := recipes.Connect(ctx, "")
//
// The other four wait for their turn, call your work once, and return [ErrLost] if the turn has ended before the work:
//
//	work := func(ctx context.Context, token fence.Token) error {
//		return nil // send the token with each write; stop when ctx ends
//	}
//	err = recipes.WithLock(ctx, client, "report", work)              // one program at a time
//	err = recipes.WithSemaphore(ctx, client, "downloads", 3, work)   // at most three at a time
//	err = recipes.Lead(ctx, client, "scheduler", address, work)      // one leader, which others find with Leader
//	ran, err := recipes.RunOnce(ctx, client, "cleanup", today, work) // one run, although every host starts it
//
// A [Locker] gives them options, such as a try, a limit on the wait, or events for metrics. The directory examples has a
// complete program for each. If one leader cannot do all the work, [Share] spreads shards over the live workers, as in
// docs/first-steps/first-shards.md. The rest of this page is for programs that need other recipes.
//
// # Sessions and holds
//
// docs/reference/recipes.md says when to use which, docs/guides/fencing.md who checks tokens, and COSTS.md what each call costs.
//
// A Session is a lease that its process keeps alive. Its validity is counted on the local clock, from the moment when
// the last acknowledged keepalive was sent. So it always ends before the store can grant what the session holds to
// another one. Run begins again with a new session when one is lost. A SessionProvider does the same for code that a
// framework calls.
//
// A Hold is one acquisition. It has a context that ends when ownership ends, a guard for transactions in the same
// store, and a fence.Token for resources outside the store.
//
//   - A Mutex has one holder, an RWMutex one writer or many readers, a Semaphore holders up to its limit. LockAll locks
//     several mutexes.
//   - An Election is a lock with a value that everybody can observe. A leader can transfer its Leadership.
//   - A Queue delivers each item to one consumer at a time until a consumer acknowledges it.
//
// Three recipes make programs wait. A Latch opens when a number of operations are done, as in each step of a batch. A
// Barrier is a gate that one program closes and opens for all. A DoubleBarrier starts a fixed number of parties together.
//
// Named objects, such as Mutex and Queue, hold no state. They, sessions and holds are safe for concurrent use. Calls
// that only read, such as Places and Leader, also work after the session has ended. A call whose context has no
// deadline can wait for as long as the session lives.
//
// Any request can reach a member that is behind. So a watch event only wakes a waiter: a linearizable answer grants.
// An event counts only if its revision is above that of such an answer.
//
// No local check can prove that a write arrives in time: the process can pause for any time between the check and the
// write. Let the resource compare tokens, or put Hold.Guard into the transaction that writes.
//
// # Keys
//
// The keys of a name are under <prefix>/<escaped name>. Every byte of the name other than A-Z a-z 0-9 . _ - is written
// as %XX, so no name's range holds another name's keys. An attempt is a unique 128-bit id that begins with the time.
// Keys with a star are attached to the session's lease.
//
// Locks. The value is the Holder as JSON; the oldest key by create revision holds the lock:
//
//	…/q/w/<attempt>  a writer that holds or waits, of a Mutex or an RWMutex (*)
//	…/q/r/<attempt>  a reader that holds or waits; also the position that a writer of an RWMutex keeps as a reader (*)
//	…/ran            the time for which Mutex.RunOnce has run its job
//	…/ran/begun      the time of a run that has begun; it counts as run once there is no …/ran/unfinished
//	…/ran-history    the job's schedule and last runs, as JSON; only the keys above decide whether a run is skipped
//
// Share has only locks. Their values also have the number of shards:
//
//	<name>/<shard>  the lock of a shard, whose number is decimal
//	<name>/workers  a lock that each worker holds as a reader
//
// Semaphores, elections and queues. The first live waiter in the queue is granted its request; the token has the create
// revision of the holder's key:
//
//	…/q/<attempt>               a waiter, value Holder as JSON; in an election, the value that it would proclaim (*)
//	…/h/<attempt>               a holder, with the same value, plus a semaphore's slots or a queue's item (*)
//	…/limit                     a semaphore's limit, a decimal number
//	…/grants                    put by each grant of a semaphore, value the slots that were taken then
//	…/items/<number>-<attempt>  an item of a queue; .<n> at the end: it was given back after n claims
//	…/claims/<item>/<claim>     a claim of the item, value Holder as JSON (*)
//	…/last                      the number of a queue's newest item
//
// Further keys of the recipes above:
//
//	…/x/<attempt>  an abandoned attempt whose request may still be on its way (*)
//	<key>/m        the identity of a candidate or a leader, value Holder as JSON (*)
//	<key>/a        who asks the holder to release, value Holder as JSON (*)
//	<key>/d        the lock delay of <key>, attached to the lease of the lock delay
//
// Barriers, double barriers and latches:
//
//	…/closed                 a closed barrier, value who closed it; a star with BarrierOptions.OpensWithSession
//	…/round                  the round of a double barrier that parties now enter, value the number of parties
//	…/g/<round>/m/<attempt>  a party in the round, which puts the key again to confirm (*)
//	…/g/<round>/outcome      ready or broken, until the last party has left
//	…/count                  a latch, value its count
//	…/d/<operation>          an operation that is done
//
// Locks and elections in etcd's layout (MutexOptions.EtcdLayout, ElectionOptions.EtcdLayout) use the same keys as
// etcd's concurrency package, so the two exclude each other:
//
//	<name>/<lease in hexadecimal>-<attempt>  a holder or waiter, value the reason or what is proclaimed (*)
//
// All recipes share EpochKey, the store's epoch.
//
// # Origins
//
// Burrows, "The Chubby lock service for loosely-coupled distributed systems" (OSDI 2006, §2.4), describes the lock
// delay, and sequencers, which a lock service issues and resources check. Kleppmann, "How to do distributed locking"
// (2016), calls them fencing tokens and shows the paused holder. Hunt and others, "ZooKeeper: Wait-free coordination
// for Internet-scale systems" (USENIX ATC 2010, §2.4), describe the queue in which each waiter watches only the one
// ahead, the read-write lock and the double barrier. Here create revisions replace sequential nodes, and a party's
// death before all are in breaks a double barrier for all. Gray and Cheriton, "Leases" (SOSP 1989), explain why a
// lease's holder must count with less time than its grantor: messages take time and clocks drift.
//
// # For tools only
//
// Programs that use locks need none of these. They are for programs that show or manage the locks of others, or that act
// for them, as coordctl, locksmith and the lock services of coordd do:
//
//   - Kinds, ListKinds, ListNames, List, ListLocks and ListBarriers return Listings by Kind: who holds what, and who waits.
//   - KeyPrefixes names the keys that a role needs for some names.
//   - Break and Evict take a place away from its holder. EtcdLockKeys names the keys that release a lock in etcd's layout.
//   - AttachSession uses a lease that somebody else keeps alive. Election.Resume continues a leadership with it.
//   - BorrowSession acquires for a client that renews its lease itself. An Attempt, from NewAttempt, ends what such a
//     session has begun. SessionOptions.Leases, MutexOptions.EndsWithEtcdKey and Hold.Header serve such a server too.
//   - ResumeSession and ResumeHold continue in a restarted program what Session.Detach and Hold.Save left.
//   - A Claim knows an acquisition only by its token: NewClaim tells its Standing, and acts for its holder.
//     Hold.GivenUp tells the holder of that.
//   - InPermittedLayout chooses a Layout by the permissions of a user.
//   - ReadEpoch and BumpEpoch are for restores of backups. HedgeLogins is for clients that Connect has not made.
//   - ListJobs and ReadJob return each Job with its JobRuns. RetryJob, CancelJob, ForgetJob, ExpectJob, RefuseJob,
//     JobStart.Announce and Hold.RunManually keep those records for coordctl jobs and for systemd's timers.
//   - A Candidacy, from NewCandidacy, keeps the record of a machine that may run an elected systemd service. ListServices
//     and ReadService return each Service with its ServiceCandidates and their ServiceReports, and ForgetCandidate removes one.
package recipes
