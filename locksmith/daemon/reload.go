package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/agent"
	"github.com/coordd/coordd/locksmith/internal/control"
	"github.com/coordd/coordd/locksmith/internal/host"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
)

const (
	// settleTime is how long changed files must stay the same before the agent uses them unasked. A file that is being
	// written may be valid, and lack its windows.
	settleTime = time.Second
	// retryTime is how long the agent waits before it tries settings again that are valid but did not work.
	retryTime = 10 * time.Second
	// reloadTimeout is below the time that systemd gives a reload.
	reloadTimeout = time.Minute
)

// Reload makes the running agent read its settings now.
func Reload(ctx context.Context, in config.Input, out io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, reloadTimeout)
	defer cancel()
	report, err := control.Reload(ctx, in.Environ)
	if err != nil {
		return fmt.Errorf("locksmithd: %w; run this as root, and see: systemctl status locksmithd", err)
	}
	return printReport(out, report)
}

// reloader keeps the setup of the agent up to date with its files. It may be used concurrently.
type reloader struct {
	input   config.Input
	version string // of the program
	log     *slog.Logger
	// serve adapts what runs beside the agent to a setup. It is called with mu held.
	serve func(*agentSetup) error

	current atomic.Pointer[agentSetup] // of the last valid settings

	mu      sync.Mutex
	seen    reading   // what the files said last
	triedAt time.Time // when seen was last tried
	invalid error     // why current is not the setup of seen; nil: it is
	retired []*store  // of earlier setups; the agent may still have a slot there
}

// reading is the result of reading all settings once.
type reading struct {
	config   config.Config
	login    login
	hostname string // of the system: the default of a setting
	warnings []string
	dropped  []string // see [config.Loaded]
	err      error
}

func read(in config.Input) reading {
	loaded, err := config.Load(in)
	if err != nil {
		return reading{err: err}
	}
	return readingOf(loaded)
}

func readingOf(loaded *config.Loaded) reading {
	r := reading{config: loaded.Config, warnings: loaded.Warnings, dropped: loaded.Dropped}
	r.hostname, _ = os.Hostname() // the setup reports the error
	r.login, r.err = loginOf(&loaded.Config)
	return r
}

func (r *reading) equal(other *reading) bool {
	return fmt.Sprint(r.err) == fmt.Sprint(other.err) && r.hostname == other.hostname && slices.Equal(r.warnings, other.warnings) &&
		reflect.DeepEqual(r.config, other.config) && reflect.DeepEqual(r.login, other.login)
}

func (r *reloader) newSetup(from reading, earlier *agentSetup, open func(login) (*store, error)) (*agentSetup, error) {
	p, err := newAgentSetup(&from.config, r.log, earlier, open)
	if err == nil {
		p.Version = r.version
		p.DroppedSettings = from.dropped
		p.warnings = from.warnings
	}
	return p, err
}

// start makes the first setup. A store that does not answer the login is no reason to end: an agent that does not
// run reports nothing.
func (r *reloader) start(loaded *config.Loaded) (p *agentSetup, err error) {
	r.seen = readingOf(loaded)
	if p, err = r.newSetup(r.seen, nil, openStore); errors.Is(err, errNoLogin) {
		unanswered := err
		if p, err = r.newSetup(r.seen, nil, openStoreUnanswered); err == nil {
			p.Log.Warn("retrying", "error", unanswered)
		}
	}
	r.current.Store(p)
	return p, err
}

// reload applies the files now. It returns why they are invalid.
func (r *reloader) reload() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := read(r.input); r.invalid != nil || !now.equal(&r.seen) {
		r.try(now)
	}
	return r.invalid
}

// refresh applies the files if they have changed and are at rest. It returns the setup to use, and why that is not
// the one of the files.
func (r *reloader) refresh() (*agentSetup, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := read(r.input)
	if !now.equal(&r.seen) {
		time.Sleep(settleTime)
		if again := read(r.input); !again.equal(&now) {
			return r.current.Load(), fmt.Errorf("the files have changed twice within %v", human.Duration(settleTime))
		}
		r.try(now)
	} else if r.invalid != nil && time.Since(r.triedAt) >= retryTime {
		r.try(now)
	}
	return r.current.Load(), r.invalid
}

func (r *reloader) try(now reading) {
	err := now.err
	if err == nil {
		err = r.apply(now)
	}
	switch {
	case err == nil:
		p := r.current.Load()
		for _, warning := range slices.Concat(now.warnings, missingPrograms(p.Settings)) {
			p.Log.Warn(warning)
		}
		p.Log.Info("reloaded the settings")
	case fmt.Sprint(r.invalid) == err.Error(): // it has been logged
	case errors.Is(err, errNoLogin):
		r.current.Load().Log.Warn("retrying", "error", err)
	default:
		r.current.Load().Log.Error("the new settings are invalid; keeping the last valid ones, and beginning no reboot", "error", err)
	}
	r.seen, r.triedAt, r.invalid = now, time.Now(), err
	select {
	case r.current.Load().host.Changed <- struct{}{}: // wakes the agent
	default:
	}
}

// apply makes a reading the current settings. After an error nothing has changed.
func (r *reloader) apply(now reading) error {
	old := r.current.Load()
	next, err := r.newSetup(now, old, openStore)
	if err != nil {
		return err
	}
	unused := old.store
	if err = r.serve(next); err == nil {
		r.current.Store(next)
	} else {
		unused = next.store
	}
	if next.store != old.store {
		r.retired = append(r.retired, unused)
	}
	return err
}

// latest is [agent.Config.Latest].
func (r *reloader) latest(inUse *slots.Group) *agent.Config {
	p, invalid := r.refresh()
	r.closeRetired(inUse, p.store)
	if invalid == nil {
		return &p.Config
	}
	c, why := p.Config, whyInvalid(invalid)
	c.Machine, c.Notes = blockedHost{p.host, why}, append(slices.Clone(c.Notes), why.String())
	return &c
}

// closeRetired closes the clients of earlier settings, except those that the agent uses or is about to use.
func (r *reloader) closeRetired(inUse *slots.Group, next *store) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.retired = slices.DeleteFunc(r.retired, func(s *store) bool {
		if s == next || inUse != nil && s.group == inUse {
			return false
		}
		s.close()
		return true
	})
}

// whyInvalid is the reason against a reboot with invalid settings. The agent would not start after it, so the machine
// would keep its slot. And the invalid setting may be a blackout.
func whyInvalid(err error) reason.Reason {
	text := line.Of(strings.ReplaceAll(err.Error(), "\n", "; "), maxLine/2)
	if errors.Is(err, errNoLogin) {
		return reason.Reason{Code: reason.Settings, Detail: text}
	}
	return reason.Reason{Code: reason.Settings, Detail: "the agent keeps its last valid settings and begins no reboot, because of: " + text}
}

// blockedHost is a host with one more reason against a reboot.
type blockedHost struct {
	*host.Host
	why reason.Reason
}

// Blocks returns that reason, and those of the blockers.
func (h blockedHost) Blocks(ctx context.Context, asked []rules.Rule) reason.List {
	return append(reason.List{h.why}, h.Host.Blocks(ctx, asked)...)
}
