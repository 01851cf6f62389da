package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/spf13/cobra"
	"go.etcd.io/etcd/client/pkg/v3/srv"

	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/cmd/internal/environment"
)

// gateway forwards each TCP connection to one of the endpoints. Its settings are those of 'etcd gateway start'.
type gateway struct {
	discovery
	listenAddress string
	addresses     []string // of --endpoints
	retryDelay    time.Duration
	allowOpen     bool
	log           *slog.Logger

	listening *net.TCPAddr
	endpoints []*endpoint
	mu        sync.Mutex // guards retryAt of the endpoints
}

func newGatewayCommand(stderr io.Writer) *cobra.Command {
	var g gateway
	start := &cobra.Command{
		Use:   "start [flags]",
		Short: "Forward TCP connections to the members of a cluster",
		Long: `Forward TCP connections to the members of a cluster.

Clients on this machine connect to one fixed address. The gateway forwards each
connection to one of the endpoints and does not read its content, so TLS works
from client to member. If an endpoint cannot be reached, the gateway uses the
others, and tries it again after --retry-delay.

A gateway that listens on the network needs --allow-open to forward to an
endpoint on loopback, because that may be the member's only protection.`,
		Example: `  coordd gateway start --endpoints 10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379
  coordd gateway start --discovery-srv example.com --trusted-ca-file ca.pem`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			logs, err := defaultLog().open(stderr)
			if err != nil {
				return err
			}
			g.log = logs.Logger
			if isOpenByName(os.Args[0], cmd.Flags()) {
				g.allowOpen = true
			}
			environment.WarnOfEmpty(g.log, cmd.Flags(), "trusted-ca-file", "listen-addr")
			return g.run(cmd.Context(), srv.GetClient)
		},
	}
	f := start.Flags()
	f.SortFlags = false
	f.StringVar(&g.listenAddress, "listen-addr", "127.0.0.1:23790", "address to listen on")
	f.StringSliceVar(&g.addresses, "endpoints", []string{"127.0.0.1:2379"}, "client addresses of the members, separated by commas")
	f.DurationVar(&g.retryDelay, "retry-delay", time.Minute, "time before an endpoint that could not be reached is tried again")
	f.BoolVar(&g.allowOpen, "allow-open", false, "forward from the network to endpoints on loopback, although anyone there can then read and change all keys unless the member requires credentials")
	g.discovery.bind(f)
	f.StringVar(&g.caFile, "trusted-ca-file", "", "file of the CAs that sign the certificates of members found by --discovery-srv")
	cmd := &cobra.Command{Use: "gateway", Short: "Forward TCP connections to a cluster (gateway start)", Args: cobra.NoArgs}
	cmd.AddCommand(start)
	return cmd
}

// run forwards connections until ctx ends.
func (g *gateway) run(ctx context.Context, ask lookup) error {
	if err := g.findEndpoints(ask); err != nil {
		return err
	}
	l, err := net.Listen("tcp", g.listenAddress)
	if err != nil {
		return fmt.Errorf("--listen-addr %s: %w", g.listenAddress, err)
	}
	defer l.Close()
	g.listening = l.Addr().(*net.TCPAddr)

	var names []string
	for _, e := range g.endpoints {
		if isSelf(g.listening, e.address) {
			return fmt.Errorf("the endpoint %s is the gateway's own address; give the address of a member", e.address)
		}
		if err := g.checkEndpoint(ctx, e.address); err != nil {
			return fmt.Errorf("the endpoint %s: %w", e.address, err)
		}
		names = append(names, e.address)
	}
	g.log.Info("ready to proxy client requests", "address", l.Addr().String(), "endpoints", names)
	notify(g.log, daemon.SdNotifyReady)
	g.serve(ctx, l)
	return nil
}

// findEndpoints sets the members that DNS names, or else those of --endpoints: host:port or URLs.
func (g *gateway) findEndpoints(ask lookup) error {
	_, records, err := g.find(ask, g.log)
	for _, r := range records {
		g.endpoints = append(g.endpoints, &endpoint{address: net.JoinHostPort(r.Target, fmt.Sprint(r.Port)), priority: r.Priority, weight: r.Weight})
	}
	if err != nil || len(records) > 0 {
		return err
	}
	for _, address := range g.addresses {
		hostPort := diagnose.Address(address)
		if host, port, err := net.SplitHostPort(hostPort); err != nil || host == "" || port == "" {
			return fmt.Errorf("--endpoints: %q is not an address: give host:port, such as 10.0.0.1:2379", address)
		}
		g.endpoints = append(g.endpoints, &endpoint{address: hostPort})
	}
	if len(g.endpoints) == 0 {
		return errors.New("--endpoints is empty: give the client addresses of the members")
	}
	return nil
}

// isSelf reports whether connections to address arrive at the listener.
func isSelf(listener *net.TCPAddr, address string) bool {
	to, err := net.ResolveTCPAddr("tcp", address)
	if err != nil { // the name may become resolvable later
		return false
	}
	return to.Port == listener.Port && (to.IP.Equal(listener.IP) || listener.IP.IsUnspecified() && (to.IP.IsLoopback() || to.IP.IsUnspecified()))
}

// checkEndpoint refuses at the start an endpoint whose connections checkTarget would refuse.
func (g *gateway) checkEndpoint(ctx context.Context, address string) error {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return err
	}

	targets, _ := net.DefaultResolver.LookupIP(ctx, "ip", host) // the name may become resolvable later
	for _, target := range targets {
		if err := g.checkTarget(target); err != nil {
			return err
		}
	}
	return nil
}

// checkTarget refuses to forward from the network to an address that only this machine can reach. The gateway does not read
// what it forwards, so it cannot tell whether the member there requires credentials.
func (g *gateway) checkTarget(target net.IP) error {
	if g.allowOpen || g.listening.IP.IsLoopback() {
		return nil
	}
	if !target.IsLoopback() && !target.IsUnspecified() { // a connection to 0.0.0.0 arrives on loopback
		return nil
	}
	return fmt.Errorf("this gateway does not open loopback (%s) to the network: anyone who reaches %s could read and change all keys. "+
		"Give --listen-addr 127.0.0.1:%d, or the members' network addresses in --endpoints. "+
		"If the member requires credentials, or is meant to be open, give --allow-open", target, g.listenAddress, g.listening.Port)
}

// checkDial judges the address that is about to be dialed, because a name may have moved since the start.
func (g *gateway) checkDial(_, address string, _ syscall.RawConn) error {
	target, err := net.ResolveTCPAddr("tcp", address) // it is numeric
	if err != nil {
		return err
	}
	return g.checkTarget(target.IP)
}

const (
	// endpointDialTimeout limits how long a client waits for a machine that does not respond.
	endpointDialTimeout = 5 * time.Second
	// acceptRetryDelay is the delay after a failed accept, usually for lack of file descriptors.
	acceptRetryDelay = 100 * time.Millisecond
)

type endpoint struct {
	address          string
	priority, weight uint16    // of its SRV record
	retryAt          time.Time // zero unless it failed; guarded by gateway.mu
}

// serve forwards connections until ctx ends, and then closes them.
func (g *gateway) serve(ctx context.Context, l net.Listener) {
	defer context.AfterFunc(ctx, func() { l.Close() })()
	var running sync.WaitGroup
	defer running.Wait()
	for {
		client, err := l.Accept()
		switch {
		case err == nil:
			running.Go(func() { g.forward(ctx, client) })
		case errors.Is(err, net.ErrClosed):
			return
		default:
			g.log.Warn("cannot accept a connection", "error", err)
			time.Sleep(acceptRetryDelay)
		}
	}
}

// forward copies data in both directions until one side ends the connection.
func (g *gateway) forward(ctx context.Context, client net.Conn) {
	defer client.Close()
	member := g.dial(ctx)
	if member == nil {
		return
	}
	closeBoth := func() {
		client.Close()
		member.Close()
	}
	defer context.AfterFunc(ctx, closeBoth)()
	var replies sync.WaitGroup
	defer replies.Wait()
	defer closeBoth()
	replies.Go(func() {
		defer closeBoth()
		_, _ = io.Copy(client, member) // either side may end the connection at any time
	})
	_, _ = io.Copy(member, client)
}

// dial returns a connection to the first endpoint that accepts one, or nil.
func (g *gateway) dial(ctx context.Context) net.Conn {
	dialer := net.Dialer{Timeout: endpointDialTimeout, Control: g.checkDial}
	for _, e := range g.order(time.Now()) {
		conn, err := dialer.DialContext(ctx, "tcp", e.address)
		if err != nil && ctx.Err() != nil {
			return nil
		}
		g.recordDial(e, err)
		if err == nil {
			return conn
		}
	}
	return nil
}

// minWeight gives an endpoint of weight 0 a small chance to come first.
const minWeight = 0.01

// order sorts the endpoints as RFC 2782 does: by priority, and at random by weight within
// one. Endpoints that failed recently come last.
func (g *gateway) order(now time.Time) []*endpoint {
	g.mu.Lock()
	defer g.mu.Unlock()
	rank := map[*endpoint]float64{}
	for _, e := range g.endpoints {
		rank[e] = rand.ExpFloat64() / (float64(e.weight) + minWeight)
	}
	class := func(e *endpoint) int {
		if now.Before(e.retryAt) {
			return math.MaxInt
		}
		return int(e.priority)
	}
	return slices.SortedFunc(maps.Keys(rank), func(a, b *endpoint) int {
		return cmp.Or(cmp.Compare(class(a), class(b)), cmp.Compare(rank[a], rank[b]))
	})
}

// recordDial remembers whether the endpoint could be reached, and logs changes.
func (g *gateway) recordDial(e *endpoint, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch failed := !e.retryAt.IsZero(); {
	case err != nil:
		e.retryAt = time.Now().Add(g.retryDelay)
		g.log.Warn("cannot reach the endpoint; using the others", "address", e.address, "retry_delay", g.retryDelay, "error", err)
	case failed:
		e.retryAt = time.Time{}
		g.log.Info("the endpoint can be reached again", "address", e.address)
	}
}
