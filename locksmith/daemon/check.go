package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/agent"
	"github.com/coordd/coordd/locksmith/internal/control"
	"github.com/coordd/coordd/locksmith/internal/host/alerts"
	"github.com/coordd/coordd/locksmith/internal/pipeline/admission"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/update"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/human"
)

// checkTimeout limits all checks together.
const checkTimeout = 2 * time.Minute

// slowCheck is when check says that it is waiting.
const slowCheck = 5 * time.Second

// Check has the running agent, or else this process, run all checks once. notes learns of a long wait.
func Check(ctx context.Context, in config.Input, out, notes io.Writer) error {
	slow := time.AfterFunc(slowCheck, func() {
		fmt.Fprintf(notes, "Still checking: a command or the store is slow. This takes at most %v.\n", human.Duration(checkTimeout))
	})
	defer slow.Stop()

	if in.HasOverrides() {
		return checkHere(ctx, out, in, "a flag or a variable gives a setting")
	}
	limited, cancel := context.WithTimeout(ctx, checkTimeout+reloadTimeout)
	defer cancel()
	report, err := control.Check(limited, in.Environ)
	switch {
	case err == nil:
		return printReport(out, report)
	case !errors.Is(err, control.ErrNoAgent):
		return fmt.Errorf("locksmithd: %w; see: systemctl status locksmithd", err)
	case errors.Is(err, fs.ErrPermission):
		return checkHere(ctx, out, in, "only root may ask it")
	}
	return checkHere(ctx, out, in, "none listens in "+control.DefaultDir)
}

// checkHere runs the checks in this process. why says why the agent does not.
func checkHere(ctx context.Context, out io.Writer, in config.Input, why string) error {
	loaded, err := config.Load(in)
	if err != nil {
		return err
	}
	say := sayTo(out)
	if loaded.Config.Strategy == config.StrategyOff {
		say("strategy", "off: nothing will reboot this machine")
		return nil
	}
	p, err := newAgentSetup(&loaded.Config, discardLog(), nil, openStore)
	if errors.Is(err, errNoLogin) {
		return fmt.Errorf("%w; %s", err, adviseOnSilence(&loaded.Config.Store))
	}
	if err != nil {
		return err
	}
	defer p.store.close()
	say("agent", "not asked: %s. These checks run outside its sandbox, and its settings may differ", why)
	p.warnings = loaded.Warnings
	p.check(ctx, out, nil)
	return nil
}

func discardLog() *slog.Logger { return slog.New(slog.DiscardHandler) }

// sayTo returns a function that writes one result as a line.
func sayTo(out io.Writer) func(what, format string, args ...any) {
	return func(what, format string, args ...any) {
		fmt.Fprintf(out, "%-10s %s\n", what, line.Of(fmt.Sprintf(format, args...), maxLine))
	}
}

// check writes one line for each result. ofAgent has the reasons in the status of the running agent.
func (p *agentSetup) check(ctx context.Context, out io.Writer, ofAgent reason.List) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	c, say := p.Settings, sayTo(out)
	for _, warning := range p.warnings {
		say("warning", "%s", warning)
	}
	bootID, err := p.host.BootID(ctx)
	if err != nil {
		bootID = "unknown: " + err.Error()
	}
	say("machine", "%s (%s), group %s, boot %s", p.Self.Hostname, p.Self.ID, c.Machine.Group, bootID)
	requests, err := p.host.Wanted(ctx)
	for _, r := range requests {
		say("wanted", "%s", r.Why)
	}
	if err != nil {
		say("wanted", "no answer: %v", err)
	} else if len(requests) == 0 {
		say("wanted", "no")
	}
	say("window", "%s", p.Schedule.At(time.Now(), time.Time{}).Why)
	for _, period := range p.Schedule.Periods(time.Now()) {
		say("window", "%s", period)
	}
	services := p.Candidates.Check(ctx)
	blocks := slices.Concat(p.Machine.Blocks(ctx, rules.All()), services.Refusals, p.Machine.Quorum(ctx))
	for _, b := range blocks {
		say("blocked", "%s", b)
	}
	if len(blocks) == 0 {
		say("blocked", "no")
	}
	for _, warning := range services.Warnings {
		say("warning", "%s", warning)
	}
	if c.Blockers.Users.Block {
		sessions, err := p.host.Sessions(ctx)
		for _, s := range sessions {
			say("logged in", "%s since %s", s.User, human.Time(s.Since))
		}
		if err != nil {
			say("logged in", "no answer, so it blocks: %v", err)
		}
	}
	if note, _ := p.host.OtherShutdown(ctx); note != "" {
		say("scheduled", "%s", note)
	}
	for _, note := range p.Notes {
		if note == rules.QuorumIsOff {
			say("warning", "%s", note)
		} else {
			say("others", "%s", note)
		}
	}
	p.checkHealth(ctx, say, ofAgent)
	if c.Silence.IsSet() {
		if matchers, err := alerts.CheckSilence(ctx, &c.Silence, p.Self); err != nil {
			say("silence", "does not work, so a reboot may page: %v", err)
		} else {
			say("silence", "Alertmanager answers; a reboot silences %s for %v", matchers, human.Duration(c.Silence.Duration))
		}
	}
	if unit := c.Rollouts.Update; unit != "" {
		p.checkUpdate(ctx, say, unit)
	}
	for _, missing := range missingPrograms(c) {
		say("missing", "%s", missing)
	}
	p.checkStore(ctx, say, c)
}

// checkHealth runs the checks of the settings. Only the agent judges the units that ran before a reboot or an update, so its
// last result follows.
func (p *agentSetup) checkHealth(ctx context.Context, say func(what, format string, args ...any), ofAgent reason.List) {
	_, err := p.host.Health(ctx)
	if err != nil {
		say("health", "%v", err)
	}

	at := slices.IndexFunc(ofAgent, func(r reason.Reason) bool {
		return r.Code == reason.Unhealthy || r.Code == reason.UpdateFailed || r.Code == reason.OldRelease
	})
	if at >= 0 {
		say("health", "at the agent's last check: %s", ofAgent[at])
	} else if err == nil {
		say("health", "all checks pass")
	}
}

func (p *agentSetup) checkUpdate(ctx context.Context, say func(what, format string, args ...any), unit string) {
	if err := update.Local(unit).Check(ctx); err != nil {
		say("update", "%v", err)
	} else {
		say("update", "%s can start", unit)
	}
	if canPrepare, err := p.host.PackageManager(unit).CanPrepare(ctx); err == nil && !canPrepare {
		say("update", "the unit is your own or has additions, so it downloads after the drain, and may get newer versions than the canary")
	}
	for _, warning := range p.host.UpdateWarnings(ctx, unit) {
		say("warning", "%s", warning)
	}
}

// adviseOnSilence says what to do about a store that does not answer. A protected store answers no agent without credentials.
func adviseOnSilence(s *config.Store) string {
	if s.IsProtected() || s.Username != "" || s.CertFile != "" {
		return "run 'coordctl status' on a member of the store, and check that this machine reaches it"
	}
	return "the agent has no credentials: if the store is protected, copy them to /etc/locksmith/credentials. " +
		"Otherwise check store.endpoints, and that most members of the store run"
}

func (p *agentSetup) checkStore(ctx context.Context, say func(what, format string, args ...any), c *config.Config) {
	if p.Group == nil {
		say("slot", "not needed with strategy %s", c.Strategy)
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 2*c.Store.Timeout)
	defer cancel()
	here, err := p.host.Placement(ctx)
	switch {
	case err != nil:
		say("member", "no answer: %v", err)
	case here.Member != "":
		say("member", "this machine runs member %s of the store", here.Member)
		if c.Machine.Ephemeral {
			say("warning", "%s", agent.WhyNotEphemeral(here.Member))
		}
	case len(here.Unclaimed) > 0:
		say("member", "%s", here.Warning())
	}
	state, err := p.Group.State(ctx)
	if storeerr.IsAccess(err) {
		say("slot", "the store refuses the agent: %v", err)
		say("slot", "%v", errNeedsRole)
		return
	}
	if err != nil {
		say("slot", "the store at %s does not answer: %v", strings.Join(c.Store.Endpoints, ", "), err)
		say("slot", "%s", adviseOnSilence(&c.Store))
		return
	}
	if warning, err := p.Group.CheckName(ctx); err != nil {
		say("group", "%v", err)
	} else if warning != "" {
		say("group", "%s", warning)
	}
	say("slot", "%d of %d free, %d machines waiting", state.Available, state.Limit.Max, state.Waiting)
	if limit := state.OtherLimit(); limit != "" {
		say("slot", "%s", limit)
	}
	if len(state.AlsoDown) > 0 {
		say("slot", "down besides the holders: %s", state.WhoElseIsDown())
	}
	if state.Pause != nil {
		say("slot", "paused by %s: %s", state.Pause.By, state.Pause.Reason)
	}
	if !state.Schedule.IsZero() {
		verdict, why := admission.Window(p.Schedule, &state.Schedule, p.Self.ID, time.Now(), time.Time{})
		text := cmp.Or(why.String(), verdict.Why)
		if opens, _ := admission.Opens(why); !opens.IsZero() {
			text += "; opens " + human.Time(opens.Local())
		}
		say("schedule", "with that of the group: %s", text)
	}
	self := p.Self
	self.Group = p.Group.Name()
	if why, _ := p.Rollouts.Binding(ctx, self, time.Now()); len(why) > 0 { // the store has just answered
		say("rollout", "no reboot begins: %s", why)
	}
	if terms, err := p.Group.Terms(ctx); err == nil && terms.Policy.RolloutsOnly {
		say("rollout", "%s", reason.Reason{Code: reason.AwaitsRollout, Subject: self.Group})
	}
	if pause := state.Schedule.PauseBetweenSeconds; pause > 0 {
		say("schedule", "the group waits %v between machines", human.Duration(time.Duration(pause)*time.Second))
	}
	if r, holds := slots.HolderOf(state.Holders, p.Self.ID); holds {
		say("slot", "this machine holds one: %s since %s, taken by %s: %s", r.Phase, human.Time(r.PhaseSince.Local()), r.TakenBy, r.Reason)
	}
	p.checkNotifier(ctx, say)
}
