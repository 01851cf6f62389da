//go:build unix

package supervisor

import (
	"encoding/gob"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"syscall"
	"time"
)

// LookPath returns the Path of a Command, as a shell finds it.
func LookPath(name string) (string, error) {
	c := exec.Command(name)
	if errors.Is(c.Err, exec.ErrDot) { // PATH has a relative directory, such as node_modules/.bin
		return c.Path, nil
	}
	return c.Path, c.Err
}

// Run runs a command, and passes the forwardedSignals on to it. After a normal end, Run leaves other processes alone. If
// the command was interrupted by TERM, INT, Stop or an Action, or died of a signal, Run returns only when all descendants
// have ended. The error is a *DiedError, or says why the command did not start.
//
// The caller must start no other process meanwhile: Run could mistake it for an orphan of a dead supervisor.
func Run(c Command) (Result, error) { return run(c, becomeSubreaper() && hasProcfs()) }

// run is Run with a supervisor in a separate process, or in a goroutine.
func run(c Command, separate bool) (Result, error) {
	signals := make(chan os.Signal, signalBuffer)
	catch(signals, forwardedSignals...)
	where := c.place(separate)
	if where != callersGroup || !separate { // TSTP would stop the caller without the command, or with the supervisor
		catch(signals, syscall.SIGTSTP)
	}
	defer signal.Stop(signals)
	ours, theirs, err := socketPair()
	if err != nil {
		return Result{}, fmt.Errorf("start the supervisor: %w", err)
	}
	defer ours.Close()
	j := &job{Command: c, placement: where, signals: signals, requests: gob.NewEncoder(ours)}
	if !separate {
		go serve(theirs, c.Stdin)
	} else if j.process, err = startProcess(theirs, c.Stdin, where); err != nil {
		return Result{}, fmt.Errorf("start the supervisor: %v", err) // not to be taken for an error of the command
	}
	if where == callersGroup {
		c.Terminal.reset()
	}
	j.states = receive[state](gob.NewDecoder(ours))
	j.send(spec{
		Path: c.Path, Args: c.Args, Env: c.Env,
		Placement: where, AwaitGroup: c.AwaitGroup, Notices: c.Notices,
		Margin: c.Margin, Grace: c.Grace, Expiry: j.expiry(), CallerPID: os.Getpid(),
	})
	j.await()
	if j.died != nil {
		return j.result(), j.died
	}
	j.awaitLateSignal()
	j.dismiss()
	return j.result(), j.state.startError(c.Path)
}

// place chooses the command's process group.
func (c Command) place(separate bool) placement {
	switch {
	case c.Terminal == nil:
		return ownGroup
	case separate:
		return callersGroup
	case c.AwaitGroup || c.Stdin == nil:
		// A goroutine finds the descendants only by their group. In the caller's session, a prompt on /dev/tty would stop
		// that group for ever. In a new session the prompt fails, and standard input still works.
		return ownSession
	}
	return callersGroup // for the sake of an interactive command, its descendants stay unknown
}

// job is the caller's side of a running command. The goroutine of Run owns it.
type job struct {
	Command
	placement placement
	process   *supervisorProcess // nil if the supervisor is a goroutine
	signals   <-chan os.Signal
	requests  *gob.Encoder
	states    <-chan state

	state        state
	interrupted  bool          // the normal end does not count
	askedToEnd   bool          // see Result.Interrupted
	waitingSince time.Duration // when the interrupted command left processes behind, or 0
	announced    bool          // Waiting has received the processes
	survivors    []Process
	died         *DiedError
}

// await keeps the supervisor informed until the job is done.
func (j *job) await() {
	var lost <-chan struct{}
	if j.Lease != nil {
		lost = j.Lease.Context().Done()
	}
	for !j.done() {
		select {
		case s, ok := <-j.states:
			if !ok {
				j.states, j.died = nil, &DiedError{j.process.wait()}
				s = state{Exited: true, Ended: true, Status: killedStatus, Action: j.state.Action, Remaining: j.state.Remaining}
			}
			j.observe(s)
		case s := <-j.signals:
			j.handleSignal(s.(syscall.Signal))
		case <-j.Stop:
			j.Stop = nil
			j.forward(request{Signal: syscall.SIGTERM})
		case <-lost:
			lost = nil
			j.send(request{Expiry: j.expiry()})
		case <-time.After(j.pollDelay()):
			j.send(request{Expiry: j.expiry()})
			if j.state.Unstoppable && mayInclude(j.process.descendants(), isStoppedInOurGroup) {
				continueGroup()
			}
		}
		if j.died != nil {
			j.state.Empty = j.process.killOrphans()
		}
		if j.interrupted && j.state.Exited && !j.state.Empty {
			j.inspectRemaining()
		}
	}
}

// awaitLateSignal waits for Command.SignalWait, if the command has died of a signal whose cause is unknown.
func (j *job) awaitLateSignal() {
	status := j.state.Status
	if j.SignalWait == 0 || j.state.Action != None || !status.Signaled() || !asksToEnd(status.Signal()) {
		return
	}

	timeout := time.After(j.SignalWait)
	for !j.askedToEnd {
		select {
		case s := <-j.signals:
			j.askedToEnd = asksToEnd(s.(syscall.Signal))
		case <-j.Stop:
			j.askedToEnd = true
		case <-timeout:
			return
		}
	}
}

func (j *job) done() bool {
	return j.state.Empty || j.state.Ended && (!j.interrupted || len(j.survivors) > 0)
}

func (j *job) result() Result {
	return Result{
		Status:    j.state.Status,
		Action:    j.state.Action,
		Remaining: j.state.Remaining,
		Suspended: j.state.Suspended,
		Survivors: j.survivors,

		Interrupted: j.askedToEnd,
	}
}

// observe notes a new state, and whether it shows an interruption.
func (j *job) observe(s state) {
	if s.Unstoppable && !j.state.Unstoppable {
		signal.Ignore(stopSignals...) // a prompt in the background stops the group again and again
		continueGroup()
	}
	j.state = s
	if s.Ended { // Ctrl-C also reaches the command directly, and its end can overtake the caller's copy of the signal
		flushSignals(j.signals, j.handleSignal)
	}
	if j.died != nil || s.Action != None || s.Status.Signaled() {
		j.interrupted = true
	}
}

// handleSignal acts on a signal that the caller has caught.
func (j *job) handleSignal(s syscall.Signal) {
	sharesGroup := j.placement == callersGroup
	switch {
	case s != syscall.SIGTSTP:
		sentToGroup := sharesGroup && j.Terminal.claim(s)
		j.forward(request{Signal: s, SentToGroup: sentToGroup})
	case sharesGroup: // the caller does not stop, so no shell would continue the command
		continueGroup()
	}
}

// continueGroup continues the caller's process group. A shell does not do that for a job that it sees running.
func continueGroup() {
	_ = syscall.Kill(0, syscall.SIGCONT) // a process may continue its own group
}

func isStoppedInOurGroup(p Process) bool { return p.stopped && p.group == syscall.Getpgrp() }

// forward completes and sends a request with a signal.
func (j *job) forward(r request) {
	j.askedToEnd = j.askedToEnd || asksToEnd(r.Signal)
	if r.Signal == syscall.SIGTERM || r.Signal == syscall.SIGINT {
		j.interrupted = true
		r.TerminateAll = j.announced
	}
	r.Expiry = j.expiry()
	j.send(r)
}

func (j *job) send(message any) {
	if j.process != nil {
		j.process.resume()
	}
	_ = j.requests.Encode(message) // if the supervisor is dead, states is closed
}

// expiry reads the clock before the lease, so that a delay between the two makes the result earlier.
func (j *job) expiry() time.Duration {
	if j.Lease == nil {
		return never
	}
	return now() + j.Lease.Remaining()
}

// pollDelay returns when to tell the supervisor of renewals. That happens more often as its next action comes closer.
func (j *job) pollDelay() time.Duration {
	switch {
	case j.waitingSince != 0 && (j.died != nil || j.state.Action == Killed):
		return boundedDelay(now() - j.waitingSince)
	case j.Lease == nil || j.state.Action == Killed:
		return maxDelay
	case j.state.Action == Terminated:
		return boundedDelay((j.Lease.Remaining() - j.Margin) / 4)
	}
	return boundedDelay((j.Lease.Remaining() - j.Margin - j.Grace) / 4)
}

// settleTime is how long processes may outlive an interrupted command before they are reported.
const settleTime = 250 * time.Millisecond

// inspectRemaining reports the processes that outlive an interrupted command. It gives them up if the lease is lost
// and none of them can be killed, because waiting then protects nothing.
func (j *job) inspectRemaining() {
	if j.waitingSince == 0 {
		j.waitingSince = now()
	}
	announce := j.Waiting != nil && !j.announced
	lost := j.Lease != nil && j.Lease.Remaining() == 0
	if j.process == nil || now()-j.waitingSince < settleTime || !announce && !lost {
		return
	}
	remaining := slices.DeleteFunc(j.process.descendants(), func(p Process) bool { return p.zombie })
	switch {
	case len(remaining) == 0:
	case lost && j.state.Ended && !slices.ContainsFunc(remaining, Process.killable):
		j.survivors = remaining
	case announce:
		j.Waiting <- remaining
		j.announced = true
	}
}

// dismiss ends the supervisor, and waits for it.
func (j *job) dismiss() {
	j.send(request{Dismiss: true})
	for range j.states {
	}
	if j.process != nil {
		j.process.wait()
	}
}
