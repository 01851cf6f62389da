// Package daemon is the process around the agent: it connects the agent to the machine and the store, follows its settings,
// and serves systemd, metrics and the control sockets.
package daemon

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"reflect"
	"slices"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/agent"
	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/agent/manual"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/control"
	"github.com/coordd/coordd/locksmith/internal/host"
	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/update/warnings"
	"github.com/coordd/coordd/locksmith/internal/window"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/locksmith/slots"
)

// Run runs the agent until the reboot is in progress or ctx ends. loaded is what in said at the start.
func Run(ctx context.Context, in config.Input, loaded *config.Loaded, version string, log *slog.Logger) error {
	c := &loaded.Config
	log = slog.New(advisingHandler{log.Handler()})
	if c.Strategy == config.StrategyOff {
		logOff(log, &c.Machine)
		notifySystemd(daemon.SdNotifyReady, "STATUS=off") // otherwise systemd would start it again
		return nil
	}
	settings := &reloader{input: in.ForReload(), version: version, log: log}
	p, err := settings.start(loaded)
	if err != nil {
		return err
	}
	beside := &services{supervisor: newSupervisor(), registry: prometheus.NewRegistry()}
	defer beside.stop()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	settings.serve = func(p *agentSetup) error { return beside.adapt(ctx, p) }
	first := p.Config
	first.Calls = manual.NewInbox()
	first.Metrics, first.OnStatus, first.Latest = agent.NewMetrics(beside.registry, p.Schedule), beside.report, settings.latest
	if err := beside.adapt(ctx, p); err != nil {
		return err
	}
	if dir := control.RuntimeDir(in.Environ); dir != "" { // the unit sets it
		if err := beside.serveControl(ctx, dir, &controller{settings, beside.supervisor, first.Calls}); err != nil {
			p.Log.Warn("check, reload and locksmithctl cannot ask this agent", "error", err)
		}
	}
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	beside.onSignal(ctx, hangups, func() { _ = settings.reload() }) // it logs the result

	for _, warning := range slices.Concat(missingPrograms(c), p.Notes) {
		p.Log.Warn(warning)
	}
	p.Log.Info("started", "strategy", string(c.Strategy), "endpoints", c.Store.Endpoints, "version", version)
	notifySystemd(daemon.SdNotifyReady)
	a := agent.New(first)
	a.Run(ctx)
	notifySystemd(daemon.SdNotifyStopping)
	a.Log.Info("ended", "state", a.State().String())
	if last := settings.current.Load().Settings; last.Strategy == config.StrategyOff { // since a reload
		logOff(log, &last.Machine)
	}
	return nil
}

// logOff says why the agent ends. The machine stays in the list of its group, because nobody watches its health any more.
func logOff(log *slog.Logger, m *config.Machine) {
	hostname, _ := os.Hostname()
	log.Info("the strategy is off: locksmithd will not reboot this machine. If its group lists it, other machines wait for it until you run: " +
		slots.ForgetCommand(m.Group, cmp.Or(m.Hostname, hostname, "HOST")))
}

// agentSetup are a host and the configuration of its agent.
type agentSetup struct {
	agent.Config
	host  *host.Host
	store *store

	warnings []string // about the settings
}

// newAgentSetup finds errors at once that would otherwise appear only after the machine has a slot. earlier is the
// setup that this one follows, or nil. They share the store unless its settings differ; then open makes another.
func newAgentSetup(c *config.Config, log *slog.Logger, earlier *agentSetup, open func(login) (*store, error)) (*agentSetup, error) {
	m := &c.Machine
	id, idErr := m.ReadID()
	hostname, nameErr := os.Hostname()
	schedule, windowErr := window.New(c.Window, id, time.Local)
	login, loginErr := loginOf(c)
	err := errors.Join(idErr, nameErr, windowErr, loginErr)
	if err != nil {
		return nil, err
	}
	var s *store
	isShared := earlier != nil && reflect.DeepEqual(login, earlier.store.login)
	if isShared {
		s = earlier.store
	} else if s, err = open(login); err != nil {
		s.close()
		return nil, err
	}
	log = log.With("machine", id, "group", m.Group)
	h, err := host.New(c, s.client, statedir.Dir(os.Getenv("STATE_DIRECTORY")), log) // the unit sets it
	if err != nil {
		if !isShared {
			s.close()
		}
		return nil, err
	}
	h.Candidates = control.Candidates(os.Environ())
	if earlier != nil {
		h.Follow(earlier.host.Triggers)
	}
	others := warnings.RebootingUpdaters("/")
	return &agentSetup{host: h, store: s, Config: agent.Config{
		Setup: setup.Setup{
			Settings: c, Group: s.group, Rollouts: rollout.NewStore(s.client, c.Store.Prefix), Machine: h, Schedule: schedule,
			StateDir: h.StateDir, Candidates: h.Candidates, Log: log,
			Self: slots.Request{ID: id, Hostname: cmp.Or(m.Hostname, hostname), Zone: m.Zone, Stage: m.EffectiveStage(), Priority: m.Priority},
		},
		Notes: slices.Concat(others, quorumNotes(c)), OthersReboot: len(others) > 0, Boots: journal.Boots(statedir.Default),
		Units: unitsOf(c, s, log), ChecksGroupName: true, Changed: h.Changed,
	}}, nil
}

// quorumNotes warns if the settings turn off the protection of the store's quorum. That makes no difference on a machine that
// is declared to run no member, and it is the default for one that takes no slot.
func quorumNotes(c *config.Config) []string {
	if c.Blockers.Quorum || c.Machine.StoreMember == config.MemberNone || c.Strategy == config.StrategyReboot {
		return nil
	}
	return []string{rules.QuorumIsOff}
}

// missingPrograms lists configured programs that do not exist, or cannot start. They do not stop the
// agent, because an agent that does not run reports nothing about its machine.
func missingPrograms(c *config.Config) (missing []string) {
	check := func(name string, argv []string) {
		if _, err := exec.LookPath(argv[0]); err != nil {
			missing = append(missing, name+": "+err.Error())
		} else if err := setting.Script(argv); err != nil {
			missing = append(missing, name+": "+err.Error())
		}
	}
	for name, argv := range c.Programs {
		check(name, argv)
	}
	if argv := c.Triggers.SentinelCommand; len(argv) > 0 {
		check("triggers.sentinel_command", argv)
	}
	if argv := c.Reboot.Command; len(argv) > 0 {
		check("reboot.command", argv)
	}
	return missing
}
