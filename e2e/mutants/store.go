package main

var storeModel = test{modelTest, "./kvcore/kvtest", "TestStoreIsModel"}

// stores are defects of the state machine, its backend and the v2 API. The numbers are issues of etcd with the same defect.
var stores = []mutant{
	mutate("kv/txn-half", "a transaction applies its first puts before it checks the others", storeModel,
		edit{"kvcore/txn.go", `			r.ok(s.checkPut(req))
`, ``}),
	mutate("kv/revision-reused", "after the last tombstone is compacted, a restart reuses revisions (#17780)", storeModel,
		edit{"kvcore/load_keys.go", `st.revision = max(1, st.compact)`, `st.revision = 1`},
		edit{"kvcore/compact.go", `rev.Main == s.keptRevision() {`, `false {`}),
	mutate("kv/tombstone-of-the-compaction", "compaction removes a deletion at its own revision, and a watch from there misses it (#18089)", storeModel,
		edit{"kvcore/compact.go", `rev.Main == s.keptRevision() {`, `false {`}),
	mutate("kv/reserve-loans-forgotten", "a restart forgets what was taken from the reserve", storeModel,
		edit{"kvcore/reserve.go", `st.loans = stored.Loans`, `st.loans = nil`}),
	mutate("kv/reserve-without-end", "a key from the reserve passes its space on to another, and its loan ends",
		test{unitTest, "./kvcore", "TestLoansCannotBeShed"},
		edit{"kvcore/limits.go", `after < before && s.current.loans.has([]byte(key))`, `false`}),
	mutate("kv/expire-in-another-term", "a deposed leader's proposal expires a lease that the new leader renewed", storeModel,
		edit{"kvcore/leases.go", `if r.Term != s.current.applied.term {`, `if false {`}),
	mutate("kv/removed-member-returns", "the ID of a removed member can be added again", storeModel,
		edit{"kvcore/members.go", `	case c.Removed(one.Id):
		return ErrMemberRemoved
`, ``}),
	mutate("kv/position-first", "the applied index is committed before the data (etcd 3.5's postmortem, #13766)", storeModel,
		edit{"kvcore/flush.go", `	b := v.backend.Begin(v.applied.index, v.applied.term)
`, `	b := v.backend.Begin(v.applied.index, v.applied.term)
	if err := v.backend.Commit(b); err != nil {
		return 0, err
	}
	b = v.backend.Begin(0, 0)
`}),
	mutate("kv/position-last", "the data are committed before the applied index, so a crash applies them twice (etcd 3.5's postmortem)", storeModel,
		edit{"kvcore/flush.go", `v.backend.Begin(v.applied.index, v.applied.term)`, `v.backend.Begin(0, 0)`},
		edit{"kvcore/flush.go", `	err = v.backend.Commit(b)
`, `	if err = v.backend.Commit(b); err == nil {
		err = v.backend.Commit(v.backend.Begin(v.applied.index, v.applied.term))
	}
`}),
	mutate("watch/progress-before-events", "a watch reports progress beyond the events that it has sent (#15220)", storeModel,
		edit{"kvcore/cursor.go", `return min(max(wake, c.next)-1, c.store.view.Load().revision)`, `return c.store.view.Load().revision`}),
	mutate("watch/starved", "a watch behind a compaction continues without an error (#17529)", storeModel,
		edit{"kvcore/cursor.go", `	case sc.from < sc.compact:
		sc.err = ErrCompacted
`, ``}),
	mutate("watch/splits-revisions", "a watch splits a transaction into two responses", storeModel,
		edit{"kvcore/cursor.go", `between := rev > sc.from`, `between := rev >= sc.from`}),
	mutate("auth/old-revision", "a request is checked against permissions that have changed since", storeModel,
		edit{"kvcore/auth/table.go", `case id.Revision < t.revision:`, `case false:`}),
	mutate("kv/torn-read", "a read at a revision that is compacted meanwhile returns only a part",
		test{unitTest, "./kvcore", "TestCompactionOvertakesReader"},
		edit{"kvcore/read.go", `r.store != nil && r.store.view.Load().compact != r.compact {`, `false {`}),
	mutate("kv/flushed-too-much", "changes that are applied during a flush count as flushed",
		test{crashTest, "./kvcore", "TestFlushBesideApply"},
		edit{"kvcore/flush.go", `s.flushed, s.journal = v.tail.next, journal`, `s.flushed, s.journal = s.current.tail.next, journal`}),
	mutate("kv/delta-gap", "a delta lacks its first revision",
		test{modelTest, "./kvcore", "TestFollowerWithDeltasIsLeader"},
		edit{"kvcore/delta.go", `from: revisionKey(revision + 1)`, `from: revisionKey(revision + 2)`}),
	mutate("watch/asleep-beside-the-writer", "a watch does not look for new events before it sleeps",
		test{unitTest, "./kvcore", "TestFutureCursorAfterRestore"},
		edit{"kvcore/cursor.go", `	if c.store.view.Load().revision == v.revision {
		return true
	}
`, `	if c.store.view.Load().revision >= v.revision {
		return true
	}
`}),
	mutate("index/snapshots-change", "a write changes nodes that a snapshot shares",
		test{modelTest, "./kvcore/internal/index", "TestRandomOperations"},
		edit{"kvcore/internal/index/tree.go", `if k.node.epoch != t.epoch {`, `if k.node.epoch+1 < t.epoch {`}),
	mutate("lease/renewed-while-it-ends", "a lease is renewed while its expiry is proposed",
		test{modelTest, "./kvcore/lease", "TestNoLeaseEndsEarly"},
		edit{"kvcore/lease/deadlines.go", `	if e.state == due {
		return 0, ErrNotFound
	}
`, ``}),
	mutate("lease/deposed-leader-ends-them", "a deposed leader keeps its deadlines",
		test{modelTest, "./kvcore/lease", "TestNoLeaseEndsEarly"},
		edit{"kvcore/lease/deadlines.go", `	t.term = 0
	t.queue, t.granted`, `	t.queue, t.granted`}),
	mutate("auth/range-beyond", "permission for the first key of a range gives access to all of it",
		test{unitTest, "./kvcore/auth", "TestRangesCover"},
		edit{"kvcore/auth/permissions.go", `return string(rangeEnd) <= r.end`, `return true`}),
	mutate("backend/defragmentation-loses-commits", "defragmentation loses commits that are made meanwhile (#14685)",
		test{crashTest, "./kvcore/backend", "TestCrashWhileDefragmenting"},
		edit{"kvcore/backend/bolt.go", `	if b.copying != nil {
		b.copying.follow(changes)
	}
`, ``}),
	mutate("backend/visible-before-durable", "changes are visible although their commit failed",
		test{modelTest, "./kvcore/backend", "TestContract"},
		edit{"kvcore/backend/memory.go", `	changes, err := b.all()
`, `	changes, err := b.all()
	if err != nil {
		changes, err = b.changes, nil
	}
`}),
	mutate("disk/named-before-durable", "a received store gets its name before its data are durable",
		test{crashTest, "./coordd/internal/storage/snap", "TestCrashAtEveryOperation"},
		edit{"coordd/internal/storage/disk/files.go", `err := d.Sync(); err != nil`, `err := error(nil); err != nil`}),
	mutate("v2/swaps-blindly", "a write does not notice that its node has changed since it was read",
		test{unitTest, "./coordd/internal/api/keysv2", "TestOneSwapWins"},
		edit{"coordd/internal/api/keysv2/write.go", `Compare: l.unchanged(), Success: c.ops(lease)`, `Success: c.ops(lease)`}),
}
