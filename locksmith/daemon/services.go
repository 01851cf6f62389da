package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/control"
	"github.com/coordd/coordd/locksmith/operator/notify"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/slots"
)

// services are what runs beside the agent: servers, the monitor of the fleet, the notifier, and the listener for update_engine. They may be used concurrently.
type services struct {
	supervisor *supervisor
	registry   *prometheus.Registry
	running    sync.WaitGroup

	mu          sync.Mutex
	strategy    config.Strategy
	sockets     []*http.Server
	metrics     *http.Server // nil: there is none
	metricsAt   string
	stopEngine  context.CancelFunc // nil: update_engine is no trigger
	coordinator *os.File           // nil: it is not claimed
	group       *slots.Group       // that is monitored; nil: none
	stopMonitor func()

	notifier     *notify.Config // that runs; nil: none
	stopNotifier context.CancelFunc
}

// adapt starts and stops services as the settings say. After an error the earlier ones run.
func (s *services) adapt(ctx context.Context, p *agentSetup) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ctx.Err() != nil { // stop may have run
		return ctx.Err()
	}
	was := s.metricsAt
	err := s.serveMetrics(p.Settings.Metrics.Listen)
	if err == nil {
		err = s.listenToEngine(ctx, p)
	}
	if err != nil {
		return errors.Join(err, s.serveMetrics(was))
	}
	s.strategy = p.Settings.Strategy
	s.monitor(ctx, p)
	s.runNotifier(ctx, p.notifier())
	return nil
}

// runNotifier replaces the notifier if its configuration has changed. c may be nil.
func (s *services) runNotifier(ctx context.Context, c *notify.Config) {
	if s.notifier != nil {
		if was := s.notifier; c != nil && *c.Settings == *was.Settings && c.Client == was.Client && c.Name == was.Name {
			return
		}
		s.stopNotifier()
	}
	if s.notifier = c; c != nil {
		ctx, s.stopNotifier = context.WithCancel(ctx)
		s.running.Go(func() { notify.New(*c).Run(ctx) })
	}
}

// monitor looks for missing machines, and exports the metrics of the machine's group.
func (s *services) monitor(ctx context.Context, p *agentSetup) {
	if p.Group == s.group {
		return
	}
	if s.group != nil {
		s.stopMonitor()
	}
	if s.group = p.Group; s.group == nil {
		return
	}
	collector := slots.NewCollector(p.Group)
	s.registry.MustRegister(collector)
	ctx, cancel := context.WithCancel(ctx)
	duties := report.NewReader(p.store.client, p.Settings.Store.Prefix).MonitorDuties(p.Log)
	s.running.Go(func() { p.Group.Monitor(ctx, p.Self.Hostname, duties, p.Log) })
	s.stopMonitor = func() {
		cancel()
		s.registry.Unregister(collector)
	}
}

func (s *services) serveMetrics(address string) error {
	if address == s.metricsAt {
		return nil
	}
	if s.metrics != nil { // first, because the new address may have the same port
		s.metrics.Close()
		s.metrics, s.metricsAt = nil, ""
	}
	if address == "" {
		return nil
	}
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return fmt.Errorf("metrics.listen: %w", err)
	}
	s.metrics, s.metricsAt = s.supervisor.server(s.registry), address
	s.serve(s.metrics, listener)
	return nil
}

func (s *services) serve(server *http.Server, listener net.Listener) {
	s.running.Go(func() { _ = server.Serve(listener) }) // Serve itself retries after temporary errors
}

func (s *services) listenToEngine(ctx context.Context, p *agentSetup) error {
	if !p.Settings.Triggers.UpdateEngine {
		s.leaveEngine()
		return nil
	}
	if s.stopEngine != nil {
		return nil
	}
	file, err := claimCoordinator(coordinatorFile)
	if errors.Is(err, errTaken) {
		return err
	}
	if err != nil { // the agent is more important than the greeting at login
		p.Log.Warn("cannot write the coordinator file for update_engine", "error", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	s.running.Go(func() {
		defer close(ended)
		p.host.Listen(ctx)
	})
	s.coordinator, s.stopEngine = file, func() {
		cancel()
		<-ended // the next listener shares its state
	}
	return nil
}

func (s *services) leaveEngine() {
	if s.stopEngine != nil {
		s.stopEngine()
	}
	if s.coordinator != nil {
		_ = s.coordinator.Close() // only to end the lock
	}
	s.stopEngine, s.coordinator = nil, nil
}

// serveControl answers other programs of the machine, on the sockets in dir.
func (s *services) serveControl(ctx context.Context, dir string, c *controller) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, socket := range []struct {
		name    string
		mode    fs.FileMode
		handler http.Handler
	}{{control.PrivateSocket, 0o600, c.private()}, {control.PublicSocket, 0o666, c.public()}} {
		listener, err := listenUnix(ctx, filepath.Join(dir, socket.name), socket.mode)
		if err != nil {
			return err
		}
		server := &http.Server{Handler: socket.handler, ReadHeaderTimeout: readTimeout, IdleTimeout: readTimeout, MaxHeaderBytes: maxHeaderBytes}
		s.sockets = append(s.sockets, server)
		s.serve(server, listener)
	}
	return nil
}

// onSignal calls do for each signal until ctx ends.
func (s *services) onSignal(ctx context.Context, signals <-chan os.Signal, do func()) {
	s.running.Go(func() {
		for {
			select {
			case <-signals:
				do()
			case <-ctx.Done():
				return
			}
		}
	})
}

// report is [agent.Config.OnStatus].
func (s *services) report(status slots.Status, within time.Duration) {
	s.supervisor.report(status, within)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.coordinator != nil {
		_ = writeCoordinator(s.coordinator, s.strategy, string(status.State)) // if the file system in memory is full, a later call writes the state
	}
}

// stop ends all services. Their context must have ended.
func (s *services) stop() {
	s.mu.Lock()
	s.leaveEngine()
	_ = s.serveMetrics("") // it only closes
	for _, server := range s.sockets {
		server.Close()
	}
	s.mu.Unlock()
	s.running.Wait()
}
