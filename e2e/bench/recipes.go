package main

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	etcdrecipes "go.etcd.io/etcd/client/v3/experimental/recipes"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

// maxRecipeClients is how many clients the callers of a row "recipes:" share, as if they were goroutines of so many programs.
const maxRecipeClients = 16

// goRecipe is one recipe of the Go library, with its counterpart in etcd's library.
type goRecipe struct {
	name       string
	ours, etcd use // etcd is nil if its library has no such recipe

	// group is how many callers take part in one use, such as a round of a barrier; 0 means that each is on its own.
	group int
	// requests is the target for one use by a lone caller; 0 means none.
	requests float64
	// rate is the target for the uses of a lone caller, as a multiple of etcd's; 0 means none.
	rate float64
	// maxEtcdCallers leaves out etcd in the rows with more callers; 0 means no limit.
	maxEtcdCallers int
}

// use prepares some callers of one name, and returns how they use it once. Unless the recipe has a group, there is one caller.
type use func(t *experiment.T, name string, callers []recipeCaller) func()

// recipeCaller is a goroutine of a program.
type recipeCaller struct {
	client  *clientv3.Client
	session *recipes.Session // of its program; nil on etcd
	number  int
}

// goRecipeSetup returns the rows "recipes: Go". They have default settings, and so both layouts.
func goRecipeSetup() setup {
	all := []*workload{{
		Name: "recipes: Go, election with --lock-prefix, 1 caller", etcd: never, targets: []target{alone(requests, 2)},
		measure: goRecipe{ours: leading}.measure(lockPrefix, 1),
	}}

	for _, r := range []goRecipe{
		{name: "lock", ours: locking, etcd: lockingOnEtcd, requests: 2},
		{name: "read lock", ours: reading, etcd: readingOnEtcd, requests: 2},
		{name: "election", ours: leading, etcd: leadingOnEtcd, requests: 2},
		{name: "semaphore of 8", ours: takingASlot, requests: 2},
		{name: "job", ours: runningOnce},
		{name: "queue", ours: queueing, etcd: queueingOnEtcd, requests: 4, maxEtcdCallers: 64}, // 1,000 take minutes
		{name: "barrier", ours: passingABarrier, etcd: passingABarrierOnEtcd, group: 1000, rate: 1},
		{name: "double barrier", ours: meeting, etcd: meetingOnEtcd, group: recipes.MaxParties},
		{name: "latch", ours: countingDown, group: 1000},
	} {
		for _, callers := range []int{1, 64, 1000} {
			all = append(all, r.workload(callers))
		}
	}
	return setup{members: 3, secure: true, prepare: createLockUser, workloads: all}
}

func (r goRecipe) workload(callers int) *workload {
	w := &workload{Name: fmt.Sprintf("recipes: Go, %s, %d callers", r.name, callers), measure: r.measure(dataPrefix, callers)}
	if callers == 1 {
		w.Name = fmt.Sprintf("recipes: Go, %s, 1 caller", r.name)
	}
	if callers == 1 && r.requests > 0 {
		w.targets = []target{alone(requests, r.requests)}
	}
	if callers == 1 && r.rate > 0 {
		w.targets = append(w.targets, atLeast(perSecond, r.rate))
	}

	if r.etcd == nil {
		w.etcd = never
	}
	if r.maxEtcdCallers > 0 && callers > r.maxEtcdCallers {
		w.etcd = never
	}
	return w
}

// measure lets all callers use one new name without pauses. Each group has a name of its own.
func (r goRecipe) measure(prefix string, callers int) measure {
	return func(t *experiment.T, s *system) result {
		p := newLockProgram(t, s, min(callers, maxRecipeClients))
		all := p.recipeCallers(callers)
		prepare := r.ours
		if s.name == "etcd" {
			prepare = r.etcd
		}

		name := fmt.Sprint(prefix, time.Now().UnixNano())
		var uses []func(int)
		for first, size := 0, max(r.group, 1); first < callers; first += size {
			groupName := name
			if r.group > 0 {
				groupName = fmt.Sprintf("%s-%04d", name, first)
			}
			once := prepare(t, groupName, all[first:min(first+size, callers)])
			uses = append(uses, func(int) { once() })
		}
		return p.drive(uses)
	}
}

// recipeCallers spreads callers over the clients.
func (p *lockProgram) recipeCallers(n int) (callers []recipeCaller) {
	sessions := make([]*recipes.Session, len(p.clients))
	if p.system.name != "etcd" {
		for i, client := range p.clients {
			sessions[i] = must.Get(recipes.NewSession(p.t, client, nil))
			p.t.Cleanup(func() { sessions[i].Close() })
		}
	}

	for i := range n {
		callers = append(callers, recipeCaller{client: p.clients[i%len(sessions)], session: sessions[i%len(sessions)], number: i})
	}
	return callers
}

// etcdSession returns a session for one caller. In etcd's library, the callers of a session would be one contender.
func (c recipeCaller) etcdSession() *concurrency.Session {
	return must.Get(concurrency.NewSession(c.client))
}

func noWork(context.Context, fence.Token) error { return nil }

func locking(t *experiment.T, name string, c []recipeCaller) func() {
	return func() { t.Check(recipes.WithLock(t, c[0].client, name, noWork)) }
}

func lockingOnEtcd(t *experiment.T, name string, c []recipeCaller) func() {
	mutex := concurrency.NewMutex(c[0].etcdSession(), name)
	return func() {
		t.Check(mutex.Lock(t))
		t.Check(mutex.Unlock(t))
	}
}

func reading(t *experiment.T, name string, c []recipeCaller) func() {
	mutex := recipes.NewRWMutex(c[0].session, name, nil)
	return func() { t.Check(mutex.RDo(t, noWork)) }
}

func readingOnEtcd(t *experiment.T, name string, c []recipeCaller) func() {
	mutex := etcdrecipes.NewRWMutex(c[0].etcdSession(), name)
	return func() {
		t.Check(mutex.RLock())
		t.Check(mutex.RUnlock())
	}
}

func leading(t *experiment.T, name string, c []recipeCaller) func() {
	return func() { t.Check(recipes.Lead(t, c[0].client, name, "address", noWork)) }
}

func leadingOnEtcd(t *experiment.T, name string, c []recipeCaller) func() {
	election := concurrency.NewElection(c[0].etcdSession(), name)
	return func() {
		t.Check(election.Campaign(t, "address"))
		t.Check(election.Resign(t))
	}
}

func takingASlot(t *experiment.T, name string, c []recipeCaller) func() {
	return func() { t.Check(recipes.WithSemaphore(t, c[0].client, name, 8, noWork)) }
}

// runningOnce gives each caller a job of its own, which is due at each call.
func runningOnce(t *experiment.T, name string, c []recipeCaller) func() {
	name = fmt.Sprint(name, "-", c[0].number)
	var due int64
	return func() {
		due++
		ran := must.Get(recipes.RunOnce(t, c[0].client, name, time.Unix(due, 0), noWork))
		t.Check(expect(ran, "a run"))
	}
}

// queueing puts an item, and works on one.
func queueing(t *experiment.T, name string, c []recipeCaller) func() {
	queue := recipes.NewQueue(c[0].session, name, nil)
	return func() {
		must.Get(queue.Put(t, []byte("item")))
		t.Check(must.Get(queue.Claim(t)).Ack(t))
	}
}

// queueingOnEtcd does less than queueing: etcd's queue has no acknowledgement, and loses the item of a consumer that dies.
func queueingOnEtcd(t *experiment.T, name string, c []recipeCaller) func() {
	queue := etcdrecipes.NewQueue(c[0].client, name)
	return func() {
		t.Check(queue.Enqueue("item"))
		must.Get(queue.Dequeue())
	}
}

// passingABarrier closes a barrier, and opens it while the callers begin to wait.
func passingABarrier(t *experiment.T, name string, c []recipeCaller) func() {
	barrier := recipes.NewBarrier(c[0].session, name, nil)
	return func() {
		t.Check(barrier.Hold(t))
		t.Together(len(c), func(i int) {
			if i == len(c)-1 {
				t.Check(barrier.Release(t))
			}
			t.Check(recipes.NewBarrier(c[i].session, name, nil).Wait(t))
		})
	}
}

func passingABarrierOnEtcd(t *experiment.T, name string, c []recipeCaller) func() {
	barrier := etcdrecipes.NewBarrier(c[0].client, name)
	return func() {
		t.Check(barrier.Hold())
		t.Together(len(c), func(i int) {
			if i == len(c)-1 {
				t.Check(barrier.Release())
			}
			t.Check(etcdrecipes.NewBarrier(c[i].client, name).Wait())
		})
	}
}

// meeting is one round of a double barrier.
func meeting(t *experiment.T, name string, c []recipeCaller) func() {
	return func() {
		t.Together(len(c), func(i int) {
			round := must.Get(recipes.NewDoubleBarrier(c[i].session, name, len(c), nil).Enter(t))
			t.Check(round.Leave(t))
		})
	}
}

func meetingOnEtcd(t *experiment.T, name string, c []recipeCaller) func() {
	sessions := make([]*concurrency.Session, len(c))
	t.Each(len(c), func(i int) { sessions[i] = c[i].etcdSession() })

	rounds := 0
	return func() {
		rounds++ // etcd's double barrier can be used only once
		barriers := make([]*etcdrecipes.DoubleBarrier, len(c))
		t.Together(len(c), func(i int) {
			barriers[i] = etcdrecipes.NewDoubleBarrier(sessions[i], fmt.Sprintf("%s-%06d", name, rounds), len(c))
			t.Check(barriers[i].Enter())
		})
		t.Together(len(c), func(i int) { t.Check(barriers[i].Leave()) })
	}
}

// countingDown is the whole life of a latch, with an operation for each caller.
func countingDown(t *experiment.T, name string, c []recipeCaller) func() {
	latch := recipes.NewLatch(c[0].session, name, nil)
	return func() {
		t.Check(latch.Set(t, len(c)))
		t.Together(len(c), func(i int) { t.Check(recipes.NewLatch(c[i].session, name, nil).CountDown(t, fmt.Sprint(i))) })
		t.Check(latch.Wait(t))
		t.Check(latch.Delete(t))
	}
}
