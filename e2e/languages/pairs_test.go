//go:build long

package languages

import (
	"context"
	"fmt"
	"net/url"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
)

// testPairs checks that all front doors agree on each name: one holder, one leader, one limit, one run. doors_test.go has
// the doors and the credentials from which it makes the pairs.
func testPairs(t *testing.T, py, node language) {
	c := harness.StartProtected(t, 1)
	for _, u := range users {
		c.NewCredentials(t, u.name, strings.Fields(u.flags)...)
	}
	root, err := recipes.Connect(harness.Context(t), filepath.Join(c.Dir, "admin"))
	testenv.Must(t, err)
	t.Cleanup(func() { root.Close() })
	for name, test := range map[string]func(*arena){
		"locks": (*arena).testLocks, "semaphores": (*arena).testSemaphores, "elections": (*arena).testElections,
		"jobs": (*arena).testJobs, "callers": (*arena).testEachCaller, "defaults": (*arena).testDefaults, "unrelated": (*arena).testUnrelated,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(&arena{T: t, root: root, dir: c.Dir, workers: workerCommands(t, py, node), idle: map[string][]*process{}})
		})
	}
}

// arena is a part of the pair test, with its own names and workers.
type arena struct {
	*testing.T
	root    *clientv3.Client
	dir     string                // with the credentials of the users
	workers map[string][]string   // command lines, by library
	idle    map[string][]*process // workers, by library
	names   int                   // how many it has used
}

// newRequest returns a request with an unused name, which suits every door.
func (a *arena) newRequest() request {
	a.names++
	return request{Name: fmt.Sprintf("shop/%s-%d", path.Base(a.Name()), a.names), Limit: 1, Value: time.Now().UTC().Format(time.RFC3339)}
}

func (a *arena) testLocks() { a.testTurns(pairsOf(lockDoors, lockDoors), recipes.DefaultLockPrefix) }

// testDefaults checks that one name has one holder, whichever call takes it.
func (a *arena) testDefaults() {
	a.testTurns(applicationPairs(defaultLockDoors, defaultLockDoors), recipes.DefaultLockPrefix)
	a.testTurns(applicationPairs(defaultElectionDoors, defaultElectionDoors), recipes.DefaultElectionPrefix)
}

// testUnrelated checks the pairs that hold one name at the same time, in both orders.
func (a *arena) testUnrelated() {
	holdTogether := func(some, others []door, warnings ...*regexp.Regexp) {
		for _, p := range append(applicationPairs(some, others), applicationPairs(others, some)...) {
			r := a.newRequest()
			first := a.begin(p.first, r).await(holding)
			a.begin(p.second, r).release(warnings...)
			first.release()
		}
	}

	// A lock and an election, although both have a key below the name.
	locks := []door{{inGo, "mutex", bothOrOurs}, {released, "lock NAME --ttl 600", anyLayout}, {released, "run --lock NAME --ttl 600 WORK", bothOrOurs}}
	holdTogether(locks, []door{{inGo, "lead", bothOrOurs}, {inPython, "lead", bothOrOurs}}, kindWarning)

	withoutKey := []door{{inGo, "lead-without-key", onlyOurs}, {inPython, "lead-without-key", onlyOurs}, {inNode, "lead-without-key", onlyOurs}}
	holdTogether(withoutKey, []door{{etcdInGo, "etcd-campaign", onlyEtcds}})
}

// testTurns checks that the second of each pair waits for the first, and then holds. Two readers hold together.
func (a *arena) testTurns(pairs []pair, kind string) {
	for _, chain := range chains(pairs) {
		r := a.newRequest()
		first := a.begin(chain[0], r).await(holding)
		for _, next := range chain[1:] {
			var second *attempt
			if first.isShared() && next.isShared() {
				second = a.begin(next, r).await(holding)
			} else {
				second = a.queueBehind(first, next, r, kind)
			}
			first.release()
			first = second.await(holding)
		}
		first.release()
	}
	a.Logf("%d pairs", len(pairs))
}

// testSemaphores checks that the limit of the first caller counts, and that the second is warned while it waits.
// When the limit is raised, both hold.
func (a *arena) testSemaphores() {
	session := harness.NewSession(a.T, a.root)
	for _, p := range pairsOf(semaphoreDoors, semaphoreDoors) {
		r := a.newRequest()
		first := a.begin(p.first, r).await(holding)
		r.Limit++
		second := a.queueBehind(first, p.second, r, recipes.DefaultSemaphorePrefix)
		if second.isCurrent() {
			second.await(limitWarning)
		}
		semaphore := recipes.NewSemaphore(session, r.Name, nil)
		if limit := harness.Retry(a.T, semaphore.Limit); limit != 1 {
			second.fatalf("has changed the limit of %s to %d", p.first, limit)
		}
		testenv.Must(a, semaphore.SetLimit(harness.Context(a), r.Limit))
		second.await(holding)
		first.release()
		second.release(limitWarning)
	}
}

// testElections also checks that observers see the leader.
func (a *arena) testElections() {
	a.testTurns(pairsOf(electionDoors, electionDoors), recipes.DefaultElectionPrefix)
	observers := map[caller][]caller{}
	for _, p := range pairsOf(electionDoors, observerDoors) {
		observers[p.first] = append(observers[p.first], p.second)
	}
	for candidate, all := range observers {
		r := a.newRequest()
		r.Value = strings.ReplaceAll(candidate.String(), " ", "_")
		leader := a.begin(candidate, r).await(holding)
		for _, c := range all {
			observer := a.begin(c, r).await(regexp.MustCompile(regexp.QuoteMeta(r.Value)))
			if !observer.hasWorker() {
				testenv.Must(a, observer.cmd.Process.Signal(syscall.SIGTERM))
			}
			observer.awaitEnd()
		}
		leader.release()
	}
}

// testJobs checks that the second of each pair waits for the first, and then skips the job, which is due now.
func (a *arena) testJobs() {
	pairs := pairsOf(jobDoors, jobDoors)
	for _, p := range pairs {
		r := a.newRequest()
		first := a.begin(p.first, r).await(holding)
		second := a.queueBehind(first, p.second, r, recipes.DefaultLockPrefix)
		first.release()
		second.awaitEnd() // a second run would wait for input
		if second.hasSaid(failed) {
			second.fatalf("has failed after the run of %s", p.first)
		}
	}
	a.Logf("%d pairs", len(pairs))
}

// testEachCaller checks that a caller without the permission is refused. Any other gets a name that has data below it and
// is in use as another kind, and is warned of the kind.
func (a *arena) testEachCaller() {
	lease := harness.GrantLease(a.T, a.root, 3600)
	kinds := [][]door{slices.Concat(lockDoors, jobDoors), semaphoreDoors, electionDoors}
	for i, doors := range kinds {
		for _, c := range callersOf(doors) {
			switch r := a.newRequest(); {
			case !c.isCurrent(), c.layouts() == etcds: // these follow etcd's rules
			case c.layouts() == 0:
				a.begin(c, r).await(denied).await(failed).awaitEnd()
			case *allPairs, c.user.name == "prefix", c.user.name == "lock-prefix": // one user for each choice of layouts
				harness.Put(a.T, a.root, r.Name+"/config", "data")
				harness.Put(a.T, a.root, r.Name+"/42", "data with the name of a lock's key")
				harness.Put(a.T, a.root, r.Name+"/status", "data with a lease", clientv3.WithLease(lease))
				r.Limit = 2 // with one slot, coordctl run refuses the mix
				otherKind := kinds[(i+1+a.names%2)%len(kinds)]
				other := a.begin(caller{&otherKind[0], c.user}, r).await(holding)
				second := a.begin(c, r).await(kindWarning)
				if !c.waitsForLocks() || c.layouts()&other.layouts()&etcds == 0 {
					second.await(holding)
				}
				other.release()
				second.release(kindWarning)
			}
		}
	}
}

// queueBehind starts a call that must wait for the holder. It returns when the store has the caller's key behind the
// holder's, in the same queue, and the caller has not begun to work. kind is the prefix of the keys in our layout.
func (a *arena) queueBehind(holder *attempt, c caller, r request, kind string) *attempt {
	a.Helper()
	ctx, cancel := context.WithCancel(harness.Context(a))
	defer cancel()
	keys, queue := r.Name+"/", r.Name+"/"
	if holder.layouts()&c.layouts()&ours != 0 {
		keys = kind + "/" + url.PathEscape(r.Name) + "/"
		queue = keys + "q/"
	}
	held := harness.Retry(a.T, func(ctx context.Context) (*clientv3.GetResponse, error) {
		return a.root.Get(ctx, keys, clientv3.WithPrefix())
	})
	if !slices.ContainsFunc(held.Kvs, func(kv *mvccpb.KeyValue) bool { return kv.Lease != 0 }) {
		holder.fatalf("has no key below %s", keys)
	}
	changes := a.root.Watch(ctx, queue, clientv3.WithPrefix(), clientv3.WithRev(held.Header.Revision+1))
	waiter := a.begin(c, r)
	for {
		select {
		case change, ok := <-changes:
			if !ok {
				waiter.fatalf("does not queue behind %s", holder.caller)
			}
			if slices.ContainsFunc(change.Events, (*clientv3.Event).IsCreate) {
				a.wantOneWaiter(holder, waiter, r, kind)
				return waiter
			}
		case line := <-waiter.lines:
			if waiter.said = append(waiter.said, line); waiter.hasSaid(holding) || waiter.hasSaid(ended) {
				waiter.fatalf("does not wait for %s", holder.caller)
			}
		}
	}
}

// wantOneWaiter checks that the list of the name, which operators see, has one holder and one ordinary waiter.
func (a *arena) wantOneWaiter(holder, waiter *attempt, r request, kind string) {
	a.Helper()
	if holder.layouts() == etcds && strings.HasPrefix(holder.call, "run ") {
		return // its only key has the reason as its value, so the list takes it for a candidate
	}

	kinds := slices.DeleteFunc(admin.Kinds(), func(k recipes.Kind) bool { return k.Prefix != kind })
	listings := harness.Retry(a.T, func(ctx context.Context) ([]admin.KindListing, error) {
		return admin.ListNames(ctx, a.root, kinds, []string{r.Name})
	})[0].Listings
	if len(listings) != 1 {
		waiter.fatalf("and the holder %s have the listings %+v", holder.caller, listings)
	}

	places := listings[0].Places
	if len(places) != 2 || places[0].State != recipes.Holding || places[1].State != recipes.Waiting || places[1].BlockedBy != "" {
		waiter.fatalf("and the holder %s have the places %+v", holder.caller, places)
	}
}
