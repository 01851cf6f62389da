package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/url"
	"slices"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/transport/clientconn"
	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	// maxMessageBytes bounds one gRPC message: a chunk of a snapshot, or a MsgApp with the largest entry, which has
	// a request of at most 64 MiB and its headers.
	maxMessageBytes = 65 << 20
	// redialDelay and maxRedialDelay are short, because a member that returns must be reachable within 200 ms. A
	// refused attempt costs both sides almost nothing.
	redialDelay    = 20 * time.Millisecond
	maxRedialDelay = 100 * time.Millisecond
	// dialTimeout bounds one attempt to reach an address. Without it, an attempt during a network failure would
	// wait for the kernel's retries, which become rarer over time.
	dialTimeout = time.Second
	// connectTimeout bounds an attempt with its TLS handshake, in which the other side may need a DNS lookup.
	connectTimeout = 5 * time.Second
	// pingInterval is the shortest interval that gRPC allows. At any time, a connection ends if sent data is not
	// acknowledged within pingTimeout: gRPC sees to that only without TLS, so dialPlain does.
	pingInterval = 10 * time.Second
	pingTimeout  = 3 * time.Second
	// serverPingInterval is longer, so that only the caller pings an idle connection.
	serverPingInterval = pingInterval + time.Second
	// maxStreams bounds the concurrent calls on one connection.
	maxStreams = 256
	// windowBytes is the flow-control window of a connection and of each call. To adapt it, gRPC would answer each message
	// on a quiet connection with a ping.
	windowBytes = 4 << 20
)

// ClientTLS returns the TLS configuration for a new connection to the server with this name or address, or nil for none.
// secure says whether the URL asks for TLS. A nil ClientTLS is enough for URLs that do not.
type ClientTLS func(conn net.Conn, serverName string, secure bool) *tls.Config

// ServerOptions returns the options of the gRPC server for a [Server].
func ServerOptions() []grpc.ServerOption {
	return append(ConnectionOptions(), grpc.UnaryInterceptor(respond), grpc.Creds(listenerTLS{insecure.NewCredentials()}))
}

// OnlyMembers returns the options of the gRPC server of a machine that takes no part in a cluster yet. It answers all calls but
// Members with refusal.
func OnlyMembers(refusal error) []grpc.ServerOption {
	return append(ConnectionOptions(),
		grpc.UnaryInterceptor(func(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
			if info.FullMethod != coordpb.Peer_Members_FullMethodName {
				return nil, refusal
			}
			return handle(ctx, request)
		}),
		grpc.StreamInterceptor(func(any, grpc.ServerStream, *grpc.StreamServerInfo, grpc.StreamHandler) error { return refusal }))
}

// ConnectionOptions returns the options for the connections between members. The server's listeners do the TLS
// handshakes and verify the certificates, so it needs no credentials.
func ConnectionOptions() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.MaxRecvMsgSize(maxMessageBytes),
		grpc.MaxConcurrentStreams(maxStreams),
		grpc.StaticStreamWindowSize(windowBytes),
		grpc.StaticConnWindowSize(windowBytes),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: serverPingInterval, Timeout: pingTimeout}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: pingInterval / 2, PermitWithoutStream: true}),
	}
}

// dial returns a connection to a member, at any of its URLs that answers. An observer does not know whom it calls: it gives
// raft.None.
func (s Self) dial(to uint64, urls []string) (*grpc.ClientConn, error) {
	var addresses []resolver.Address
	for _, url := range urls {
		if _, err := member.ParseURL(url); err != nil {
			return nil, err
		}
		addresses = append(addresses, resolver.Address{Addr: url})
	}
	if len(urls) == 0 {
		return nil, errors.New("no peer URL; give at least one, such as http://host:port")
	}
	// The dialer resolves host names at each attempt. gRPC's own resolver would do so only every 30 seconds.
	r := manual.NewBuilderWithScheme("member")
	r.InitialState(resolver.State{Addresses: addresses})
	return grpc.NewClient("member:///"+hex(to),
		grpc.WithResolvers(r),
		grpc.WithContextDialer(func(ctx context.Context, url string) (net.Conn, error) { return s.TLS.dialURL(ctx, url, "h2") }),
		grpc.WithTransportCredentials(insecure.NewCredentials()), // the dialer does the handshakes
		grpc.WithPerRPCCredentials(identity{s.ClusterID, s.MemberID, to, s.Logs}),
		grpc.WithNoProxy(),
		grpc.WithStaticStreamWindowSize(windowBytes),
		grpc.WithStaticConnWindowSize(windowBytes),
		grpc.WithIdleTimeout(0),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: redialDelay, Multiplier: 2, Jitter: 0.2, MaxDelay: maxRedialDelay},
			MinConnectTimeout: connectTimeout,
		}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: pingInterval, Timeout: pingTimeout, PermitWithoutStream: true}),
	)
}

// dialURL connects to a member's URL, with a TLS handshake if it gets a configuration. protocol is the one for ALPN.
func (secure ClientTLS) dialURL(ctx context.Context, s, protocol string) (net.Conn, error) {
	u, err := url.Parse(s)
	if err != nil {
		return nil, err
	}
	conn, err := dialPlain(ctx, u)
	asks := u.Scheme == "https" || u.Scheme == "unixs"
	if err != nil || secure == nil && !asks {
		return conn, err
	}
	serverName := u.Hostname()
	if u.Scheme == "unix" || u.Scheme == "unixs" {
		serverName = "localhost"
	}
	config := secure(conn, serverName, asks)
	if config == nil {
		return conn, nil
	}
	config.NextProtos = append([]string{protocol}, config.NextProtos...)
	secured := tls.Client(conn, config)
	if err := secured.HandshakeContext(ctx); err != nil {
		conn.Close()
		return nil, explainHandshake(err)
	}
	return secured, nil
}

// explainHandshake replaces the error of a machine without a secret that has called one with a secret.
func explainHandshake(err error) error {
	unknown, ok := errors.AsType[*tls.CertificateVerificationError](err)
	if ok && len(unknown.UnverifiedCertificates) > 0 && secret.FingerprintOf(unknown.UnverifiedCertificates[0]) != "" {
		return errors.New("tls: it uses a secret, so this machine needs --secret-file too")
	}
	return err
}

// dialPlain is dialURL without a TLS handshake.
func dialPlain(ctx context.Context, u *url.URL) (net.Conn, error) {
	d := net.Dialer{Timeout: dialTimeout}
	if u.Scheme == "unix" || u.Scheme == "unixs" {
		return d.DialContext(ctx, "unix", u.Host+u.Path)
	}
	conn, err := d.DialContext(ctx, "tcp", u.Host)
	if err == nil {
		clientconn.BoundUnacked(conn, pingTimeout)
	}
	return conn, err
}

// goneAttempts is how often Gone tests whether a member still listens: at once, and then after pauses that double from
// 1 ms to 128 ms. One test is not enough: a process that ends may close its connections before its listeners.
const goneAttempts = 9

// Gone reports whether the process of the member id has ended, after the member closed its
// connection. That is so if each of its URLs refuses a new connection. Gone returns false if
// the machine does not answer or ctx ends.
func (t *Transport) Gone(ctx context.Context, id uint64) bool {
	s := t.peer(id)
	if s == nil {
		return false
	}
	var pause time.Duration
	for range goneAttempts {
		if retry.Sleep(ctx, pause) && !slices.ContainsFunc(s.urls, func(url string) bool { return !refuses(ctx, url) }) {
			return true
		}
		pause = max(2*pause, time.Millisecond)
	}
	return false
}

func refuses(ctx context.Context, s string) bool {
	u, err := url.Parse(s)
	if err != nil {
		return false
	}
	conn, err := dialPlain(ctx, u)
	if err == nil {
		conn.Close()
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}
