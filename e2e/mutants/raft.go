package main

var simulation = test{simTest, "./coordd/internal/sim", "TestSim"}

var walCrash = test{crashTest, "./coordd/internal/storage/wal", "TestCrash"}

// rafts are defects of the log, snapshots and package raftnode. Only the simulation finds those that need a crash,
// partition or pause at a certain moment.
var rafts = []mutant{
	mutate("wal/no-sync", "the log does not sync what it saves (#14370)", walCrash,
		edit{"coordd/internal/storage/wal/wal.go", `	if err := l.file.Sync(); err != nil {
		return fmt.Errorf("wal: append to %s: %w", l.name, err)
	}
`, ``}),
	mutate("wal/zero-hard-state", "a save without a HardState resets term and vote", walCrash,
		edit{"coordd/internal/storage/wal/wal.go", `	if hard := stateOf(hs); hard != (hardState{}) {
		l.pending.hard = hard
	}
`, `	l.pending.hard = stateOf(hs)
`}),
	mutate("wal/replaced-entries-return", "entries that a new leader has replaced return after a restart", walCrash,
		edit{"coordd/internal/storage/wal/read.go", `	d.locations = append(d.locations[:index-1-d.before], at)`, `	if index-1-d.before == uint64(len(d.locations)) {
		d.locations = append(d.locations, at)
	}`}),
	mutate("wal/chain-unchecked", "the checksum of a frame is not checked",
		test{crashTest, "./coordd/internal/storage/wal", "TestEveryByteDamaged"},
		edit{"coordd/internal/storage/wal/format.go", `want := le.Uint32(b[frameChainOffset:]); next.chain != want {`, `want := le.Uint32(b[frameChainOffset:]); false {`}),
	mutate("wal/torn-before-proof", "damage counts as a torn write although a later frame proves otherwise",
		test{crashTest, "./coordd/internal/storage/wal", "TestEveryByteDamaged"},
		edit{"coordd/internal/storage/wal/replay.go", `if from+at > l.end && l.framing.isHeader(piece[at:], from+at) {`, `if false {`}),
	mutate("wal/failure-forgotten", "the log continues after a failed sync",
		test{unitTest, "./coordd/internal/storage/wal", "TestFailureIsFinal"},
		edit{"coordd/internal/storage/wal/wal.go", `		l.err = err
		return err`, `		return err`}),
	mutate("expire/leads-too-early", "a new leader starts deadlines before it has applied all grants",
		test{unitTest, "./coordd/internal/cluster/maintenance", "TestLeaderHoldsNoDeadlinesBeforeItHasCaughtUp"},
		edit{"coordd/internal/cluster/maintenance/expire.go", `	for !e.caughtUp(ctx, term) {
		if !e.Sleep(ctx, minInterval) {
			return
		}
	}
`, ``}),
	mutate("raft/sole-voter-reads-too-early", "after a restart, a sole voter answers reads before it has applied all acknowledged writes",
		test{unitTest, "./coordd/internal/cluster/raftnode", "TestSoleVoterReadsWhatWasAcknowledged"},
		edit{"coordd/internal/cluster/raftnode/deviations.go", `	_, term := n.cfg.StateMachine.Applied()
	return s.IsLeader() && term == s.Term`, `	return s.IsLeader()`}),
	mutate("raft/lease-read", "a leader answers reads by its clock, without a quorum (#20418)",
		test{unitTest, "./coordd/internal/cluster/raftnode", "TestEachReadNeedsAQuorum"},
		edit{"coordd/internal/cluster/raftnode/node.go", `		StepDownOnRemoval:         true,
`, `		StepDownOnRemoval:         true,
		ReadOnlyOption:            raft.ReadOnlyLeaseBased,
`}),
	mutate("raft/removal-forgotten", "the removal of a member is acknowledged before it is durable",
		test{unitTest, "./coordd/internal/cluster/raftnode", "TestChangeIsDurableWhenAcknowledged"},
		edit{"coordd/internal/cluster/raftnode/changes.go", `	if err := n.AwaitFlush(ctx); err != nil { // also if the change was rejected because it was made before
		return nil, err
	}
`, ``}),
	mutate("raft/foreign-batch", "a member takes another member's entry for its own proposal",
		test{unitTest, "./coordd/internal/cluster/raftnode", "TestEntryOfAnotherProcessIsNoAnswer"},
		edit{"coordd/internal/cluster/raftnode/proposer.go", `	if h.Origin != p.origin {
		return nil
	}
`, ``}),
	mutate("degraded/renewal-stays-with-old-leader", "a forwarded renewal waits for a deposed leader (#15247)",
		test{unitTest, "./coordd/internal/api/rpc", "TestRenewalLeavesTheOldLeader"},
		edit{"coordd/internal/api/etcdapi/lease.go", `s.Node.UntilChanged(ctx)`, `context.WithCancel(ctx)`}),
	mutate("degraded/deaf-leader-keeps-sending", "a leader that cannot receive delays the election of its successor",
		test{unitTest, "./coordd/internal/cluster/raftnode", "TestLeaderThatCannotReceiveIsReplacedAfterTwoElectionTimeouts"},
		edit{"coordd/internal/cluster/raftnode/loop.go", `if n.withholds(m) ||`, `if false ||`}),
	mutate("degraded/turn-awaited-without-leader", "a waiter at a member without a leader never learns of its turn",
		test{unitTest, "./coordd/internal/api/rpc", "TestTurnIsNotAwaitedWithoutLeader"},
		edit{"coordd/internal/api/coordapi/turns.go", `s.UntilStalled(ctx)`, `context.WithCancel(ctx)`}),
	mutate("degraded/slow-sync-is-overload", "one slow sync makes an idle member refuse writes",
		test{unitTest, "./coordd/internal/api/admission", "TestMemberThatIsBehindRefusesOnlyUnderLoad"},
		edit{"coordd/internal/api/admission/controller.go", `lag.Behind && !a.backlog.add(lag)`, `lag.Behind`}),
	mutate("sim/acknowledged-before-durable", "the log writer acknowledges entries before it has written them (#14370)", simulation,
		edit{"coordd/internal/cluster/raftnode/logwriter.go", `		for _, m := range w.msgs[:count] {
			n.deliver(m.GetResponses())
		}
`, ``},
		edit{"coordd/internal/cluster/raftnode/logwriter.go", `		if err := n.saveAppends(w.msgs[:count]); err != nil {`, `		for _, m := range w.msgs[:count] {
			n.deliver(m.GetResponses())
		}
		if err := n.saveAppends(w.msgs[:count]); err != nil {`}),
	mutate("sim/votes-twice", "a member forgets its vote in a restart", simulation,
		edit{"coordd/internal/cluster/raftnode/entrylog.go", `			hs.Term, hs.Vote = stored.Term, stored.Vote`, `			hs.Term = stored.Term`}),
	mutate("sim/lost-is-done", "a proposal that was lost with its leader is reported as successful", simulation,
		edit{"coordd/internal/cluster/raftnode/proposer.go", `			p.answers.respondAll(b.requests, err)`, `			if err == ErrLeaderChanged {
				err = nil
			}
			p.answers.respondAll(b.requests, err)`}),
	mutate("sim/proposed-again", "a proposal is repeated after a change of leader, and may be applied twice", simulation,
		edit{"coordd/internal/cluster/raftnode/proposer.go", `			p.answers.respondAll(b.requests, err)`, `			if err == ErrLeaderChanged {
				p.waiting = append(p.waiting, b.requests...)
				continue
			}
			p.answers.respondAll(b.requests, err)`}),
	mutate("sim/read-before-applied", "a read is answered before its read index is applied", simulation,
		edit{"coordd/internal/cluster/raftnode/applier.go", `		if n.cfg.StateMachine.Unflushed() > n.cfg.Memory.Unflushed {`, `		n.reads.release(entries[a.next].GetIndex())
		if n.cfg.StateMachine.Unflushed() > n.cfg.Memory.Unflushed {`}),
	mutate("sim/disruptive-leader", "a leader without a quorum does not step down", simulation,
		edit{"coordd/internal/cluster/raftnode/node.go", `		CheckQuorum:               true,
`, ``}),
	mutate("sim/observer-gets-unapplied", "an observer gets entries that may never be committed", simulation,
		edit{"coordd/internal/cluster/raftnode/feed.go", `		m.Entries, err = f.node.entries.Entries(f.next, upTo+1, maxMessageBytes)`, `		last, _ := f.node.entries.LastIndex()
		m.Entries, err = f.node.entries.Entries(f.next, last+1, maxMessageBytes)`}),
	mutate("sim/observer-reads-early", "an observer answers a read before it has applied the read index", simulation,
		edit{"coordd/internal/cluster/raftnode/feed.go", `answer.Index, answer.Entries = &index,`, `answer.Index, answer.Entries = new(min(index, 1)),`}),
}
