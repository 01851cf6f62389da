package agent

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/slots"
)

// tapped is a store whose transactions a test can count, refuse and alter.
type tapped struct {
	clientv3.KV
	mayUse func(key string) bool // nil: all keys
	raise  int64                 // adds to the revision of each answer, as a restore does

	keys   [][]string // of each transaction
	denied int
}

func (w *world) tap() *tapped {
	s := &tapped{KV: w.client.KV}
	w.client.KV = s
	return s
}

func (s *tapped) Txn(ctx context.Context) clientv3.Txn { return &tappedTxn{s.KV.Txn(ctx), s, nil} }

type tappedTxn struct {
	clientv3.Txn
	store *tapped
	keys  []string
}

func (t *tappedTxn) If(conditions ...clientv3.Cmp) clientv3.Txn {
	t.Txn = t.Txn.If(conditions...)
	return t
}

func (t *tappedTxn) Then(ops ...clientv3.Op) clientv3.Txn {
	for _, op := range ops {
		t.keys = append(t.keys, string(op.KeyBytes()))
	}
	t.Txn = t.Txn.Then(ops...)
	return t
}

func (t *tappedTxn) Commit() (*clientv3.TxnResponse, error) {
	s := t.store
	s.keys = append(s.keys, t.keys)
	if s.mayUse != nil && slices.ContainsFunc(t.keys, func(key string) bool { return !s.mayUse(key) }) {
		s.denied++
		return nil, rpctypes.ErrPermissionDenied
	}
	resp, err := t.Txn.Commit()
	if err == nil {
		resp.Header.Revision += s.raise
	}
	return resp, err
}

// noticesChanges checks that a few polls show the agent a new soak time, and a slot that an operator has taken.
func (w *world) noticesChanges() {
	w.Helper()
	w.setPolicy(func(p *slots.Policy) { p.SoakSeconds = 3600 })
	w.take("m1", slots.TakenByOperator)
	w.recheckFor(8 * time.Second)
	if c := &w.agent.canary; !c.KnowsSoak() || c.Soak != time.Hour {
		w.Errorf("the agent knows the soak: %t, %v", c.KnowsSoak(), c.Soak)
	}
	if !strings.Contains(w.agent.foreign, "holds the slot of this machine") {
		w.Errorf("the agent says %q about the operator's slot", w.agent.foreign)
	}
}

func TestIdleAgentMakesOneReadPerPoll(t *testing.T) {
	inRollouts(t, func(w *world) {
		w.recheckFor(3 * fullPoll)
		s := w.tap()
		const polls = 30 // each step of recheckFor is due for one
		w.recheckFor(polls * 4 * time.Second)
		if len(s.keys) != polls {
			t.Errorf("%d polls have made %d requests: %q", polls, len(s.keys), s.keys)
		}
		w.noticesChanges()
	})
}

func TestPollOfAUserWithoutRollouts(t *testing.T) {
	inRollouts(t, func(w *world) {
		w.allowed = config.Rollouts{}
		w.restart()
		w.settle() // its session has read the epoch
		w.agent.stopPolls()

		s := w.tap()
		s.mayUse = func(key string) bool { return strings.HasPrefix(key, "test/"+t.Name()+"/") }
		w.recheckFor(3 * fullPoll)
		w.noticesChanges()
		if s.denied != 1 {
			t.Errorf("the store has denied %d requests, want only the first poll", s.denied)
		}
	})
}

func TestPollAfterAFailure(t *testing.T) {
	inRollouts(t, func(w *world) {
		w.recheckFor(fullPoll)
		working := w.client.KV
		w.client.KV = denying{working}
		w.now = w.now.Add(quickPoll)
		_, _ = w.agent.Step(t.Context(), w.now) // what it returns without the store does not matter here
		if w.agent.canary.KnowsSoak() {
			t.Error("the agent relies on a policy that it could not confirm")
		}
		w.client.KV = working
		w.noticesChanges()
	})
}

// A restore can bring back a slot in a group that the machine has left, and the poll reads no key of that group.
func TestPollAfterARestore(t *testing.T) {
	inRollouts(t, func(w *world) {
		w.recheckFor(3 * fullPoll)
		s := w.tap()
		s.raise = 1_000_000_000
		w.recheckFor(time.Second)
		for _, suffix := range []string{"/holders/", "/records/web/"} {
			lists := func(keys []string) bool { return strings.HasSuffix(keys[len(keys)-1], suffix) }
			if !slices.ContainsFunc(s.keys[1:], lists) {
				t.Errorf("the agent has not listed %s again: %q", suffix, s.keys)
			}
		}
	})
}
