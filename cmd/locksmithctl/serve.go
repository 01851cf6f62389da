package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"golang.org/x/net/netutil"

	"github.com/coordd/coordd/cmd/internal/environment"
	"github.com/coordd/coordd/locksmith/fetch"
	"github.com/coordd/coordd/locksmith/fleetlock"
	"github.com/coordd/coordd/recipes/input"
)

const (
	maxConnections          = 1024               // further clients wait
	maxConnectionsOfAddress = maxConnections / 4 // further ones are closed. A machine uses one, and keeps it for idleTimeout
	requestTimeout          = 10 * time.Second   // to send a request, and to read the response after the store has answered
	idleTimeout             = time.Minute        // of a connection between two requests
	stopTimeout             = 10 * time.Second   // for current requests when serve ends
	maxHeaderBytes          = 16 << 10
)

type service struct {
	*session
	listen       string
	certFile     string
	keyFile      string
	clientCAFile string
	tokenFile    string
	allowOpen    bool
	groups       []string
}

func serveCommand(f *pflag.FlagSet) command {
	d := &service{}
	f.SortFlags = false
	f.StringVar(&d.listen, "listen", "127.0.0.1:3333", "address and port to listen on")
	f.StringSliceVar(&d.groups, "groups", nil, "groups that get slots, * for any (default that of --group)")
	f.StringVar(&d.tokenFile, "token-file", "", "file of tokens, one per line; clients must send one of them")
	f.StringVar(&d.certFile, "tls-cert-file", "", "PEM file of the server certificate; enables https")
	f.StringVar(&d.keyFile, "tls-key-file", "", "PEM file of its key")
	f.StringVar(&d.clientCAFile, "client-ca-file", "", "PEM file of CAs; clients must have a certificate signed by one of them")
	f.BoolVar(&d.allowOpen, "allow-open", false, "listen on the network without --token-file or --client-ca-file, although anyone there can then take and release slots")
	return command{
		Use:   "serve",
		Short: "Serve FleetLock v1 for Zincati",
		Long: `serve gives reboot slots to Zincati, fleetlockctl and other FleetLock v1 clients. coordd does the same
with --fleet-lock, so this program is for etcd. Several servers can run for the same store.

The base URL is http://127.0.0.1:3333/ unless --listen changes it. /healthz and /metrics are there too.
The server acts with its own credentials for every client. So an address other than loopback needs
--token-file, --client-ca-file or --allow-open.

Only machines of -groups get slots; set-max sets their number for each group.

Certificate, key and tokens can be replaced without a restart.`,
		Example: `  locksmithctl --endpoint https://10.0.0.1:2379,https://10.0.0.2:2379 serve --listen 0.0.0.0:3333 --token-file /etc/locksmith/tokens
  locksmithctl serve -groups workers,controllers -token-file /etc/locksmith/tokens \
    -tls-cert-file server.pem -tls-key-file server-key.pem`,
		Doing: "serving",
		Group: ignoresGroup,
		Args:  cobra.NoArgs,
		Check: func(request) error {
			switch {
			case (d.certFile == "") != (d.keyFile == ""):
				return errors.New("locksmithctl: give both -tls-cert-file and -tls-key-file, or neither")
			case d.clientCAFile != "" && d.certFile == "":
				return errors.New("locksmithctl: -client-ca-file needs -tls-cert-file and -tls-key-file")
			}
			return nil
		},
		Run: func(r request) error {
			d.session = r.session
			level := slog.LevelInfo
			if r.debug {
				level = slog.LevelDebug
			}
			log := slog.New(slog.NewTextHandler(r.cmd.ErrOrStderr(), &slog.HandlerOptions{Level: level}))

			environment.WarnOfEmpty(log, f, "token-file", "tls-cert-file", "client-ca-file", "etcd-cafile", "credentials", "secret-file")
			return r.connect(func(r request) error { return d.serve(r.Ctx, log) })
		},
	}
}

// address returns where to listen. It refuses an address at which anyone on the network could act with this program's credentials.
func (d *service) address() (*net.TCPAddr, error) {
	at, err := net.ResolveTCPAddr("tcp", d.listen)
	if err != nil {
		return nil, fmt.Errorf("--listen %s: %w", d.listen, err)
	}

	checksClients := d.tokenFile != "" || d.clientCAFile != ""
	if at.IP.IsLoopback() || checksClients || d.allowOpen {
		return at, nil
	}
	return nil, fmt.Errorf("--listen %q: anyone who reaches that address could take and release reboot slots. "+
		"Give --token-file or --client-ca-file. To serve everybody, give --allow-open (%sALLOW_OPEN=true)", d.listen, variablePrefix)
}

// serve answers requests until ctx ends, and then finishes the current ones.
func (d *service) serve(ctx context.Context, log *slog.Logger) error {
	at, err := d.address()
	if err != nil {
		return err
	}

	if len(d.groups) == 0 {
		d.groups = []string{d.groupName()}
	}
	handler, err := fleetlock.New(fleetlock.Config{
		Client: d.store, Prefix: d.prefix(), Groups: d.groups, TokenFile: d.tokenFile, Timeout: d.client.Timeout, Logger: log,
	})
	if err != nil {
		return err
	}
	secured, err := d.tls()
	if err != nil {
		return err
	}
	l, err := net.ListenTCP("tcp", at)
	if err != nil {
		return fmt.Errorf("--listen %s: %w", d.listen, err)
	}
	server := &http.Server{
		Handler:        d.withMonitoring(handler),
		ConnState:      (&connLimiter{limit: maxConnectionsOfAddress, open: map[string]int{}}).observe,
		TLSConfig:      secured,
		ReadTimeout:    requestTimeout,
		WriteTimeout:   handler.Timeout + requestTimeout,
		IdleTimeout:    idleTimeout,
		MaxHeaderBytes: maxHeaderBytes,
		ErrorLog:       slog.NewLogLogger(log.Handler(), slog.LevelDebug), // clients cause these errors
	}
	d.announce(l, log)
	return serveUntil(ctx, server, netutil.LimitListener(l, maxConnections))
}

// announce logs the address and the groups.
func (d *service) announce(l net.Listener, log *slog.Logger) {
	scheme := "http"
	if d.certFile != "" {
		scheme = "https"
	}
	log.Info("serving FleetLock", "base_url", scheme+"://"+l.Addr().String()+"/", "groups", d.groups, "store", d.client.Endpoints)
}

// serveUntil serves until ctx ends, and lets the current requests finish.
func serveUntil(ctx context.Context, server *http.Server, l net.Listener) error {
	stopped := make(chan error, 1)
	stop := context.AfterFunc(ctx, func() {
		grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
		defer cancel()
		stopped <- server.Shutdown(grace)
	})
	defer stop()
	var err error
	if server.TLSConfig != nil {
		err = server.ServeTLS(l, "", "")
	} else {
		err = server.Serve(l)
	}
	if errors.Is(err, http.ErrServerClosed) {
		return <-stopped
	}
	return err
}

func (d *service) tls() (*tls.Config, error) {
	if d.certFile == "" {
		return nil, nil
	}
	for flag, file := range map[string]string{"-tls-cert-file": d.certFile, "-tls-key-file": d.keyFile} {
		if _, err := input.ReadRegularFile(file, input.MaxListBytes); err != nil {
			return nil, fmt.Errorf("%s: %w", flag, err)
		}
	}
	t, err := transport.TLSInfo{CertFile: d.certFile, KeyFile: d.keyFile}.ServerConfig() // reads them for each connection
	if err != nil {
		return nil, fmt.Errorf("-tls-cert-file %s with -tls-key-file %s: %w", d.certFile, d.keyFile, err)
	}
	if d.clientCAFile != "" {
		t.ClientAuth = tls.RequireAndVerifyClientCert
		if t.ClientCAs, err = fetch.ReadCAs(d.clientCAFile); err != nil {
			return nil, fmt.Errorf("-client-ca-file: %w", err)
		}
	}
	return t, nil
}

// withMonitoring adds /healthz and /metrics to the handler. It does not use
// http.ServeMux, which would redirect the doubled slash of some clients.
func (d *service) withMonitoring(h *fleetlock.Handler) http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(h.Collectors()...)
	registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	metrics := promhttp.InstrumentMetricHandler(registry, promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/metrics":
			metrics.ServeHTTP(w, r)
		case "/healthz":
			ctx, cancel := context.WithTimeout(r.Context(), h.Timeout)
			defer cancel()
			if _, err := d.group.Fleet.Terms(ctx); err != nil {
				http.Error(w, err.Error(), http.StatusServiceUnavailable)
				return
			}
			fmt.Fprintln(w, "ok")
		default:
			// Browsers send this header with every POST. Without TLS, a foreign page can reach even loopback by DNS rebinding.
			if r.TLS == nil && r.Header.Get("Origin") != "" {
				http.Error(w, "web pages may not call this server", http.StatusForbidden)
				return
			}
			h.ServeHTTP(w, r)
		}
	})
}

// connLimiter limits the open connections of each address. It closes connections above that at
// once, so that a client with many idle connections does not lock out others.
type connLimiter struct {
	limit int

	mu   sync.Mutex
	open map[string]int // by IP address
}

// observe is the ConnState of an http.Server.
func (s *connLimiter) observe(conn net.Conn, state http.ConnState) {
	from, _, _ := net.SplitHostPort(conn.RemoteAddr().String()) // a TCP address always has a port
	s.mu.Lock()
	defer s.mu.Unlock()
	switch state {
	case http.StateNew:
		s.open[from]++
		if s.open[from] > s.limit {
			conn.Close()
		}
	case http.StateClosed:
		s.open[from]--
		if s.open[from] == 0 {
			delete(s.open, from)
		}
	}
}
