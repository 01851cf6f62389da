//go:build unix

package supervisor

import (
	"os"
	"os/signal"
	"syscall"
	"time"
)

// signalBuffer bounds the signals that are caught but not yet handled.
const signalBuffer = 16

// forwardedSignals are passed on from the caller to the command.
var forwardedSignals = []os.Signal{
	syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2,
}

// stopSignals are those of job control.
var stopSignals = []os.Signal{syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU}

// catch is signal.Notify for those of the signals that this process does not ignore. So the command inherits an ignored
// signal, as under nohup. That works for HUP, INT and the stopSignals. For the other signals, Go installs a handler before
// main, and does not tell what it has replaced.
func catch(caught chan<- os.Signal, signals ...os.Signal) {
	var self Process // signal.Ignored does not know of inherited stopSignals
	if hasProcfs() {
		self, _ = readProcess(os.Getpid())
	}
	for _, s := range signals {
		if !signal.Ignored(s) && !self.ignored.has(s.(syscall.Signal)) {
			signal.Notify(caught, s)
		}
	}
}

// flushSignals handles the signals that were sent to this process before the call, but may not have reached their
// channel yet. Pending signals arrive in the order of their numbers, so a harmless one with a high number marks the end.
func flushSignals(caught <-chan os.Signal, handle func(syscall.Signal)) {
	marker := make(chan os.Signal, 1)
	signal.Notify(marker, syscall.SIGWINCH)
	if syscall.Kill(os.Getpid(), syscall.SIGWINCH) == nil {
		<-marker
	}
	signal.Stop(marker) // waits for deliveries that have begun
	for range len(caught) {
		handle((<-caught).(syscall.Signal))
	}
}

// relay hands the signals that the supervisor's process gets to the caller, for whom a command's `kill $PPID` is meant.
// The zero value relays nothing.
type relay struct {
	callerPID int
	signals   chan os.Signal
	// These say until when the last relayed, and the last admitted, signal of each number is recent.
	relayed, admitted map[syscall.Signal]time.Duration
}

// duplicateWindow is the time within which a signal to the caller and the same signal to the supervisor count as one.
// systemctl stop and kill $(pidof …) signal both.
const duplicateWindow = 100 * time.Millisecond

func newRelay(callerPID int) relay {
	r := relay{callerPID: callerPID, signals: make(chan os.Signal, signalBuffer)}
	r.relayed, r.admitted = map[syscall.Signal]time.Duration{}, map[syscall.Signal]time.Duration{}
	catch(r.signals, forwardedSignals...)
	return r
}

func (r *relay) send(s syscall.Signal) {
	r.relayed[s] = now() + duplicateWindow
	if os.Getppid() == r.callerPID {
		_ = syscall.Kill(r.callerPID, s) // fails if the caller has just died
	}
}

// isRecent reports whether the supervisor has just got the signal itself.
func (r *relay) isRecent(s syscall.Signal, at time.Duration) bool { return at < r.relayed[s] }

// admit reports whether the command gets a signal that the caller passes on. It refuses a duplicate due to the relay.
func (r *relay) admit(s syscall.Signal, at time.Duration) bool {
	if r.signals == nil {
		return true
	}
	if r.isRecent(s, at) && at < r.admitted[s] {
		delete(r.relayed, s)
		return false
	}
	r.admitted[s] = at + duplicateWindow
	return true
}
