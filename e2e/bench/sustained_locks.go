package main

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/recipes"
)

// lockTimeout is how long a lock of a sustained run may take before it counts as failed. Nobody else wants its name.
const lockTimeout = 30 * time.Second

// lockFromGo has as many goroutines and clients as the row "headline: 64 free locks".
func (r *sustainedRun) lockFromGo(t *experiment.T) {
	clients := make([]*clientv3.Client, freeLockClients)
	for i := range clients {
		clients[i] = must.Get(recipes.Connect(t, r.credentials))
		t.Cleanup(func() { clients[i].Close() })
	}

	t.Together(freeLockGoroutines, func(i int) {
		for !r.over() {
			t.Check(t.Err())

			ctx, cancel := context.WithTimeout(t, lockTimeout)
			r.goLocks.count(recipes.WithLock(ctx, clients[i%len(clients)], lockPrefix+rand.Text(), noWork))
			cancel()
		}
	})
}

// lockFromPython runs the script whose first lines explain the arguments.
func (r *sustainedRun) lockFromPython(t *experiment.T) {
	const threads = "16"
	seconds := fmt.Sprint((r.length - r.elapsed()).Seconds())
	cmd := exec.CommandContext(t, "python3", "e2e/bench/workers/sustained.py", lockPrefix, threads, seconds, fmt.Sprint(lockTimeout.Seconds()))
	cmd.Env = append(os.Environ(), "PYTHONPATH=recipes/python", "COORDD_CREDENTIALS="+r.credentials)
	cmd.Stderr = os.Stderr
	lines := bufio.NewScanner(must.Get(cmd.StdoutPipe()))
	t.Check(cmd.Start())

	for lines.Scan() {
		var counts lockCounts
		t.Check(json.Unmarshal(lines.Bytes(), &counts))
		r.pythonLocks.set(counts)
	}
	experiment.Step("Python", cmd.Wait())
}

// lockCounts says how the locks of one language have gone so far.
type lockCounts struct {
	Locks      int64  `json:"locks"` // taken and released
	Failures   int64  `json:"failures"`
	FirstError string `json:"first_error"`
}

// tally holds lockCounts for several goroutines.
type tally struct {
	mu     sync.Mutex
	counts lockCounts
}

func (t *tally) count(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if err == nil {
		t.counts.Locks++
		return
	}
	t.counts.Failures++
	t.counts.FirstError = cmp.Or(t.counts.FirstError, err.Error())
}

func (t *tally) set(counts lockCounts) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts = counts
}

func (t *tally) get() lockCounts {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.counts
}

// check returns an error if a lock has failed, or if there was none.
func (t *tally) check(language string) error {
	counts := t.get()
	if counts.Failures > 0 {
		return fmt.Errorf("%d locks of %s have failed, the first with: %s", counts.Failures, language, counts.FirstError)
	}
	if counts.Locks == 0 {
		return fmt.Errorf("%s has had no lock", language)
	}
	return nil
}
