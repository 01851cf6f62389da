package main

var (
	everyRecipe = test{seededTest, "./recipes/internal/seeded", "TestRecipes"}
	handovers   = test{seededTest, "./recipes/internal/seeded", "TestHandovers"}
)

// withReusedNames adds to edits that a session gives the name of a released attempt to its next one. That does no harm
// until an event is taken for one of the present key.
func withReusedNames(edits ...edit) []edit {
	return append(edits,
		edit{"recipes/session.go", `type Session struct {`, `type Session struct {
	freeName atomic.Pointer[string]`},
		edit{"recipes/entry_remove.go", `	case !e.ambiguous():`, `	case !e.ambiguous():
		if !earlier {
			e.session.freeName.Store(new(e.attempt()))
		}`},
		edit{"recipes/object.go", `	return keys.NewAttempt()`, `	if name := p.session.freeName.Swap(nil); name != nil {
		return *name
	}
	return keys.NewAttempt()`})
}

// locks are defects of the packages recipes and fence.
var locks = []mutant{
	mutate("locks/D1-place-by-lease", "two attempts of one session share a queue entry",
		test{unitTest, "./recipes", "TestD1TwoLocksOfOneSessionExcludeEachOther"},
		edit{"recipes/mutex.go", `attempt := l.newAttempt()`, `attempt := keys.LeaseAttempt(l.session.lease)`}),
	mutate("locks/D2-owner-by-name", "a client owns a key that another client has recreated",
		test{unitTest, "./recipes", "TestD2RecreatedKeyIsNotOwned"},
		edit{"recipes/entry.go", `txn.CreatedAt(e.key, e.revision)`, `txn.Exists(e.key)`},
		edit{"recipes/entry.go", `txn.CreatedAt(key, e.revision)`, `txn.Exists(key)`}),
	mutate("locks/other-layout", "a lock in both layouts does not wait for locks in etcd's layout",
		test{unitTest, "./recipes", "TestBothLayoutsExcludeAll"},
		edit{"recipes/layout_queue.go", `if l.Covers(`, `if false && l.Covers(`}),
	mutate("locks/guess-is-believed", "a session keeps leaving out the key in etcd's layout after its user was permitted to write it",
		test{unitTest, "./recipes", "TestGuessFollowsANewPermission"},
		edit{"recipes/entry_wait.go", `w.committer(w.deniedKey)`, `w.committer("")`}),
	mutate("locks/denial-not-confirmed", "a lock leaves out the key in etcd's layout although authentication was disabled before its commit",
		test{unitTest, "./coordd/internal/api/rpc", "TestUsersChangeDuringAFallback"},
		edit{"coordd/internal/api/rpc/fallback.go", `s.deniesKey(s.Store.Auth(), o)`, `s.deniesKey(o.users, o)`}),
	mutate("locks/fast-path-ignores-holders", "the fast path of a semaphore or an election does not compare that nobody holds",
		test{unitTest, "./recipes", "TestFastPathPassesNobody"},
		edit{"recipes/entry_unused.go", `p.path + keys.HoldersDir, `, ``}),
	mutate("locks/fast-path-ignores-etcd", "the fast path of a lock does not compare etcd's queue",
		test{unitTest, "./recipes", "TestFastPathPassesNobody"},
		edit{"recipes/layout_queue.go", `string(l.Own), l.Path}`, `string(l.Own)}`}),
	mutate("locks/leader-guess-is-believed", "a leader keeps leaving out its key in etcd's layout after its user was permitted to write it",
		test{unitTest, "./recipes", "TestLeaderFollowsANewPermission"},
		edit{"recipes/entry_unused.go", `h.committer(deniedKey)`, `h.commit`}),
	mutate("locks/D3-two-snapshots", "a candidate wins although its own key may be gone",
		test{unitTest, "./recipes", "TestElectionHasNoPhantomLeaderWithoutWatch"},
		edit{"recipes/entry.go", `If: whole, `, `If: whole[:0], `}),
	mutate("locks/D4-not-told", "a holder does not learn that its key was deleted",
		test{unitTest, "./recipes", "TestD4WriterWhoseKeyIsDeletedHasLost"},
		edit{"recipes/entry_watch.go", `e.watchKey(key, known)`, `_ = key`}),
	mutate("locks/D5-watch-is-believed", "the end of a watch counts as the end of the waiter ahead",
		test{unitTest, "./recipes", "TestD5BrokenWatchIsNeverSuccess"},
		edit{"recipes/entry_wait.go", `w.awaitGone(ctx, *ahead); err != nil {`, `w.awaitGone(ctx, *ahead); err != nil || ahead != nil {`}),
	mutate("locks/D6-no-mark", "a delayed enqueue takes effect after its attempt was cleaned up",
		test{unitTest, "./recipes", "TestD6DelayedEnqueueCannotFollowItsCleanUp"},
		edit{"recipes/layout.go", `txn.Absent(l.tombstone(e)), `, ``}),
	mutate("locks/D7-name-within-a-name", "a slash in a name makes it part of another lock",
		test{unitTest, "./recipes", "TestD7NoNameIsAnothersPrefix"},
		edit{"recipes/internal/keys/names.go", `prefix + "/" + Escape(name)`, `prefix + "/" + name`}),
	mutate("locks/D8-from-the-answer", "a session's validity counts from the reply, not from the request",
		test{unitTest, "./recipes", "TestD8ValidityCountsFromTheSending"},
		edit{"recipes/session_keepalive.go", `s.extend(sent, ttlSeconds)`, `s.extend(s.now(), ttlSeconds)`}),
	mutate("locks/rw-writer-beside-readers", "a writer waits only for writers",
		test{unitTest, "./recipes", "TestReadersShareAndWritersExclude"},
		edit{"recipes/internal/keys/entries.go", `PrefixQueue(path + QueueDir)`, `PrefixQueue(path + WritersDir)`}),
	mutate("locks/semaphore-one-reading", "two grants are based on the same read of the holders",
		test{unitTest, "./recipes", "TestSemaphoreGrantRestsOnWhatIs"},
		edit{"recipes/semaphore.go", `, txn.ModifiedAt(a.path+keys.Grants, grants.GetModRevision())`, ``}),
	mutate("locks/semaphore-raised-in-use", "a caller deletes the record of grants although somebody has begun to wait",
		test{unitTest, "./recipes", "TestSemaphoreInUseKeepsItsLimit"},
		edit{"recipes/semaphore_limit.go", `If: append(stillIdle, g.when...)`, `If: g.when`}),
	mutate("locks/semaphore-raised-waiter", "a waiter is admitted above its own limit after another caller has raised the stored one",
		test{unitTest, "./recipes", "TestNobodyAdmitsAWaiterAboveALimitThatWasRaised"},
		edit{"recipes/semaphore_admit.go", `limit.forCaller(request.OwnLimit)`, `limit.forCaller(0)`}),
	mutate("locks/another-epoch", "a session continues after a backup was restored",
		test{unitTest, "./recipes", "TestChangedEpochEndsSessions"},
		edit{"recipes/layout.go", `, e.session.epoch.Unchanged()`, ``}),
	mutate("locks/old-event-grants", "a waiter takes the lock when a watch reports a deletion of the holder's key name", handovers,
		withReusedNames(
			edit{"recipes/entry_wait.go", `watch.After(p.seen, resp.Events); watch.Mentions(news, p.key) || watch.Mentions(news, w.key) {`,
				`resp.Events; watch.Mentions(news, p.key) && p.queued == 1 {
			return errReadMore
		} else if watch.Mentions(news, p.key) || watch.Mentions(news, w.key) {`},
			edit{"recipes/entry_wait.go", `err := w.awaitGone(ctx, *ahead); err != nil {`, `err := w.awaitGone(ctx, *ahead); err == errReadMore {
			return nil
		} else if err != nil {`})...),
	mutate("locks/old-event-ends-hold", "the deletion of an earlier key with its name ends a hold", handovers,
		withReusedNames(edit{"recipes/entry_watch.go", `watch.After(e.revision, resp.Events)`, `resp.Events`})...),
	mutate("locks/comparison-alone", "Verify sends only a comparison, which an etcd member answers from its own copy", everyRecipe,
		edit{"recipes/internal/txn/txn.go", `if len(t.Then)+len(t.Else) == 0 &&`, `if false &&`}),
	mutate("locks/former-leader-renews", "a renewal counts that a deposed leader of etcd has confirmed",
		test{unitTest, "./recipes", "TestFormerLeaderNeitherRenewsNorEndsALease"},
		edit{"recipes/session_keepalive.go", `err == nil && now.Header.GetRaftTerm() > answer.GetRaftTerm()`, `now == nil && false`}),
	mutate("locks/waits-without-leader", "a request waits at a member without a leader",
		test{unitTest, "./recipes", "TestMemberWithoutALeaderLeavesNoTombstone"},
		edit{"recipes/session_requests.go", `rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader))`, `"unknown", "true"))`}),
	mutate("locks/refusal-leaves-mark", "locks that a limit refuses fill that limit",
		test{unitTest, "./recipes", "TestRefusedLocksLeaveNothing"},
		edit{"recipes/entry_create.go", `!storeerr.MayHaveApplied(err) || coordv1.LacksSpace(err) {`, `!storeerr.MayHaveApplied(err) {`}),
	mutate("locks/unfinished-run-counts", "a run counts from its beginning",
		test{unitTest, "./recipes", "TestInterruptedJobIsRunAgain"},
		edit{"recipes/internal/jobrecord/record.go", `if r.unfinished == nil && `, `if `}),
	mutate("locks/not-hedged", "renewals and releases wait for a member that hangs", everyRecipe,
		edit{"recipes/session_requests.go", `if !r.canHedge() {
		return send(`, `if true {
		return send(`}),
	mutate("locks/watch-stays-behind", "watches stay with a member that applies nothing",
		test{unitTest, "./recipes", "TestHolderLeavesAMemberThatIsBehind"},
		edit{"recipes/internal/watch/watch.go", `created.GetRevision() < s.Settled.Load()`, `false`}),
	mutate("locks/turn-at-frozen-member", "a free lock stays unused while its waiter's call is at a frozen member",
		test{unitTest, "./recipes/internal/seeded", "TestWaiterLeavesAFrozenMember"},
		edit{"recipes/entry_turn.go", `clientv3.WithRequireLeader(ctx), w.session.store.timeout())`, `ctx, maxCheckInterval)`},
		edit{"recipes/entry_turn.go", `<= maxCopies }`, `< -maxCopies }`}),
	mutate("locks/hint-grants", "a lock in both layouts is granted at its turn in one of its queues",
		test{unitTest, "./recipes", "TestTurnDoesNotPassAHolderInEtcdsLayout"},
		edit{"recipes/entry_wait.go", `case w.hasTurns():`, `case w.hasTurns(), w.usesTurnAsHint(ahead):`}),
	mutate("locks/tries-at-one-member", "each try of a request goes to the same frozen member",
		test{unitTest, "./recipes", "TestTriesDoNotStayAtOneMember"},
		edit{"recipes/session_requests.go", `r.skipSilentMember(ctx)`, ``}),
	mutate("fence/writer-after-reader", "a writer's token is admitted after a later reader's",
		test{unitTest, "./recipes/fence", "TestMarkAdmits"},
		edit{"recipes/fence/mark.go", `return notBefore(t, m.all)`, `return notBefore(t, m.write)`}),
	mutate("fence/advance-only-asks", "a new holder reads while the previous one can still write",
		test{unitTest, "./recipes/fence", "TestAdvanceBeforeTheFirstRead"},
		edit{"recipes/fence/guard.go", `return g.Do(t, func() error { return nil })`, `return g.Check(t)`}),
}
