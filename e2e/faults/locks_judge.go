package main

import (
	"context"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/coordd/coordd/e2e/history"
	"github.com/coordd/coordd/e2e/holders"
	"github.com/coordd/coordd/e2e/lincheck"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

// settleWorkers makes the workers release their locks, and waits until the leases of killed workers
// have expired. Entries that remain in a queue after that are stuck.
func (l *Lab) settleWorkers(ctx context.Context) error {
	for _, w := range l.workers {
		if err := w.Call(ctx, "Settle", false); err != nil {
			return err
		}
	}
	patience := within(ctx, 4*lockTTLSeconds*time.Second)
	for _, lock := range locks {
		l.awaitNone(patience, lock.path()+"/q/")
		l.awaitNone(patience, lock.path()+"/h/")
	}
	l.awaitNone(patience, bothLayouts+"/")
	return nil
}

// judgeLocks runs the checkers of locks.
func judgeLocks(events []history.Event, notes []Note, accesses []holders.Logged) []Verdict {
	acquired, byUsers := judgeNotes(notes)
	return []Verdict{
		{"locks exclude and keep the order", len(locks), judgeQueues(events)},
		{"replies to lock users are linearizable", acquired, byUsers},
		{"fencing tokens protect the resource", len(accesses), judgeResource(accesses)},
	}
}

// judgeQueues replays the changes of the locks' keys.
func judgeQueues(events []history.Event) (wrong []string) {
	wrong = history.Leases{Marks: sessionMarks}.Check(events)
	for _, l := range locks {
		check := history.Lock{Queue: l.path() + "/q/", Visits: visits + l.name, Guarded: true}.Check
		switch l.prefix {
		case recipes.DefaultSemaphorePrefix:
			check = history.Semaphore{Path: l.path()}.Check
		case recipes.DefaultElectionPrefix:
			check = history.Election{Path: l.path()}.Check
		}
		wrong = append(wrong, about(l.name, check(events))...)
	}
	inEtcdLayout := history.Lock{Queue: bothLayouts + "/", Visits: etcdVisits + bothLayouts, Guarded: true}
	return append(wrong, about(bothLayouts, inEtcdLayout.Check(events))...)
}

// judgeResource replays the resource's log with the rules for tokens, and checks that each write
// continues from the previous one.
func judgeResource(log []holders.Logged) (wrong []string) {
	wrong = holders.LostUpdates(log)
	ops := map[string][]lincheck.Op{}
	for i, l := range log {
		token, err := fence.Parse(l.Token)
		if err != nil {
			wrong = append(wrong, err.Error())
			continue
		}
		place, at := holders.Place(l.Name, token), time.Duration(i)
		ops[place] = append(ops[place], lincheck.Op{
			Call: at, Return: at, Do: l.Do, Token: token.Revision(), Shared: token.Fields().Mode == fence.Shared,
			Value: l.Answer.Value, Refused: l.Answer.Refused,
		})
	}
	for place, ops := range ops {
		if err := lincheck.Register().Check(ops, porcupineTime); err != nil {
			wrong = append(wrong, place+": "+err.Error())
		}
	}
	return wrong
}

// judgeNotes checks the users' operations against the models and against each other. It also returns
// how often the least used lock was acquired.
func judgeNotes(notes []Note) (acquired int, wrong []string) {
	acquired = math.MaxInt
	for _, l := range locks {
		var ops []lincheck.Op
		var found []string
		believed, acquisitions := map[string]time.Duration{}, 0
		for _, n := range notes {
			switch {
			case n.Lock != l.name:
			case n.Complaint != "":
				found = append(found, n.Complaint)
			case n.Op == nil:
				believed[n.Who] = max(believed[n.Who], n.Believed)
			default:
				ops = append(ops, *n.Op)
				if n.Op.Do == lincheck.Acquire {
					acquisitions++
				}
			}
		}
		acquired = min(acquired, acquisitions)
		nameSuccessors(ops)
		if err := l.model.Check(complete(ops), porcupineTime); err != nil {
			found = append(found, err.Error())
		}
		if !l.shared {
			found = append(found, judgeBelief(ops, believed)...)
		}
		wrong = append(wrong, about(l.name, found)...)
	}
	return acquired, wrong
}

// nameSuccessors completes the successors of leaders. A leader knows only the key of its successor: the next holder with
// that key.
func nameSuccessors(ops []lincheck.Op) {
	for i := range ops {
		handed := &ops[i]
		if handed.Do != lincheck.Transfer || strings.Contains(handed.To, "@") {
			continue
		}
		next, key := int64(math.MaxInt64), handed.To
		for _, op := range ops {
			who := op.Who
			if op.Do == lincheck.Leader {
				who = op.To
			}
			if who == holderOf(key, op.Token) && op.Token > handed.Token && op.Token < next {
				next, handed.To = op.Token, who
			}
		}
	}
}

// complete adds the operations that their users did not see: the release of lost locks, and the
// terms of leaders that never learned that they led, but that others saw.
func complete(ops []lincheck.Op) []lincheck.Op {
	since, until := map[string]time.Duration{}, map[string]bool{}
	for _, op := range ops {
		switch op.Do {
		case lincheck.Acquire:
			since[op.Who] = op.Return
		case lincheck.Release:
			until[op.Who] = true
		case lincheck.Transfer:
			until[op.Who] = true
			if _, known := since[op.To]; !known {
				since[op.To] = op.Call
			}
		}
	}
	for _, op := range ops {
		if _, known := since[op.To]; op.Do == lincheck.Leader && op.To != "" && !known {
			// If a leader was seen several times, any observation works: the tokens define the
			// order of the terms.
			ops = append(ops, lincheck.Op{Do: lincheck.Acquire, Who: op.To, Token: op.Token, Return: op.Return})
			since[op.To] = 0
		}
	}
	for who, call := range since {
		if !until[who] {
			ops = append(ops, lincheck.Op{Do: lincheck.Release, Who: who, Call: call, Return: lincheck.Never})
		}
	}
	return ops
}

// judgeBelief checks that no holder believed that it had a lock after the next holder had acquired
// it.
func judgeBelief(ops []lincheck.Op, believed map[string]time.Duration) (wrong []string) {
	for _, op := range ops {
		if op.Do != lincheck.Acquire {
			continue
		}
		for _, next := range ops {
			if next.Do == lincheck.Acquire && next.Token > op.Token && next.Return < believed[op.Who] {
				wrong = append(wrong, fmt.Sprintf("%s believed to hold %v after %s got the lock", op.Who, believed[op.Who]-next.Return, next.Who))
			}
		}
	}
	return wrong
}
