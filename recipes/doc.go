// Package recipes provides locks, semaphores, elections, barriers, latches and queues on an etcd v3 store: coordd or
// etcd. They survive lost replies, changes of leaders and crashed holders, and report when ownership is lost.
//
// Most programs need five calls. [Connect] logs in with the credentials that COORDD_CREDENTIALS names:
//
//	client, err := recipes.Connect(ctx, "")
//
// The other four wait for their turn, call your work once, and return [ErrLost] if the lock is lost while it runs:
//
//	work := func(ctx context.Context, token fence.Token) error {
//		return nil // send the token with each write; stop when ctx ends
//	}
//	err = recipes.WithLock(ctx, client, "report", work)              // one program at a time
//	err = recipes.WithSemaphore(ctx, client, "downloads", 3, work)   // at most three at a time
//	err = recipes.Lead(ctx, client, "scheduler", address, work)      // one leader, which others find with Leader
//	ran, err := recipes.RunOnce(ctx, client, "cleanup", today, work) // one run, although every host starts it
//
// RunOnce skips the work, and reports false, if some host has already run it for that scheduled time.
//
// A [Locker] gives these calls options, such as a try, a limit on the wait, or events for metrics. The directory examples
// has a complete program for each. The rest of this page is for programs that need other recipes.
//
// # Which call do I need?
//
//   - One holder at a time: [WithLock], or a [Mutex]. [LockAll] takes several locks without a deadlock.
//   - Many readers or one writer: an [RWMutex].
//   - At most n holders: [WithSemaphore], or a [Semaphore] for weights and a limit that changes.
//   - One leader that others can find: [Lead] and [Leader], or an [Election] to observe it and to hand over.
//   - Shards spread over the live workers: [Share].
//   - A job that every host starts and one runs: [RunOnce].
//   - To wait until n tasks are done: a [Latch].
//   - To stop everybody until one task is done: a [Barrier].
//   - To start n programs at the same moment: a [DoubleBarrier].
//   - Work items for several consumers: a [Queue].
//   - To keep a lock while the program restarts: [Hold.Save], [Session.Detach] and [ResumeHold].
//   - To refuse the writes of a former holder: [Hold.Guard] in this store, and package [fence] anywhere else.
//
// In the manual, docs/reference/recipes.md compares the recipes, and docs/reference/recipe-keys.md has the layout of their keys.
//
// # Sessions and holds
//
// A [Session] is a lease that its process keeps alive. Its validity is counted on the local clock, from the moment when
// the last acknowledged keepalive was sent. So it always ends before the store can grant what the session holds to
// another one. [Run] begins again with a new session when one is lost. A [SessionProvider] does the same for code that a
// framework calls.
//
// A [Hold] is one acquisition. It has a context that ends when ownership ends, a guard for transactions in the same
// store, and a fence.Token for resources outside the store.
//
// Named objects, such as Mutex and Queue, hold no state. They, sessions and holds are safe for concurrent use. Calls
// that only read, such as Places and Leader, also work after the session has ended. A call whose context has no
// deadline can wait for as long as the session lives.
//
// A member that lags behind cannot grant a lock by mistake: an event from a watch only wakes a waiter, which then asks
// the cluster's majority.
//
// No local check can prove that a write arrives in time: the process can pause for any time between the check and the
// write. Let the resource compare tokens, or put Hold.Guard into the transaction that writes.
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
//   - Break takes a place away from its holder. EtcdLockKeys names the keys that release a lock in etcd's layout.
//   - AttachSession uses a lease that somebody else keeps alive. Election.Resume continues a leadership with it.
//   - BorrowSession acquires for a client that renews its lease itself. An Attempt, from NewAttempt, ends what such a
//     session has begun. SessionOptions.Leases, MutexOptions.EndsWithEtcdKey and Hold.Header serve such a server too.
//   - ResumeSession continues a session without its holds, after Session.Detach.
//   - A Claim knows an acquisition only by its token: NewRemoteHold tells its Standing, and acts for its holder.
//     Hold.GivenUp tells the holder of that.
//   - InPermittedLayout chooses a Layout by the permissions of a user.
//   - ReadEpoch and BumpEpoch are for restores of backups. HedgeLogins is for clients that Connect has not made.
//   - ListJobs and ReadJob return each Job with its JobRuns. RetryJob, CancelJob, ForgetJob, ExpectJob, RefuseJob,
//     JobStart.Announce and Hold.RunManually keep those records for coordctl jobs and for systemd's timers.
//   - A Candidacy, from NewCandidacy, keeps the record of a machine that may run an elected systemd service. ListServices
//     and ReadService return each Service with its ServiceCandidates and their ServiceReports, and ForgetCandidate removes one.
package recipes
