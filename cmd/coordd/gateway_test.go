package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/testenv"
	"go.etcd.io/etcd/client/pkg/v3/srv"
)

// listen returns a listener on loopback.
func listen(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

// greeter is a member that sends its name and returns what it receives, until stop.
func greeter(t *testing.T, name string) (address string, stop func() error) {
	t.Helper()
	l := listen(t)
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				_, _ = io.WriteString(conn, name+"\n")
				_, _ = io.Copy(conn, conn)
			}()
		}
	}()
	return l.Addr().String(), l.Close
}

// startProxy returns the address of a proxy, and a function that stops it.
func startProxy(t *testing.T, endpoints []*endpoint) (address string, stop func()) {
	t.Helper()
	l := listen(t)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	p := &gateway{listening: l.Addr().(*net.TCPAddr), endpoints: endpoints, retryDelay: time.Hour, log: slog.New(slog.NewTextHandler(t.Output(), nil))}
	go func() {
		p.serve(ctx, l)
		close(done)
	}()
	stop = func() {
		cancel()
		<-done
	}
	t.Cleanup(stop)
	return l.Addr().String(), stop
}

// call connects and returns the connection and the name of the member that answers.
func call(t *testing.T, address string) (conn net.Conn, from *bufio.Reader, name string) {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	from = bufio.NewReader(conn)
	name, err = from.ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	return conn, from, strings.TrimSpace(name)
}

// TestProxyUsesReachableEndpoints checks that clients are spread over the members and do not notice
// when one is down.
func TestProxyUsesReachableEndpoints(t *testing.T) {
	a, closeA := greeter(t, "a")
	b, _ := greeter(t, "b")
	address, stop := startProxy(t, []*endpoint{{address: a}, {address: b}})
	seen := map[string]bool{}
	for len(seen) < 2 {
		_, _, name := call(t, address)
		seen[name] = true
	}
	_ = closeA() // closing a listener loses nothing
	for range 20 {
		if _, _, name := call(t, address); name != "b" {
			t.Fatalf("the proxy connected to %s, want b", name)
		}
	}
	conn, from, _ := call(t, address)
	if _, err := io.WriteString(conn, "hello\n"); err != nil {
		t.Fatal(err)
	}
	if line, err := from.ReadString('\n'); line != "hello\n" {
		t.Errorf("the member returned %q, %v; want \"hello\"", line, err)
	}
	stop()
	if _, err := from.ReadByte(); err == nil {
		t.Error("the connection is still open after the proxy stopped")
	}
}

// TestProxyOrder checks the order: lower priorities first, larger weights more often first, failed
// endpoints last.
func TestProxyOrder(t *testing.T) {
	now := time.Unix(1000, 0)
	backup, failed := &endpoint{address: "backup", priority: 2}, &endpoint{address: "failed", priority: 1, weight: 9, retryAt: now.Add(1)}
	light, heavy := &endpoint{address: "light", priority: 1, weight: 1}, &endpoint{address: "heavy", priority: 1, weight: 9}
	p := &gateway{endpoints: []*endpoint{failed, backup, light, heavy}}
	first := map[*endpoint]int{}
	for range 1000 {
		sorted := p.order(now)
		if !slices.Equal(sorted[2:], []*endpoint{backup, failed}) {
			t.Fatalf("the order is %v, want backup and failed last", sorted)
		}
		first[sorted[0]]++
	}
	if first[heavy] < 800 || first[light] < 20 {
		t.Errorf("of 1000 connections, %d went to the endpoint with weight 9 and %d to that with weight 1", first[heavy], first[light])
	}
	if sorted := p.order(now.Add(1)); sorted[3] != backup {
		t.Errorf("the proxy still avoids the failed endpoint after the delay: %v", sorted)
	}
}

func TestGatewayEndpoints(t *testing.T) {
	records := &srv.SRVClients{
		Endpoints: []string{"https://a.example:1", "http://b.example:2"},
		SRVs:      []*net.SRV{{Target: "a.example", Port: 1, Priority: 1, Weight: 2}, {Target: "b.example", Port: 2}},
	}
	find := func(insecure bool) (found []endpoint) {
		g := &gateway{
			discovery: discovery{domain: "example", serviceName: "blue", insecure: insecure},
			addresses: []string{"https://a:1", "[::1]:2"}, log: slog.New(slog.DiscardHandler),
		}
		err := g.findEndpoints(func(service, domain, name string) (*srv.SRVClients, error) {
			if service != "etcd-client" || domain != "example" || name != "blue" {
				t.Errorf("the gateway looked up %s, %s, %s; want etcd-client, example, blue", service, domain, name)
			}
			return records, nil
		})
		if err != nil {
			t.Error(err)
		}
		for _, e := range g.endpoints {
			found = append(found, *e)
		}
		return found
	}
	if found := find(true); !slices.Equal(found, []endpoint{{address: "a.example:1", priority: 1, weight: 2}, {address: "b.example:2"}}) {
		t.Errorf("the gateway discovered %v", found)
	}
	records.Endpoints, records.SRVs = records.Endpoints[1:], records.SRVs[1:]
	if found := find(false); !slices.Equal(found, []endpoint{{address: "a:1"}, {address: "[::1]:2"}}) {
		t.Errorf("the gateway uses %v, want --endpoints instead of a member without TLS", found)
	}
}

func TestGatewayRefusesWrongSettings(t *testing.T) {
	busy := listen(t).Addr().String()
	for want, s := range map[string]*gateway{
		"give host:port":        {addresses: []string{"10.0.0.1"}},
		"--endpoints is":        {},
		"--listen-addr " + busy: {addresses: []string{"127.0.0.1:1"}, listenAddress: busy},
		"own address":           {addresses: []string{freeAddress(t)}},
		"--discovery-srv x":     {discovery: discovery{domain: "x"}},
	} {
		if s.listenAddress == "" && len(s.addresses) > 0 {
			s.listenAddress = s.addresses[0]
		}
		err := s.run(t.Context(), func(string, string, string) (*srv.SRVClients, error) { return nil, errors.New("no such host") })
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %q", s, err, want)
		}
	}
}

// TestGatewayKeepsLoopbackOffTheNetwork checks the start, and each connection, because a name may move to loopback later.
func TestGatewayKeepsLoopbackOffTheNetwork(t *testing.T) {
	member, _ := greeter(t, "a")
	_, port, _ := net.SplitHostPort(member)

	for _, c := range []struct {
		listen             string
		allowOpen, refused bool
	}{
		{listen: "0.0.0.0", refused: true},
		{listen: "::", refused: true},
		{listen: "192.0.2.1", refused: true},
		{listen: "0.0.0.0", allowOpen: true},
		{listen: "127.0.0.1"},
		{listen: "::1"},
	} {
		g := &gateway{listening: &net.TCPAddr{IP: net.ParseIP(c.listen)}, allowOpen: c.allowOpen, log: slog.New(slog.DiscardHandler)}
		if err := g.checkEndpoint(t.Context(), "192.0.2.2:2379"); err != nil {
			t.Errorf("%+v: an endpoint on the network is refused: %v", c, err)
		}

		for _, host := range []string{"127.0.0.1", "localhost", "0.0.0.0", "::ffff:127.0.0.1"} {
			address := net.JoinHostPort(host, port)
			if err := g.checkEndpoint(t.Context(), address); (err != nil) != c.refused {
				t.Errorf("%+v: the start with %s returns %v", c, address, err)
			}

			g.endpoints = []*endpoint{{address: address}}
			conn := g.dial(t.Context())
			if (conn == nil) != c.refused {
				t.Errorf("%+v: the connection to %s is %v", c, address, conn)
			}
			if conn != nil {
				conn.Close()
			}
		}
	}
}

// freeAddress returns an address on which nothing listens.
func freeAddress(t *testing.T) string {
	t.Helper()
	ports, err := local.TakePorts(1)
	testenv.Must(t, err)
	return fmt.Sprintf("127.0.0.1:%d", ports[0])
}
