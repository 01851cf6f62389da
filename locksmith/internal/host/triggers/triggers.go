// Package triggers asks whether this machine needs a reboot, and for which kernel or system.
//
// A trigger is one source of that answer: a sentinel file, a sentinel command, update_engine, needrestart or dnf. A sentinel says
// yes by existing, or by exiting with 0. A yes is a [Request]. The agent's package trigger merges the requests, and decides on them.
package triggers

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/boot"
	"github.com/coordd/coordd/locksmith/internal/host/command"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/recipes/human"
)

const (
	maxText = 16 << 10 // bytes that are read from a file: its text is only for display
	maxWhy  = 300      // bytes of a reason
)

// Request is a request for a reboot. The zero Request asks for none.
type Request struct {
	Why  string          // one line of at most 300 bytes
	Made time.Time       // when it was last made; zero: unknown
	For  machine.Release // the kernel or system that the reboot must start instead of the running one, if the trigger knows
	// EndsWithReboot says that the request must be gone after the reboot. It is set for the sentinel command and a full reboot.
	EndsWithReboot bool
}

// Triggers are those that the settings turn on. Only one goroutine may use them, beside the one of Listen.
type Triggers struct {
	// Changed gets a value when a trigger signals that Wanted may have a new answer. Files and commands do not signal changes.
	Changed chan struct{}

	settings    *config.Config
	boots       boot.Tracker
	engine      *updateEngine
	needrestart needrestart
	dnf         dnf
}

// New returns the triggers of a valid configuration.
func New(c *config.Config, boots boot.Tracker, log *slog.Logger) *Triggers {
	changed := make(chan struct{}, 1)
	return &Triggers{
		Changed:     changed,
		settings:    c,
		boots:       boots,
		engine:      &updateEngine{changed: changed, log: log, signals: make(chan signal, maxQueuedSignals)},
		needrestart: needrestart{log: log},
	}
}

// Follow makes t the successor of the triggers of earlier settings: it shares what those have heard from update_engine,
// and their channel Changed. Call it before t is used.
func (t *Triggers) Follow(earlier *Triggers) {
	t.engine, t.Changed = earlier.engine, earlier.Changed
}

// ForgetAnswers makes Wanted ask needrestart and dnf again, even if their last answers are recent.
func (t *Triggers) ForgetAnswers() {
	t.needrestart.since, t.dnf.since = time.Time{}, time.Time{}
}

// Wanted asks all triggers, one after another. Each reason begins with the name of its trigger. If a
// trigger fails or its answer is invalid, that is an error and never a request. The requests of the
// others are valid then.
func (t *Triggers) Wanted(ctx context.Context) (requests []Request, err error) {
	c := &t.settings.Triggers
	ask := func(name string, wanted func(context.Context) (Request, error)) {
		if r, failed := wanted(ctx); failed != nil {
			err = errors.Join(err, fmt.Errorf("trigger: %s: %w", name, failed))
		} else if r.Why != "" {
			r.Why = name + ": " + r.Why
			if t.settings.Reboot.Method == config.MethodSoftReboot { // which keeps the kernel on purpose
				r.For, r.EndsWithReboot = machine.Release{}, false
			}
			requests = append(requests, r)
		}
	}
	if c.SentinelFile != "" {
		ask("sentinel file "+c.SentinelFile, t.askSentinelFile)
	}
	if c.UpdateEngine {
		ask("update_engine", t.engine.Wanted)
	}
	if len(c.SentinelCommand) > 0 {
		ask("sentinel command "+c.SentinelCommand[0], t.askSentinelCommand) // the arguments may be secret
	}
	if c.Needrestart {
		ask("needrestart", t.needrestart.Wanted)
	}
	if c.DNF {
		ask("dnf", t.askDNF)
	}
	return requests, err
}

// triggerTimeout is long, because needrestart reads every kernel image of the machine.
const triggerTimeout = time.Minute

// run runs a program with a limit for its time and for its output.
func run(ctx context.Context, argv []string) (command.Result, error) {
	ctx, cancel := human.WithTimeout(ctx, triggerTimeout)
	defer cancel()
	r, err := command.Run(ctx, argv, command.Options{})
	if err == nil && len(r.Stdout) >= command.MaxOutput {
		err = errors.New("its output is too long")
	}
	return r, err
}
