package play

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/coordd/coordd/cmd/local"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/fence/fencehttp"
)

// The states of a worker.
const (
	waits  = "waits"  // for the lock
	works  = "works"  // it has read the total and will write it
	paused = "paused" // stopped by SIGSTOP
)

// othersBook is how many bookings other workers make before a paused worker continues.
const othersBook = 2

// ledger is the resource that the workers' lock protects: a total that each worker in turn increases by one. It checks
// fencing tokens, unless the user turns that off.
type ledger struct {
	*Playground
	command []string

	mu      sync.Mutex
	workers []*worker
	guard   *fence.Guard
	view    LedgerView
	pause   bool    // pause the next worker that reads the total
	sleeper *worker // the paused one, if any
	wakeAt  int     // it continues after so many bookings
}

// worker is a worker process.
type worker struct {
	WorkerView
	cmd *exec.Cmd
}

// LedgerView is what the page shows about the workers.
type LedgerView struct {
	Tokens  bool         `json:"tokens"` // whether the ledger checks tokens
	Total   int          `json:"total"`
	Booked  int          `json:"booked"` // accepted bookings; the total should equal this
	Workers []WorkerView `json:"workers"`
	Entries []EntryView  `json:"entries"`           // the latest ones
	Verdict *Event       `json:"verdict,omitempty"` // what happened to the last paused worker
}

// WorkerView is one worker.
type WorkerView struct {
	Name  string `json:"name"`
	PID   int    `json:"pid"`
	State string `json:"state"`
}

// EntryView is an attempt to write the total.
type EntryView struct {
	Worker  string `json:"worker"`
	Token   int64  `json:"token"`
	Total   int    `json:"total"`   // the total that the worker tried to write
	Verdict string `json:"verdict"` // booked, refused or damage
}

const mostEntries = 7

// start starts three workers with an empty ledger.
func (l *ledger) start(tokens bool) error {
	l.close()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.view = LedgerView{Tokens: tokens}
	l.guard = fence.NewGuard(recipes.DefaultLockPrefix + "/" + lockName)
	for _, name := range []string{"w1", "w2", "w3"} {
		arguments := slices.Concat(l.command[1:], []string{name, l.URL + "ledger"}, l.endpoints())
		w := &worker{WorkerView{Name: name, State: waits}, exec.Command(l.command[0], arguments...)}
		w.cmd.SysProcAttr = local.Apart()
		if err := w.cmd.Start(); err != nil {
			return fmt.Errorf("playground: start a worker: %w", err)
		}
		w.PID = w.cmd.Process.Pid
		l.workers = append(l.workers, w)
	}
	return nil
}

// close kills the workers.
func (l *ledger) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, w := range l.workers {
		w.cmd.Process.Kill() // fails only if the process has ended
		w.cmd.Wait()
	}
	l.workers, l.pause, l.sleeper = nil, false, nil
}

// pauseNext pauses the next worker that gets the lock, until it has lost the lock and other workers have booked.
func (l *ledger) pauseNext() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.workers) == 0 {
		return errors.New("no worker runs: start them first")
	}
	if l.pause || slices.ContainsFunc(l.workers, func(w *worker) bool { return w.State == paused }) {
		return errors.New("a worker is paused already")
	}
	l.pause = true
	return nil
}

// ServeHTTP lets the workers read and write the total.
func (l *ledger) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := l.serve(w, r); err != nil {
		http.Error(w, err.Error(), fencehttp.Status(err))
	}
}

func (l *ledger) serve(answer io.Writer, r *http.Request) error {
	token, err := fence.Parse(r.Header.Get(fencehttp.Header))
	if err != nil {
		return err
	}
	query := r.URL.Query()
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.workers, func(w *worker) bool { return strconv.Itoa(w.PID) == query.Get("process") })
	if i < 0 { // a request can arrive after its worker was killed
		return fmt.Errorf("process %q is no worker", query.Get("process"))
	}
	total, err := strconv.Atoi(query.Get("total"))
	if err != nil && r.Method == http.MethodPost {
		return fmt.Errorf("the total is a number: %w", err)
	}
	var refusal error
	if l.view.Tokens {
		refusal = l.guard.Advance(token)
	}
	if r.Method == http.MethodPost {
		l.write(l.workers[i], token, total, refusal != nil)
	} else if refusal == nil {
		fmt.Fprint(answer, l.read(l.workers[i], token))
	}
	return refusal
}

// read returns the total to the worker that holds the lock. The caller holds mu.
func (l *ledger) read(w *worker, token fence.Token) int {
	w.State = works
	if l.pause {
		l.pause = false
		w.State = paused
		w.cmd.Process.Signal(syscall.SIGSTOP) // fails only if the process has ended
		l.view.Verdict = l.record.verdict(act, fmt.Sprintf("%s has the lock with token %d, has read the total %d, and is paused now. A long garbage collection or a frozen virtual machine does the same.", w.Name, token.Fields().Revision, l.view.Total))
		l.sleeper, l.wakeAt = w, l.view.Booked+othersBook
	}
	return l.view.Total
}

// write sets the total, unless the ledger has refused the token. The caller holds mu.
func (l *ledger) write(w *worker, token fence.Token, total int, refused bool) {
	wasPaused := w.State == paused
	w.State = waits
	entry := EntryView{Worker: w.Name, Token: token.Fields().Revision, Total: total, Verdict: "booked"}
	switch {
	case refused:
		entry.Verdict = "refused"
		l.view.Verdict = l.record.verdict(good, fmt.Sprintf("The ledger refuses what %s writes: token %d is older than one that it has seen. Nothing is lost.", w.Name, entry.Token))
	case total <= l.view.Total:
		entry.Verdict = "damage"
		l.view.Verdict = l.record.verdict(bad, fmt.Sprintf("The ledger does not compare tokens and accepts what %s writes. The total goes from %d to %d: the bookings in between are lost.", w.Name, l.view.Total, total))
	case wasPaused:
		l.view.Verdict = l.record.verdict(info, w.Name+" wakes up and still has the lock.")
	}
	l.view.Entries = append(slices.Clone(l.view.Entries), entry)
	l.view.Entries = l.view.Entries[max(0, len(l.view.Entries)-mostEntries):]
	if !refused {
		l.view.Total = total
		l.view.Booked++
	}
	if w := l.sleeper; w != nil && l.view.Booked >= l.wakeAt {
		l.sleeper = nil
		l.view.Verdict = l.record.verdict(info, fmt.Sprintf("%s did not renew its lease, so the lock went to other workers, and they have booked. %[1]s wakes up now, knows nothing of that, and writes.", w.Name))
		w.cmd.Process.Signal(syscall.SIGCONT)
	}
}

// look returns the current view, or nil while no worker runs.
func (l *ledger) look() *LedgerView {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.workers) == 0 {
		return nil
	}
	view := l.view
	for _, w := range l.workers {
		view.Workers = append(view.Workers, w.WorkerView)
	}
	return &view
}

const (
	lockName = "ledger"
	lockTTL  = 2 // seconds until a paused worker loses the lock
	workTime = 700 * time.Millisecond
)

// Work runs a worker: a process that takes turns with others on the ledger at a URL. While it holds the lock, it reads
// the total, works, and writes the total plus one. It repeats this until ctx ends.
func Work(ctx context.Context, name, ledger string, endpoints []string) error {
	client, err := newClient(endpoints...)
	if err != nil {
		return err
	}
	defer client.Close()
	options := recipes.SessionOptions{TTLSeconds: lockTTL, Identity: name}
	return recipes.Run(ctx, client, &options, func(ctx context.Context, s *recipes.Session) error {
		lock := recipes.NewMutex(s, lockName, nil)
		for {
			if err := lock.WithHold(ctx, func(ctx context.Context, _ *recipes.Hold) error {
				// A process that is paused just before the write cannot check its lock again. This worker never checks
				// it.
				return book(context.WithoutCancel(ctx), ledger)
			}); err != nil {
				return err
			}
		}
	})
}

// book increases the total by one. ctx carries the fencing token.
func book(ctx context.Context, ledger string) error {
	done := time.Now().Add(workTime)
	url := ledger + "?process=" + strconv.Itoa(os.Getpid())
	text, err := ask(ctx, http.MethodGet, url)
	if err != nil {
		return err
	}
	total, err := strconv.Atoi(text)
	if err != nil {
		return nil // the ledger refused the token: the lock is lost
	}
	time.Sleep(time.Until(done))
	_, err = ask(ctx, http.MethodPost, url+"&total="+strconv.Itoa(total+1))
	return err
}

func ask(ctx context.Context, method, url string) (answer string, err error) {
	request, err := http.NewRequestWithContext(ctx, method, url, nil)
	if err != nil {
		return "", err
	}
	response, err := (&http.Client{Transport: &fencehttp.Transport{}}).Do(request) // its errors name the URL
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return string(text), err
}
