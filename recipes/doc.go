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
//   - To see who holds or waits, or to take a lock away: [Mutex.Places] and [Session.Break].
//   - To monitor jobs and shards: [ListJobs] and [ReadShare].
//   - To keep a lock while the program restarts: [Hold.Save], [Session.Detach] and [ResumeHold].
//   - To refuse the writes of a former holder: [Hold.Guard] in this store, and package [fence] anywhere else.
//
// In the manual, docs/reference/recipes.md compares the recipes, and docs/reference/recipe-keys.md has the layout of their keys.
//
// # Terms
//
// An acquisition is one call that asks for a lock, slots of a semaphore, a leadership or an item of a queue. The other words
// describe it at different times, or from different sides:
//
//   - Its attempt is its unique ID.
//   - Its entry is its keys in the store. They have the lease of its [Session], and so end with that.
//   - It is a waiter while its entry is in a queue. A queue is in the order of the keys' create revisions.
//   - Its turn comes when no older entry is left in the queue.
//   - Its grant makes it an owner. For a lock, the turn is the grant. The other recipes write a key for it.
//   - Its [Hold] is the ownership, as the caller has it.
//   - Its [Place] is what other clients see of it. Its [Holder] describes its program, whether that holds or still waits.
//
// A layout says where the keys of an entry are: in our own, below /coordd/, or in that of etcd's lock library, below <name>/.
// An entry in both has a second key, which the code calls its mirror. A contender is a key below <name>/ that holds or waits, unlike the data
// that programs keep there.
//
// # What all recipes have in common
//
// Named objects, such as Mutex and Queue, hold no state. They, sessions and holds are safe for concurrent use. Calls
// that only read, such as Places and Leader, also work after the session has ended.
//
// Calls retry temporary errors until their context or their session ends. If a reply is lost, they find out whether the request
// has succeeded; only [Queue.Put] can fail to. A member that lags behind cannot grant a lock by mistake: an event from a watch
// only wakes a waiter, which then asks the cluster's majority.
//
// No local check can prove that a write arrives in time: the process can pause for any time between the check and the
// write. Let the resource compare tokens, or put [Hold.Guard] into the transaction that writes.
//
// # While a member is degraded
//
// A session whose client has all endpoints outlasts one member that is frozen or waits for its disk, but calls take longer.
// A request is sent again after at most half a second, to another member. [Hedge] does the same for your own requests. In a
// busy session, some calls take a third of the TTL longer. A waiter watches at two members, so that it still notices a release.
//
// Make the client with [Connect] or connection.Open. It leaves a silent member after one short pause, unless its only endpoint
// is a load balancer. A client from clientv3.New keeps running into that member, and can need two minutes to reconnect after an outage.
//
// For an error of your own request, package proto/storeerr says whether a retry can help, and whether the write may have been applied.
//
// # In a full store
//
// A full store, or a tenant's quota, refuses to begin work, and lets work end:
//
//   - A new lock, candidate, item or run is refused, sometimes only when its turn comes. [Election.RunForever] and [Share] wait for space.
//   - A release, [Session.Break], [Delivery.Ack] and the record of a run still work.
//   - [Queue.Claim], giving an item back, [Latch.CountDown], [Barrier.Hold] and lowering a limit work while coordd's reserve lasts.
//     etcd has no reserve.
//
// Once the reserve is used up, an item stays at its position, or stays claimed instead of going to QueueOptions.FailedTo.
// The queue continues when you free space.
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
// # For coordd's own programs
//
// The lock services of coordd, coordctl and locksmith act for other clients, and need a few calls that your program does not.
// These may change in any release: [AttachSession], [BorrowSession], [ResumeSession], [Attempt], [Kind], [RemoteHold],
// [Standing], [Layout], [InPermittedLayout], and each method or option whose comment says so.
package recipes
