package diagnose

import (
	"bufio"
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
)

// proxyFor returns the proxy that the environment names for an endpoint, or nil. A gRPC client uses it for every address,
// except on loopback.
func proxyFor(endpoint string) *url.URL {
	if strings.HasPrefix(endpoint, "unix") {
		return nil
	}
	// The client ignores an error, too.
	proxy, _ := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: Address(endpoint)}})
	return proxy
}

// dialThrough connects to an address through a proxy. No error says that the server refuses connections.
func dialThrough(ctx context.Context, proxy *url.URL, address string) (net.Conn, error) {
	conn, err := connect(ctx, proxy, address)
	if err != nil {
		host, _, _ := net.SplitHostPort(address)
		return nil, fmt.Errorf("the proxy %s, which HTTPS_PROXY names, does not connect to the server (%v): to connect without it, add %s to NO_PROXY",
			proxy.Redacted(), err, host)
	}
	return conn, nil
}

func connect(ctx context.Context, proxy *url.URL, address string) (net.Conn, error) {
	port := cmp.Or(proxy.Port(), "443") // as gRPC does
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(proxy.Hostname(), port))
	if err != nil {
		return nil, err
	}
	request := &http.Request{Method: http.MethodConnect, URL: &url.URL{Host: address}, Host: address, Header: http.Header{}}
	if u := proxy.User; u != nil {
		password, _ := u.Password()
		request.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(u.Username()+":"+password)))
	}
	t, err := openTunnel(ctx, conn, request)
	if err != nil {
		conn.Close() // the first error matters
		return nil, err
	}
	return t, nil
}

// openTunnel sends a CONNECT request to a proxy, and reads its response.
func openTunnel(ctx context.Context, conn net.Conn, request *http.Request) (*tunnel, error) {
	deadline, _ := ctx.Deadline() // zero is none
	if err := conn.SetDeadline(deadline); err != nil {
		return nil, err
	}
	if err := request.Write(conn); err != nil {
		return nil, err
	}
	in := bufio.NewReader(conn)
	response, err := http.ReadResponse(in, request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("its answer is %s", response.Status)
	}
	return &tunnel{conn, in}, nil
}

// tunnel is a connection whose first bytes may have come with the proxy's answer.
type tunnel struct {
	net.Conn
	in *bufio.Reader
}

func (t *tunnel) Read(b []byte) (int, error) { return t.in.Read(b) }
