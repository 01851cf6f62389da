package coordd

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/coordd/coordd/coordd/internal/transport/clientconn"
	"github.com/coordd/coordd/coordd/internal/transport/tlsconfig"
)

// ports are a member's listening sockets with their certificates.
type ports struct {
	clients, peers, metrics []*listener
	clientURLs              []string // where each of ListenClientURLs is served
	urls                    []string // all listen URLs
	given                   []Socket // those of Config.Sockets that no URL uses yet
	security                security
	plainClients            clientconn.PlainHosts // only with Config.AllowPlain
	switched                atomic.Bool           // no connection to another machine lacks TLS; set by Server.recheck

	log *slog.Logger
	run func(serve func() error) // in a goroutine of its own
}

// openPorts opens all ports before the member touches anything else: a port in use is the most common
// reason why a start fails. After an error too, the caller must close the result.
func openPorts(cfg *Config, log *slog.Logger, run func(serve func() error)) (*ports, error) {
	p, err := listen(cfg)
	if err != nil {
		return p, err
	}
	dataDir := cfg.dataDir()
	if cfg.inMemory() {
		dataDir = ""
	}
	log.Info("member", "name", cfg.Name, "data-dir", dataDir, "client-tls", cfg.describeTLS(&cfg.ClientTLS), "peer-tls", cfg.describeTLS(&cfg.PeerTLS),
		"listen-client-urls", p.clientURLs, "listen-peer-urls", cfg.ListenPeerURLs)
	p.log, p.run = log, run
	p.security, err = openTLS(cfg, log)
	return p, err
}

// localSocket names a socket that an earlier start has opened itself. If the address of the machine has changed since, no URL
// uses it.
const localSocket = "opened by coordd"

// listener is one open port or local socket with its protocols. URLs with the same address share it.
type listener struct {
	net.Listener
	clientconn.Protocols // serve sets its TLS
	secure               bool
	network, address     string // as in the URLs
	socket               string // its name in Config.Sockets of the next start
}

func listen(cfg *Config) (*ports, error) {
	p := &ports{given: slices.Clone(cfg.Sockets)}
	p.urls = slices.Concat(cfg.ListenClientURLs, cfg.ListenClientHTTPURLs, cfg.ListenPeerURLs, cfg.ListenMetricsURLs)
	p.given = slices.DeleteFunc(p.given, func(s Socket) bool {
		stale := s.Name == localSocket && !p.hasURL(s)
		if stale {
			s.Listener.Close() // nobody uses it
		}
		return stale
	})
	for _, group := range []struct {
		name       string // of its sockets, and in its flag
		urls       []string
		into       *[]*listener
		grpc, http bool
	}{
		{"client", cfg.ListenClientURLs, &p.clients, true, len(cfg.ListenClientHTTPURLs) == 0},
		{"client-http", cfg.ListenClientHTTPURLs, &p.clients, false, true},
		{"peer", cfg.ListenPeerURLs, &p.peers, true, true},
		{"metrics", cfg.ListenMetricsURLs, &p.metrics, false, true},
	} {
		for _, s := range group.urls {
			served, err := p.open(group.into, group.name, s, group.grpc, group.http)
			if err != nil {
				return p, fmt.Errorf("coordd: --listen-%s-urls %s: %w", group.name, s, err)
			}
			if group.name == "client" {
				p.clientURLs = append(p.clientURLs, served)
			}
		}
	}
	if cfg.AllowPlain {
		p.allowBoth()
	}
	if len(p.given) > 0 && !cfg.lacksAddress() { // else the next start uses them
		return p, fmt.Errorf("%w: a socket was passed for %s, %s, but no listen URL uses it",
			ErrConfig, p.given[0].Listener.Addr(), p.given[0].Name)
	}
	return p, nil
}

// allowBoth makes the ports of clients and members serve with and without TLS, whatever their URLs say.
func (p *ports) allowBoth() {
	for _, l := range slices.Concat(p.clients, p.peers) {
		l.secure, l.Clear = true, true
	}
	for _, l := range p.clients {
		l.Plain = &p.plainClients
	}
}

// open adds the listener for a URL, unless another URL has the same address. It returns the URL with the port that the
// system chose for port 0, and with an address if the URL has none.
func (p *ports) open(among *[]*listener, socket, s string, grpc, http bool) (served string, err error) {
	u, err := url.Parse(s)
	if err != nil {
		return "", fmt.Errorf("%w: %w", ErrConfig, err)
	}
	l := &listener{Protocols: clientconn.Protocols{GRPC: grpc, HTTP: http}, network: "tcp", address: u.Host}
	if isSocket(u) {
		l.network, l.address = "unix", u.Host+u.Path
	}
	at := slices.IndexFunc(*among, func(o *listener) bool { return o.network == l.network && o.address == l.address })
	if at >= 0 && u.Port() != "0" {
		l = (*among)[at]
	} else if err = p.listen(l, socket); err != nil {
		return "", err
	} else {
		*among = append(*among, l)
	}
	if l.GRPC != grpc || l.HTTP != http {
		return "", fmt.Errorf("%w: --listen-client-urls has the same address, and serves only gRPC now; give another port", ErrConfig)
	}
	l.secure, l.Clear = l.secure || isSecure(u), l.Clear || !isSecure(u)
	host, port, err := net.SplitHostPort(l.Addr().String())
	if err != nil || isSocket(u) || u.Hostname() != "" && u.Port() != "0" {
		return strings.TrimSpace(s), nil
	}
	return u.Scheme + "://" + net.JoinHostPort(cmp.Or(u.Hostname(), host), port), nil
}

// listen gives l the socket at its address, or else one with the name that no other URL has, or else a new one.
func (p *ports) listen(l *listener, socket string) (err error) {
	at := slices.IndexFunc(p.given, func(s Socket) bool { return sameAddress(s.Listener.Addr(), l.network, l.address) })
	if at < 0 {
		at = slices.IndexFunc(p.given, func(s Socket) bool { return s.Name == socket && !p.hasURL(s) })
	}
	if at >= 0 {
		l.Listener, l.socket = p.given[at].Listener, p.given[at].Name
		p.given = slices.Delete(p.given, at, at+1)
		return nil
	}
	if l.network == "unix" {
		if err := removeStaleSocket(l.address); err != nil {
			return err
		}
	}
	l.socket = localSocket
	l.Listener, err = net.Listen(l.network, l.address)
	return err
}

// hasURL reports whether a listen URL has the TCP address of a socket.
func (p *ports) hasURL(s Socket) bool {
	return slices.ContainsFunc(p.urls, func(listen string) bool {
		u, err := url.Parse(listen)
		return err == nil && sameAddress(s.Listener.Addr(), "tcp", u.Host)
	})
}

// sameAddress reports whether a socket listens at a URL's address. All unspecified addresses are
// equal, IPv4 and IPv6; localhost matches any loopback address.
func sameAddress(have net.Addr, network, address string) bool {
	if have.Network() != network {
		return false
	}
	if network == "unix" {
		return have.String() == address
	}
	host, port, err := net.SplitHostPort(address)
	listening, err2 := netip.ParseAddrPort(have.String())
	if err != nil || err2 != nil || port != fmt.Sprint(listening.Port()) {
		return false
	}
	ip := listening.Addr().Unmap()
	if host == "localhost" {
		return ip.IsLoopback()
	}
	wanted, err := netip.ParseAddr(host)
	if host == "" || err == nil && wanted.IsUnspecified() {
		return ip.IsUnspecified()
	}
	return err == nil && wanted.Unmap() == ip
}

// removeStaleSocket removes the socket file of a killed process, on which nobody listens. It
// removes nothing else.
func removeStaleSocket(path string) error {
	info, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if info.Mode()&fs.ModeSocket == 0 {
		return fmt.Errorf("%s exists and is not a socket; remove it, or give another path", path)
	}
	conn, err := net.DialTimeout("unix", path, time.Second)
	if err == nil {
		conn.Close()
		return fmt.Errorf("another process listens on %s; stop it, or give another path", path)
	}
	if !errors.Is(err, syscall.ECONNREFUSED) {
		return fmt.Errorf("cannot find out whether another process uses %s: %w", path, err)
	}
	return os.Remove(path)
}

// serve accepts a listener's connections with the protocols of its URLs and the certificates of source. The functions
// serve the connections of one protocol each; grpc is nil on a port for metrics.
func (p *ports) serve(
	l *listener, source *tlsconfig.Source, places *clientconn.ConnLimiter, grpc, http func(net.Listener) error,
) *clientconn.Mux {
	if l.secure {
		l.TLS = source.Server(l.NextProtos()...)
	}
	splitter := clientconn.NewMux(l, l.Protocols, places, p.log)
	p.run(splitter.Run)
	p.run(func() error { return http(splitter.HTTP()) })
	if l.GRPC {
		p.run(func() error { return grpc(splitter.GRPC()) })
	}
	return splitter
}

// duplicates returns the open ports as sockets that stay open after close.
func (p *ports) duplicates() (sockets []Socket, err error) {
	open := slices.Clone(p.given)
	for _, one := range slices.Concat(p.clients, p.peers, p.metrics) {
		open = append(open, Socket{Name: one.socket, Listener: one.Listener})
	}
	for _, one := range open {
		tcp, ok := one.Listener.(*net.TCPListener)
		if !ok {
			continue // closing a local socket removes its name
		}
		file, err := tcp.File()
		if errors.Is(err, net.ErrClosed) {
			continue // the next start opens it again
		}
		if err != nil {
			return sockets, err
		}
		duplicate, err := net.FileListener(file)
		_ = file.Close() // only a copy of the descriptor
		if err != nil {
			return sockets, err
		}
		sockets = append(sockets, Socket{Name: one.Name, Listener: duplicate})
	}
	return sockets, nil
}

func (p *ports) close() {
	for _, one := range slices.Concat(p.clients, p.peers, p.metrics) {
		one.Close() // the server on it may have closed it already
	}
	for _, s := range p.given {
		s.Listener.Close()
	}
}
