package play

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"syscall"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

// The states of a worker.
const (
	waits  = "waits"  // for the lock
	works  = "works"  // it has read the total and will write it
	paused = "paused" // stopped by SIGSTOP
)

const (
	othersBook = 2 // how many bookings other workers make before a paused worker continues
	maxEntries = 7
)

// Ledger is the resource that the workers' lock protects: a total that each worker in turn increases by one. It checks
// fencing tokens, unless the user turns that off. Playground.mu guards it.
type Ledger struct {
	Tokens  bool      `json:"tokens"` // whether the ledger checks tokens
	Total   int       `json:"total"`
	Booked  int       `json:"booked"` // accepted bookings; the total should equal this
	Workers []*Worker `json:"workers"`
	Entries []Entry   `json:"entries"`           // the latest ones
	Verdict *Event    `json:"verdict,omitempty"` // what happened to the last paused worker

	record  *recorder
	close   context.CancelFunc // kills the workers
	guard   *fence.Guard
	pause   bool    // pause the next worker that reads the total
	sleeper *Worker // the paused one, if any
	wakeAt  int     // it continues after so many bookings
}

// Worker is a process that runs [Work].
type Worker struct {
	Name  string `json:"name"`
	State string `json:"state"`

	process *os.Process
}

// Entry is an attempt to write the total.
type Entry struct {
	Worker  string `json:"worker"`
	Token   int64  `json:"token"`
	Total   int    `json:"total"`   // the total that the worker tried to write
	Verdict string `json:"verdict"` // booked, refused or damage
}

// startLedger starts three workers with an empty ledger.
func (p *Playground) startLedger(tokens bool) error {
	ctx, cancel := context.WithCancel(p.ctx)
	l := &Ledger{Tokens: tokens, record: p.record, close: cancel, guard: fence.NewGuard(recipes.DefaultLockPrefix + "/" + lockName)}
	for _, name := range []string{"w1", "w2", "w3"} {
		cmd := exec.CommandContext(ctx, p.config.Worker[0], slices.Concat(p.config.Worker[1:], []string{name}, p.endpoints())...)
		answers, errIn := cmd.StdinPipe()
		requests, errOut := cmd.StdoutPipe()
		alive, err := local.Start(cmd, nil)
		if err := errors.Join(errIn, errOut, err); err != nil {
			cancel()
			return fmt.Errorf("playground: start a worker: %w", err)
		}
		w := &Worker{name, waits, cmd.Process}
		l.Workers = append(l.Workers, w)
		p.spawn(func() {
			p.serveWorker(l, w, requests, answers)
			<-alive.Done()
			if ctx.Err() == nil {
				p.record.addEvent(bad, "The process of %s has ended (%s). Stop the workers and start them again.", name, cmd.ProcessState)
			}
		})
	}
	p.setLedger(l) // only now: the page expects its workers
	return nil
}

// setLedger replaces the ledger, and kills the workers of the old one. l may be nil.
func (p *Playground) setLedger(l *Ledger) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if old := p.now.Ledger; old != nil {
		old.close()
	}
	p.now.Ledger = l
}

// pauseWorker pauses the next worker that gets the lock, until it has lost the lock and other workers have booked.
func (p *Playground) pauseWorker() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	l := p.now.Ledger
	if l == nil {
		return errors.New("no worker runs: start them first")
	}
	if l.pause || slices.ContainsFunc(l.Workers, func(w *Worker) bool { return w.State == paused }) {
		return errors.New("a worker is paused already")
	}
	l.pause = true
	return nil
}

// serveWorker answers the requests of a worker until it ends.
func (p *Playground) serveWorker(l *Ledger, w *Worker, requests io.Reader, answers io.Writer) {
	for in := json.NewDecoder(requests); ; {
		var r ledgerRequest
		if in.Decode(&r) != nil {
			return
		}
		p.mu.Lock()
		answer := ledgerAnswer{Total: l.Total, Refused: l.Tokens && l.guard.Advance(r.Token) != nil}
		if r.Write {
			l.write(w, r.Token, r.Total, answer.Refused)
		} else if !answer.Refused {
			l.read(w, r.Token)
		}
		p.mu.Unlock()
		if json.NewEncoder(answers).Encode(answer) != nil {
			return // the process has ended
		}
	}
}

// read notes that the worker with the lock has read the total.
func (l *Ledger) read(w *Worker, token fence.Token) {
	w.State = works
	if l.pause {
		l.pause = false
		w.State = paused
		_ = w.process.Signal(syscall.SIGSTOP) // fails only if the process has ended
		l.Verdict = l.record.addEvent(act, "%s has the lock with token %d, has read the total %d, and is paused now. A long garbage collection or a frozen virtual machine does the same.", w.Name, token.Fields().Revision, l.Total)
		l.sleeper, l.wakeAt = w, l.Booked+othersBook
	}
}

// write sets the total, unless the ledger has refused the token.
func (l *Ledger) write(w *Worker, token fence.Token, total int, refused bool) {
	entry := Entry{Worker: w.Name, Token: token.Fields().Revision, Total: total, Verdict: "booked"}
	switch {
	case refused:
		entry.Verdict = "refused"
		l.Verdict = l.record.addEvent(good, "The ledger refuses what %s writes: token %d is older than one that it has seen. Nothing is lost.", w.Name, entry.Token)
	case total <= l.Total:
		entry.Verdict = "damage"
		l.Verdict = l.record.addEvent(bad, "The ledger does not compare tokens and accepts what %s writes. The total goes from %d to %d: the bookings in between are lost.", w.Name, l.Total, total)
	case w.State == paused:
		l.Verdict = l.record.addEvent(info, "%s wakes up and still has the lock.", w.Name)
	}
	w.State = waits
	l.Entries = appendLatest(l.Entries, maxEntries, entry)
	if !refused {
		l.Total = total
		l.Booked++
	}
	if w := l.sleeper; w != nil && l.Booked >= l.wakeAt {
		l.sleeper = nil
		l.Verdict = l.record.addEvent(info, "%s did not renew its lease, so the lock went to other workers, and they have booked. %[1]s wakes up now, knows nothing of that, and writes.", w.Name)
		_ = w.process.Signal(syscall.SIGCONT) // fails only if the process has ended
	}
}
