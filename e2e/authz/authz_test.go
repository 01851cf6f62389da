//go:build long

// Package authz calls every method of every API as each kind of caller, at each kind of member. Its table says who may
// do what, as SECURITY.md promises.
package authz

import (
	"context"
	"fmt"
	"sync"
	"testing"
)

// atOnce is the maximum number of concurrent requests.
const atOnce = 512

func TestGuards(t *testing.T) {
	t.Parallel()
	r := start(t, 3)
	r.prepare(t)
	r.oldWatches = []*watch{r.leader.watch(t, "", "/a/"), r.follower.watch(t, "", "/a/")}
	r.returned.Kill()
	r.switchUsersOn(t)
	r.logIn(t)
	t.Run("a watch from before auth enable", r.testOldWatches)
	r.restart(t)
	r.join(t)
	r.addLearner(t)
	t.Run("at a joining member", r.testJoining)
	t.Run("at other members", r.testTable)
	t.Run("a revoked role", r.testRoleTakenAway)
	t.Run("a new password", r.testNewPassword)
	t.Run("watches at members that start", r.testSpies)
}

// question is one request of a row: a caller, a member, and a method or path.
type question struct {
	row row
	way string
	at  *member
	as  caller
}

func (q question) String() string {
	return fmt.Sprintf("%s %s, which needs %s: %s at %s", q.way, q.row.request, q.row.rule.needs, q.as, q.at.role)
}

func (c caller) String() string {
	return [callers]string{"a stranger", "an impostor", "the reader", "the writer", "root"}[c]
}

// questions returns all requests of a row for some members.
func (r row) questions(t *testing.T, members ...*member) (all []question) {
	t.Helper()
	ways, err := r.ways()
	if err != nil {
		t.Fatalf("%s: %v", r.method, err)
	}
	for _, at := range members {
		for _, way := range ways {
			for as := range callers {
				all = append(all, question{r, way, at, as})
			}
		}
	}
	return all
}

// each sends requests in parallel, and calls f with one reply at a time.
func (r *fixture) each(ctx context.Context, questions []question, f func(question, reply)) {
	var asking sync.WaitGroup
	var mu sync.Mutex
	permits := make(chan struct{}, atOnce)
	for _, q := range questions {
		permits <- struct{}{}
		asking.Go(func() {
			got := r.ask(ctx, q.at, q.way, q.row.request, q.as)
			<-permits
			mu.Lock()
			defer mu.Unlock()
			f(q, got)
		})
	}
	asking.Wait()
}

// testTable tests members that serve clients.
func (r *fixture) testTable(t *testing.T) {
	r.state = r.look(t)
	for _, row := range table {
		t.Run(row.method, func(t *testing.T) { r.testRow(t, row, row.questions(t, r.ready()...)) })
	}
}

func (r *fixture) testRow(t *testing.T, row row, questions []question) {
	var refused, allowed []question
	for _, q := range questions {
		if row.rule.gets[q.as] == served {
			allowed = append(allowed, q)
		} else {
			refused = append(refused, q)
		}
	}
	r.each(t.Context(), refused, func(q question, got reply) {
		if want := row.rule.gets[q.as]; !got.is(want) {
			t.Errorf("%s: gets %s, want %s", q, got, want)
		}
	})
	r.wantUnchanged(t, row.method+" "+row.request+" was refused, but")
	// The first permitted request must succeed. Later ones may find its effect.
	for i, q := range allowed {
		got := r.ask(t.Context(), q.at, q.way, row.request, q.as)
		if !row.rule.serves(got) && (i == 0 || !got.wasDone()) {
			t.Errorf("%s: gets %s, want served %s", q, got, row.rule.fails)
		}
	}
	r.mend(t)
}

// testJoining tests the member that has not caught up.
func (r *fixture) testJoining(t *testing.T) {
	r.state = r.look(t)
	var all []question
	for _, row := range table {
		all = append(all, row.questions(t, r.joining)...)
	}
	r.each(t.Context(), all, func(q question, got reply) {
		if want := q.row.rule.atJoining(q.as); !got.is(want) {
			t.Errorf("%s: gets %s, want %s", q, got, want)
		}
	})
	r.wantUnchanged(t, "a request to a joining member")
}
