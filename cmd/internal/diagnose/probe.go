// Package diagnose finds out why a server does not respond. An etcd client retries silently until its deadline, and its
// error gives no reason.
package diagnose

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/net/http2"

	"github.com/coordd/coordd/recipes/connection"
)

const (
	probeTimeout = 500 * time.Millisecond // for one endpoint, unless WithProbeTimeout allows more
	maxProbes    = 5                      // endpoints that ProbeAll probes
)

type probeTimeoutKey struct{}

// WithProbeTimeout returns a context in which each probe may take this long, if that is longer than usual.
func WithProbeTimeout(ctx context.Context, timeout time.Duration) context.Context {
	return context.WithValue(ctx, probeTimeoutKey{}, timeout)
}

// Probe connects to an endpoint as a client does; secure is the configuration if the endpoint uses TLS. It returns nil
// if the server speaks HTTP/2, which gRPC needs, and otherwise an error that says what to do.
func Probe(ctx context.Context, endpoint string, secure *tls.Config) error {
	allowed, _ := ctx.Value(probeTimeoutKey{}).(time.Duration)
	timeout := max(allowed, probeTimeout)

	dialing, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := Dial(dialing, endpoint, secure, "h2")
	if err != nil {
		return err
	}
	defer conn.Close() // nothing else is sent on it

	greeting, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return explain(handshake(greeting, conn), conn)
}

// Dial connects to an endpoint as a client does. secure is as for Probe, and protocol is offered in the TLS handshake, which
// has not begun.
func Dial(ctx context.Context, endpoint string, secure *tls.Config, protocol string) (net.Conn, error) {
	if err := checkForm(endpoint); err != nil {
		return nil, err
	}
	conn, err := dial(ctx, endpoint)
	if err != nil || !isEncrypted(endpoint, secure) {
		return conn, err
	}
	config := cmp.Or(secure.Clone(), new(tls.Config))
	if config.ServerName == "" {
		config.ServerName, _, _ = net.SplitHostPort(Address(endpoint)) // the address has a port: dial succeeded
	}
	config.NextProtos = []string{protocol}
	return tls.Client(conn, config), nil
}

// ProbeAll probes endpoints. It returns those that answer, and what is wrong with the others. A problem that several
// endpoints share is told once.
func ProbeAll(ctx context.Context, endpoints []string, secure *tls.Config) (answering []string, problems string) {
	var all []string
	affected := map[string][]string{}
	for _, endpoint := range endpoints[:min(maxProbes, len(endpoints))] {
		err := Probe(ctx, endpoint, secure)
		if err == nil {
			answering = append(answering, endpoint)
			continue
		}

		problem := err.Error()
		if affected[problem] == nil {
			all = append(all, problem)
		}
		affected[problem] = append(affected[problem], endpoint)
	}

	for i, problem := range all {
		all[i] = strings.Join(affected[problem], ", ") + ": " + problem
	}
	return answering, strings.Join(all, "; ")
}

// AllReject reports whether no endpoint can work with these settings, however long a client waits.
func AllReject(ctx context.Context, endpoints []string, secure *tls.Config) bool {
	return !slices.ContainsFunc(endpoints, func(endpoint string) bool { return !rejects(ctx, endpoint, secure) })
}

// rejects reports whether an endpoint is malformed, or its server answers and disagrees about TLS.
func rejects(ctx context.Context, endpoint string, secure *tls.Config) bool {
	if checkForm(endpoint) != nil {
		return true
	}
	err := Probe(ctx, endpoint, secure)
	if errors.As(err, new(needsTLSError)) { // a load balancer without servers looks the same, but it has no certificate
		err = Probe(ctx, "https://"+Address(endpoint), nil)
		return err == nil || isCertificateError(err)
	}
	return isCertificateError(err) || errors.As(err, new(tls.RecordHeaderError))
}

// isCertificateError reports whether one side of a handshake does not accept the certificate of the other.
func isCertificateError(err error) bool {
	return isCertificateAlert(err) || errors.As(err, new(*tls.CertificateVerificationError))
}

// isCertificateAlert reports whether the server does not accept the client's certificate.
func isCertificateAlert(err error) bool {
	alert, ok := errors.AsType[*net.OpError](err)
	return ok && alert.Op == "remote error" && strings.Contains(alert.Error(), "certificate")
}

// checkForm returns an error for an endpoint to which etcd's client cannot connect.
func checkForm(endpoint string) error {
	scheme, _, isURL := strings.Cut(endpoint, "://")
	if isURL && !slices.Contains([]string{"http", "https", "unix", "unixs"}, scheme) {
		return fmt.Errorf("the scheme %q is unknown: write http:// or https://", scheme)
	}
	_, _, err := net.SplitHostPort(Address(endpoint))
	if missing, ok := errors.AsType[*net.AddrError](err); ok && missing.Err == "missing port in address" && !strings.HasPrefix(endpoint, "unix") {
		return fmt.Errorf("the port is missing: write %s:2379", strings.TrimSuffix(endpoint, "/"))
	}
	return nil
}

// isEncrypted reports whether a client that has the configuration secure, or nil, uses TLS for an endpoint.
func isEncrypted(endpoint string, secure *tls.Config) bool {
	if u, err := url.Parse(endpoint); err == nil && u.Scheme != "" && u.Host != "" {
		return strings.HasSuffix(u.Scheme, "s")
	}
	return secure != nil
}

func dial(ctx context.Context, endpoint string) (net.Conn, error) {
	for _, scheme := range []string{"unix:", "unixs:"} {
		if path, ok := strings.CutPrefix(endpoint, scheme); ok {
			return new(net.Dialer).DialContext(ctx, "unix", strings.TrimPrefix(path, "//"))
		}
	}
	if proxy := proxyFor(endpoint); proxy != nil {
		return dialThrough(ctx, proxy, Address(endpoint))
	}
	return new(net.Dialer).DialContext(ctx, "tcp", Address(endpoint))
}

// Address returns the host and port of an endpoint, which may be a URL.
func Address(endpoint string) string {
	if u, err := url.Parse(endpoint); err == nil && u.Host != "" {
		return u.Host
	}
	return endpoint
}

// clientPreface is how a client begins HTTP/2: the magic and an empty SETTINGS frame (RFC 9113, section 3.4).
const clientPreface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + "\x00\x00\x00\x04\x00\x00\x00\x00\x00"

// needsTLSError reports that a server has rejected a connection without TLS.
type needsTLSError struct{ diagnosis string }

func (e needsTLSError) Error() string {
	return e.diagnosis + ": give --credentials or --secret-file, or be root on a member. " +
		"If the cluster has certificates of its own, write https:// and give its CA"
}

// handshake starts HTTP/2 with the server, and reads the first byte of the response.
func handshake(ctx context.Context, conn net.Conn) error {
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) }) // it fails only for a closed connection
	defer stop()

	if _, err := conn.Write([]byte(clientPreface)); err != nil {
		return err
	}
	var first [1]byte // the SETTINGS frame is short, so its first length byte is 0
	_, err := conn.Read(first[:])
	if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() {
		return errors.New("the server accepts the connection but does not answer")
	}
	if _, encrypted := conn.(*tls.Conn); !encrypted && err == nil && first[0] != 0 {
		return http2.ErrFrameTooLarge // as a gRPC client reports it
	}
	return err
}

// explain adds to the error of a handshake on conn its diagnosis, and which flags to correct.
func explain(err error, conn net.Conn) error {
	_, encrypted := conn.(*tls.Conn)
	diagnosis := connection.Diagnose(err, encrypted)
	switch {
	case diagnosis == "":
		return err
	case !encrypted:
		return needsTLSError{diagnosis}
	case errors.As(err, new(tls.RecordHeaderError)):
		diagnosis += "; write http:// and leave out the TLS flags"
	case errors.As(err, new(x509.UnknownAuthorityError)):
		diagnosis += " with --cacert"
	case isCertificateAlert(err):
		diagnosis += "; see --cert and --key"
	}
	return fmt.Errorf("%w: %s", err, diagnosis)
}

// RefusedError reports that no server listens at any endpoint.
type RefusedError struct{ Endpoints []string }

func (e *RefusedError) Error() string {
	return fmt.Sprintf("connection refused: no server listens at %s", strings.Join(e.Endpoints, ", "))
}

// RestartGrace is how long endpoints may refuse connections while a server restarts.
const RestartGrace = time.Second

// pollInterval is the delay before each check of the endpoints. Most requests have their response before the first
// check.
const pollInterval = 250 * time.Millisecond

// UntilRefused returns a context that is canceled with a [RefusedError] as its cause when all endpoints have refused
// connections for the timeout. It stops checking when one endpoint accepts a connection.
func UntilRefused(ctx context.Context, endpoints []string, timeout time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		poll := time.Tick(min(pollInterval, max(timeout, time.Millisecond)))
		for start := time.Now(); ; {
			select {
			case <-ctx.Done():
				return
			case now := <-poll:
				if !allRefuse(ctx, endpoints) {
					return
				}
				if now.Sub(start) >= timeout {
					cancel(&RefusedError{endpoints})
					return
				}
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}

func allRefuse(ctx context.Context, endpoints []string) bool {
	for _, endpoint := range endpoints {
		ctx, cancel := context.WithTimeout(ctx, probeTimeout)
		conn, err := dial(ctx, endpoint)
		cancel()
		if err == nil {
			conn.Close() // only the result of the dial matters
		}
		if !errors.Is(err, syscall.ECONNREFUSED) && !errors.Is(err, fs.ErrNotExist) { // a missing Unix socket
			return false
		}
	}
	return len(endpoints) > 0
}
