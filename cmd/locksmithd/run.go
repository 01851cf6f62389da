package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"slices"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/prometheus/client_golang/prometheus"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/internal/build"
	"github.com/coordd/coordd/cmd/internal/locksmith/agent"
	"github.com/coordd/coordd/cmd/internal/locksmith/config"
	"github.com/coordd/coordd/cmd/internal/locksmith/host"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/locksmith/window"
)

// run runs the agent until the reboot is in progress or ctx ends.
func run(ctx context.Context, c *config.Config, log *slog.Logger) error {
	if c.Strategy == config.StrategyOff {
		log.Info("the strategy is off: locksmithd will not reboot this machine")
		notify(daemon.SdNotifyReady, "STATUS=off") // otherwise systemd would start it again
		return nil
	}
	p, err := newAgentSetup(c, log)
	if err != nil {
		return err
	}
	supervisor, registry := newSupervisor(), prometheus.NewRegistry()
	p.Metrics, p.OnStatus = agent.NewMetrics(registry, p.Schedule), supervisor.report
	if c.Triggers.UpdateEngine {
		switch file, err := claimCoordinator(coordinatorFile); {
		case errors.Is(err, errTaken):
			return err
		case err != nil: // the agent is more important than the greeting at login
			p.Log.Warn("cannot write the coordinator file for update_engine", "error", err)
		default:
			defer file.Close()
			p.OnStatus = func(s slots.Status, within time.Duration) {
				supervisor.report(s, within)
				_ = writeCoordinator(file, c.Strategy, s.State) // if the file system in memory is full, a later call writes the state
			}
		}
	}
	var listening sync.WaitGroup
	defer listening.Wait()
	if c.Metrics.Listen != "" {
		listener, err := net.Listen("tcp", c.Metrics.Listen)
		if err != nil {
			return fmt.Errorf("metrics.listen: %w", err)
		}
		server := supervisor.server(registry)
		defer server.Close()
		listening.Go(func() { _ = server.Serve(listener) }) // Serve itself retries after temporary errors
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	listening.Go(func() { p.host.Listen(ctx) })

	for _, warning := range slices.Concat(missingPrograms(c), p.Notes) {
		p.Log.Warn(warning)
	}
	p.Log.Info("started", "strategy", string(c.Strategy), "endpoints", c.Store.Endpoints, "version", build.Version())
	notify(daemon.SdNotifyReady)
	a := agent.New(p.Config)
	a.Run(ctx)
	notify(daemon.SdNotifyStopping)
	p.Log.Info("ended", "state", a.State().String())
	return nil
}

// agentSetup are a host and the configuration of its agent.
type agentSetup struct {
	agent.Config
	host *host.Host
}

// newAgentSetup finds errors at the start that would otherwise appear only after the machine
// has a slot.
func newAgentSetup(c *config.Config, log *slog.Logger) (*agentSetup, error) {
	m := &c.Machine
	id, idErr := m.ReadID()
	hostname, nameErr := os.Hostname()
	schedule, windowErr := window.New(c.Window, id, time.Local)
	client, group, storeErr := openStore(c)
	if err := errors.Join(idErr, nameErr, windowErr, storeErr); err != nil {
		return nil, err
	}
	log = log.With("machine", id, "group", m.Group)
	h, err := host.New(c, client, host.StateDir(os.Getenv("STATE_DIRECTORY")), log) // the unit sets it
	return &agentSetup{agent.Config{
		Settings: c, Group: group, Machine: h, Schedule: schedule, StateDir: h.StateDir, Log: log, Changed: h.Changed,
		Self:    slots.Record{ID: id, Hostname: cmp.Or(m.Hostname, hostname), Zone: m.Zone, Stage: m.Stage, Priority: m.Priority},
		Version: build.Version(), Notes: host.RebootingUpdaters("/"), Boots: agent.Boots(host.DefaultStateDir),
	}, h}, err
}

// openStore returns no client if nothing asks the store, and no group if the machine
// reboots without a slot. The client lasts until the process ends.
func openStore(c *config.Config) (client *clientv3.Client, group *slots.Group, err error) {
	takesSlot := c.Strategy == config.StrategySlot
	if !takesSlot && !c.Blockers.Quorum {
		return nil, nil, nil
	}
	store, err := c.Store.ClientConfig()
	if err == nil {
		client, err = slots.NewClient(store)
	}
	if err == nil && takesSlot {
		group, err = slots.NewGroup(client, c.Store.Prefix, c.Machine.Group)
	}
	return client, group, err
}

// missingPrograms lists configured programs that do not exist. They do not stop the
// agent, because an agent that does not run reports nothing about its machine.
func missingPrograms(c *config.Config) (missing []string) {
	for name, argv := range c.Programs {
		if _, err := exec.LookPath(argv[0]); err != nil {
			missing = append(missing, name+": "+err.Error())
		}
	}
	return missing
}
