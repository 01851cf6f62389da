package coordd

import (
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
	"syscall"
	"time"
)

// ports are a member's listening sockets with their certificates.
type ports struct {
	clients, peers, metrics []*listener
	clientURLs              []string // where each of ListenClientURLs is served
	given                   []Socket // those of Config.Sockets that no URL uses yet
	security                security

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
	log.Info("member", "name", cfg.Name, "data-dir", dataDir, "client-tls", cfg.ClientTLS.String(), "peer-tls", cfg.PeerTLS.String(),
		"listen-client-urls", p.clientURLs, "listen-peer-urls", cfg.ListenPeerURLs)
	p.log, p.run = log, run
	p.security, err = openTLS(cfg, log)
	return p, err
}

// listener is one open port or local socket with its protocols. URLs with the same address share
// it.
type listener struct {
	net.Listener
	network, address string // as in the URLs
	clear, secure    bool
	grpc, http       bool
}

func listen(cfg *Config) (*ports, error) {
	p := &ports{given: slices.Clone(cfg.Sockets)}
	alsoHTTP := len(cfg.ListenClientHTTPURLs) == 0
	for _, group := range []struct {
		flag, socket string
		urls         []string
		into         *[]*listener
		grpc, http   bool
	}{
		{"listen-client-urls", "client", cfg.ListenClientURLs, &p.clients, true, alsoHTTP},
		{"listen-client-http-urls", "client-http", cfg.ListenClientHTTPURLs, &p.clients, false, true},
		{"listen-peer-urls", "peer", cfg.ListenPeerURLs, &p.peers, true, true},
		{"listen-metrics-urls", "metrics", cfg.ListenMetricsURLs, &p.metrics, false, true},
	} {
		for _, s := range group.urls {
			one, err := p.open(group.into, group.socket, s, group.grpc, group.http)
			if err != nil {
				return p, fmt.Errorf("coordd: --%s %s: %w", group.flag, s, err)
			}
			if group.flag == "listen-client-urls" {
				p.clientURLs = append(p.clientURLs, one.served(s))
			}
		}
	}
	if len(p.given) > 0 {
		return p, fmt.Errorf("%w: a socket was passed for %s, %s, but no listen URL uses it",
			ErrConfig, p.given[0].Listener.Addr(), p.given[0].Name)
	}
	return p, nil
}

// open returns the listener for a URL. URLs with the same address get the same listener.
func (p *ports) open(among *[]*listener, socket, s string, grpc, http bool) (*listener, error) {
	u, err := url.Parse(s)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	network, address := "tcp", u.Host
	if isSocket(u) {
		network, address = "unix", u.Host+u.Path
	}
	at := slices.IndexFunc(*among, func(l *listener) bool { return l.network == network && l.address == address && u.Port() != "0" })
	if at < 0 {
		opened, err := p.listen(socket, network, address)
		if err != nil {
			return nil, err
		}
		at = len(*among)
		*among = append(*among, &listener{Listener: opened, network: network, address: address, grpc: grpc, http: http})
	}
	one := (*among)[at]
	if one.grpc != grpc || one.http != http {
		return nil, fmt.Errorf("%w: --listen-client-urls has the same address, and serves only gRPC now; give another port", ErrConfig)
	}
	one.secure, one.clear = one.secure || isSecure(u), one.clear || !isSecure(u)
	return one, nil
}

func (p *ports) listen(socket, network, address string) (net.Listener, error) {
	at := slices.IndexFunc(p.given, func(s Socket) bool { return sameAddress(s.Listener.Addr(), network, address) })
	if at < 0 {
		at = slices.IndexFunc(p.given, func(s Socket) bool { return s.Name == socket })
	}
	if at >= 0 {
		opened := p.given[at].Listener
		p.given = slices.Delete(p.given, at, at+1)
		return opened, nil
	}
	if network == "unix" {
		if err := removeStaleSocket(address); err != nil {
			return nil, err
		}
	}
	return net.Listen(network, address)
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

// staleSocketTimeout limits the attempt to connect to an existing local socket.
const staleSocketTimeout = time.Second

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
	conn, err := net.DialTimeout("unix", path, staleSocketTimeout)
	if err == nil {
		conn.Close()
		return fmt.Errorf("another process listens on %s; stop it, or give another path", path)
	}
	if !errors.Is(err, syscall.ECONNREFUSED) {
		return fmt.Errorf("cannot find out whether another process uses %s: %w", path, err)
	}
	return os.Remove(path)
}

// served returns the URL with the port that the system chose for port 0, and with an address if the
// URL has none.
func (l *listener) served(s string) string {
	u, err := url.Parse(s)
	if err != nil || isSocket(u) || u.Hostname() != "" && u.Port() != "0" {
		return strings.TrimSpace(s)
	}
	host, port, err := net.SplitHostPort(l.Addr().String())
	if err != nil {
		return s
	}
	if u.Hostname() != "" {
		host = u.Hostname()
	}
	return u.Scheme + "://" + net.JoinHostPort(host, port)
}

// duplicates returns the open ports as sockets that stay open after close.
func (p *ports) duplicates() (sockets []Socket, err error) {
	for _, one := range slices.Concat(p.clients, p.peers, p.metrics) {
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
		file.Close()
		if err != nil {
			return sockets, err
		}
		sockets = append(sockets, Socket{Listener: duplicate})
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
