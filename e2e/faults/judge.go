package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/history"
)

// Verdict is the result of one checker for a run.
type Verdict struct {
	Checker string
	Judged  int      // number of checked items
	Wrong   []string // findings; none: no problem
}

func (v Verdict) String() string {
	if len(v.Wrong) == 0 {
		return fmt.Sprintf("ok: %s, %d", v.Checker, v.Judged)
	}
	lines := ""
	for _, w := range v.Wrong[:min(len(v.Wrong), findingsShown)] {
		lines += "\n         " + w[:min(len(w), findingShown)]
	}
	return fmt.Sprintf("WRONG: %s, %d:%s", v.Checker, v.Judged, lines)
}

const (
	findingsShown = 3
	findingShown  = 300              // bytes
	settleAtMost  = 2 * time.Minute  // for leases to expire, and for watches and stores to catch up
	porcupineTime = 30 * time.Second // per lock
)

// verdictOf returns the verdict of a checker that reports one error.
func verdictOf(checker string, judged int, err error) Verdict {
	if err == nil {
		return Verdict{checker, judged, nil}
	}
	return Verdict{checker, judged, []string{err.Error()}}
}

// about returns the findings with the name of what they concern.
func about(name string, findings ...[]string) (all []string) {
	for _, f := range slices.Concat(findings...) {
		all = append(all, name+": "+f)
	}
	return all
}

// Names of checkers that tests use.
const (
	serialChecker = "replies agree with the history, in real time"
	storesChecker = "all stores agree with the history"
)

// judge waits until the cluster has settled, and runs every checker.
func (l *Lab) judge() (verdicts []Verdict) {
	ctx := lasting(settleAtMost)
	errLocks := l.settleWorkers(ctx)
	errLeases := l.awaitNone(ctx, leasePrefix)
	last, errEnd := l.writeEnd(ctx)
	histories, errWatch := l.watches.until(ctx, last)
	verdicts = append(verdicts,
		Verdict{"no member fails without a fault", len(l.first), l.complaints()},
		verdictOf("lock users release their locks", len(l.workers), errLocks),
		verdictOf("expired leases delete their keys", len(l.journal.tenures), errLeases),
		verdictOf("watches continue to the end", len(l.watches), errors.Join(errEnd, errWatch)))
	if errEnd != nil || errWatch != nil {
		return verdicts
	}
	events := histories[0]
	var text []byte
	for _, ev := range events {
		text = fmt.Appendf(text, "%+v\n", ev)
	}
	os.WriteFile(filepath.Join(l.Dir, "history"), text, 0o600) // for people; a failure does not affect the verdicts
	verdicts = append(verdicts, judgeJournal(l.journal, events)...)
	verdicts = append(verdicts, judgeLocks(events, l.notes.all, l.resource.Log())...)
	for i, one := range l.watches {
		verdicts = append(verdicts, Verdict{"watch of " + one.name, len(histories[i]), history.Watched(events, histories[i], one.prefix)})
	}
	return append(verdicts,
		Verdict{storesChecker, len(l.first), l.compareStores(ctx, events)},
		verdictOf("no alarm is raised", len(l.first), l.noAlarms(ctx)))
}

// judgeJournal compares the users' responses with the history.
func judgeJournal(j *journal, events []history.Event) []Verdict {
	replies, unexplained := history.Settle(events, j.replies)
	return []Verdict{
		{"no revision is missing", len(events), history.Complete(events)},
		{"every change was requested once", len(j.replies), unexplained},
		{serialChecker, len(replies), history.Serial(events, replies)},
		{"all leases end, and none early", len(j.tenures), history.Tenures(events, j.tenures, replies)},
		{"no key outlives its lease", len(j.tenures), history.Leases{Marks: leaseMarks}.Check(events)},
	}
}

// awaitNone waits until no key with a prefix remains.
func (l *Lab) awaitNone(ctx context.Context, prefix string) error {
	return insist(ctx, func(ctx context.Context) error {
		resp, err := l.client.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err == nil && resp.Count > 0 {
			return fmt.Errorf("%d keys below %s still exist", resp.Count, prefix)
		}
		return err
	})
}

// writeEnd puts a last key below each prefix, so that every watch reaches the revision that it returns.
func (l *Lab) writeEnd(ctx context.Context) (revision int64, err error) {
	var puts []clientv3.Op
	for _, prefix := range prefixes {
		puts = append(puts, clientv3.OpPut(prefix+"end", ""))
	}
	err = insist(ctx, func(ctx context.Context) error {
		resp, err := l.client.Txn(ctx).Then(puts...).Commit()
		if err == nil {
			revision = resp.Header.Revision
		}
		return err
	})
	return revision, err
}

// stateOf returns the state after a history: each key with its last change.
func stateOf(events []history.Event) map[string]history.Event {
	state := map[string]history.Event{}
	for _, ev := range events {
		if ev.Deleted {
			delete(state, ev.Key)
		} else {
			state[ev.Key] = ev
		}
	}
	return state
}

// compareStores compares the whole store of each member, and the history that it still has, with
// events. All members must also have the same hash.
func (l *Lab) compareStores(ctx context.Context, events []history.Event) (wrong []string) {
	want, revision := stateOf(events), events[len(events)-1].Revision
	hashes := map[uint32][]string{}
	for _, m := range l.servers() {
		var got []history.Event
		from := int64(1)
		err := insist(ctx, func(ctx context.Context) error {
			hash, errHash := m.admin.HashKV(ctx, m.ClientURL, revision)
			resp, err := m.admin.Get(ctx, "", clientv3.WithFromKey(), clientv3.WithSerializable(), clientv3.WithRev(revision))
			if err := errors.Join(errHash, err); err != nil {
				return err
			}
			got = nil
			for _, kv := range resp.Kvs {
				got = append(got, history.EventOf(&clientv3.Event{Kv: kv}))
			}
			hashes[hash.Hash] = append(hashes[hash.Hash], m.Name)
			from = max(from, hash.CompactRevision)
			return nil
		})
		if err != nil {
			wrong = append(wrong, fmt.Sprintf("%s: read at revision %d: %v", m.Name, revision, err))
			continue
		}
		wrong = append(wrong, about(m.Name, compareState(want, stateOf(got)), comparePast(ctx, m, events, from))...)
	}
	if len(hashes) > 1 {
		wrong = append(wrong, fmt.Sprintf("hashes at revision %d differ: %v", revision, hashes))
	}
	return wrong
}

func compareState(want, got map[string]history.Event) (wrong []string) {
	all := maps.Clone(want)
	maps.Copy(all, got)
	for _, key := range slices.Sorted(maps.Keys(all)) {
		if want[key] != got[key] {
			wrong = append(wrong, fmt.Sprintf("%s: it holds %+v, but the history has %+v", key, got[key], want[key]))
		}
	}
	return wrong
}

// comparePast compares a member's history from a revision on, which must not be compacted.
func comparePast(ctx context.Context, m *server, events []history.Event, from int64) []string {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	last := events[len(events)-1].Revision
	var seen []history.Event
	for resp := range m.admin.Watch(ctx, "", clientv3.WithFromKey(), clientv3.WithRev(from)) {
		for _, ev := range resp.Events {
			seen = append(seen, history.EventOf(ev))
		}
		if len(seen) > 0 && seen[len(seen)-1].Revision >= last {
			break
		}
	}
	first := slices.IndexFunc(events, func(ev history.Event) bool { return ev.Revision >= from })
	return history.Watched(events[first:], seen, "")
}

func (l *Lab) noAlarms(ctx context.Context) error {
	var alarms *clientv3.AlarmResponse
	err := insist(ctx, func(ctx context.Context) (err error) {
		alarms, err = l.client.AlarmList(ctx)
		return err
	})
	if err == nil && len(alarms.Alarms) > 0 {
		return fmt.Errorf("the cluster has the alarms %v", alarms.Alarms)
	}
	return err
}
