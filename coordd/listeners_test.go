package coordd

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/cmd/local/ports"
)

// listenOn returns settings with these client URLs and a free port for members.
func listenOn(urls ...string) *Config {
	cfg := Defaults()
	cfg.ListenClientURLs = urls
	cfg.ListenPeerURLs = []string{"http://127.0.0.1:0"}
	return &cfg
}

func TestURLsOfOneAddressShareIt(t *testing.T) {
	address := freeAddress(t)
	l, err := listen(listenOn("http://"+address, "https://"+address, "http://127.0.0.1:0", "http://127.0.0.1:0"))
	if err != nil {
		t.Fatal(err)
	}
	defer l.close()
	if len(l.clients) != 3 || !l.clients[0].clear || !l.clients[0].secure || l.clients[1].secure {
		t.Errorf("listeners %+v; want the first for both schemes and two for port 0", l.clients)
	}
	if !slices.Equal(l.clientURLs[:2], []string{"http://" + address, "https://" + address}) || strings.HasSuffix(l.clientURLs[2], ":0") {
		t.Errorf("client URLs %q, want the configured ones and a real port", l.clientURLs)
	}
}

func TestHTTPOnSeparatePorts(t *testing.T) {
	cfg := listenOn("http://127.0.0.1:0")
	cfg.ListenClientHTTPURLs = []string{"http://127.0.0.1:0"}
	l, err := listen(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer l.close()
	if a, b := l.clients[0], l.clients[1]; !a.grpc || a.http || b.grpc || !b.http {
		t.Errorf("listeners %+v, %+v; want gRPC alone, then HTTP alone", a, b)
	}
	cfg = listenOn("http://" + freeAddress(t))
	cfg.ListenClientHTTPURLs = cfg.ListenClientURLs
	if _, err := listen(cfg); !errors.Is(err, ErrConfig) {
		t.Errorf("one address for gRPC alone and HTTP alone: %v, want ErrConfig", err)
	}
}

func TestSocketFiles(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "socket")
	stale, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := listen(listenOn("unix://" + path)); err == nil || !strings.Contains(err.Error(), "another process listens") {
		t.Errorf("listen on a socket in use: %v, want an error", err)
	}
	stale.SetUnlinkOnClose(false)
	stale.Close()
	l, err := listen(listenOn("unix://"+path, "unixs://"+path))
	if err != nil {
		t.Fatalf("listen on a stale socket: %v", err)
	}
	if len(l.clients) != 1 || !l.clients[0].clear || !l.clients[0].secure {
		t.Errorf("listeners %+v; want one for both schemes", l.clients)
	}
	l.close()
	if _, err := os.Lstat(path); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the socket file still exists after close: %v", err)
	}
	if err := os.WriteFile(path, []byte("precious"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := listen(listenOn("unix://" + path)); err == nil {
		t.Error("listen accepts a file that is not a socket")
	}
	if data, err := os.ReadFile(path); err != nil || string(data) != "precious" {
		t.Errorf("listen changed a file that is not a socket: %q, %v", data, err)
	}
}

func TestSocketsHandedOver(t *testing.T) {
	open := func(address string) net.Listener {
		l, err := net.Listen("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		return l
	}
	byAddress, byName := open("127.0.0.1:0"), open("127.0.0.1:0")
	cfg := listenOn("http://"+byAddress.Addr().String(), "http://10.255.255.1:2379")
	cfg.Sockets = []Socket{{"client", byName}, {"coordd.socket", byAddress}}
	l, err := listen(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer l.close()
	if l.clients[0].Listener != byAddress || l.clients[1].Listener != byName {
		t.Error("the listeners do not use the sockets for their URLs")
	}
	unknown := open("127.0.0.1:0")
	cfg = listenOn("http://127.0.0.1:0")
	cfg.Sockets = []Socket{{"something", unknown}}
	if _, err := listen(cfg); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), unknown.Addr().String()) {
		t.Errorf("a socket without a URL: %v, want ErrConfig with its address", err)
	}
}

func TestSameAddress(t *testing.T) {
	tcp := func(s string) net.Addr {
		a, err := net.ResolveTCPAddr("tcp", s)
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	for _, c := range []struct {
		have             net.Addr
		network, address string
		want             bool
	}{
		{tcp("127.0.0.1:1"), "tcp", "127.0.0.1:1", true},
		{tcp("127.0.0.1:1"), "tcp", "localhost:1", true},
		{tcp("127.0.0.1:1"), "tcp", "127.0.0.1:2", false},
		{tcp("127.0.0.1:1"), "tcp", "0.0.0.0:1", false},
		{tcp("[::]:1"), "tcp", "0.0.0.0:1", true},
		{tcp("[::]:1"), "tcp", ":1", true},
		{tcp("10.0.0.1:1"), "tcp", "10.0.0.2:1", false},
		{&net.UnixAddr{Name: "/a", Net: "unix"}, "unix", "/a", true},
		{&net.UnixAddr{Name: "/a", Net: "unix"}, "unix", "/b", false},
		{&net.UnixAddr{Name: "/a", Net: "unix"}, "tcp", "/a", false},
	} {
		if got := sameAddress(c.have, c.network, c.address); got != c.want {
			t.Errorf("sameAddress of %s and %s: %t, want %t", c.have, c.address, got, c.want)
		}
	}
}

func TestListenSettingsAreValidated(t *testing.T) {
	pair := TLS{CertFile: "c", KeyFile: "k"}
	for name, c := range map[string]struct {
		edit func(*Config)
		want string // in the error; empty: none
	}{
		"https without a certificate":    {func(c *Config) { c.ListenClientURLs = []string{"https://127.0.0.1:1"} }, "--cert-file"},
		"unixs without a certificate":    {func(c *Config) { c.ListenClientURLs = []string{"unixs:///s"} }, "--cert-file"},
		"metrics without a certificate":  {func(c *Config) { c.ListenMetricsURLs = []string{"https://127.0.0.1:1"} }, "--cert-file"},
		"peers without a certificate":    {func(c *Config) { c.ListenPeerURLs = []string{"https://127.0.0.1:1"} }, "--peer-cert-file"},
		"https with a certificate":       {func(c *Config) { c.ListenClientURLs, c.ClientTLS = []string{"https://127.0.0.1:1"}, pair }, ""},
		"https with auto-tls":            {func(c *Config) { c.ListenClientURLs, c.ClientTLS.Auto = []string{"https://127.0.0.1:1"}, true }, ""},
		"a certificate without key":      {func(c *Config) { c.ClientTLS.CertFile = "c" }, "--key-file"},
		"a client key alone":             {func(c *Config) { c.PeerTLS.ClientKeyFile = "k" }, "--peer-client-cert-file"},
		"client-cert-auth alone":         {func(c *Config) { c.ClientTLS.ClientCertAuth = true }, "--client-cert-auth"},
		"auto-tls with client-cert-auth": {func(c *Config) { c.PeerTLS.Auto, c.PeerTLS.ClientCertAuth = true, true }, "--peer-auto-tls"},
		"names without client-cert-auth": {func(c *Config) { c.ClientTLS = pair; c.ClientTLS.AllowedHostname = []string{"x"} }, "--trusted-ca-file"},
		"two kinds of names": {func(c *Config) {
			c.PeerTLS = pair
			c.PeerTLS.ClientCertAuth, c.PeerTLS.AllowedCN, c.PeerTLS.AllowedHostname = true, []string{"x"}, []string{"x"}
		}, "--peer-cert-allowed-cn"},
		"an unknown version":             {func(c *Config) { c.TLSMinVersion = "TLS1.1" }, "--tls-min-version"},
		"minimum version above maximum":  {func(c *Config) { c.TLSMinVersion, c.TLSMaxVersion = "TLS1.3", "TLS1.2" }, "--tls-max-version"},
		"an unknown cipher suite":        {func(c *Config) { c.CipherSuites = []string{"ROT13"} }, "ROT13"},
		"cipher suites for TLS1.3":       {func(c *Config) { c.TLSMinVersion, c.CipherSuites = "TLS1.3", []string{"TLS_AES_128_GCM_SHA256"} }, "--cipher-suites"},
		"certificates valid for 0 years": {func(c *Config) { c.ClientTLS.Auto, c.SelfSignedCertValidity = true, 0 }, "--self-signed-cert-validity"},
		"a host name to listen on":       {func(c *Config) { c.ListenMetricsURLs = []string{"http://example.com:1"} }, "--listen-metrics-urls"},
		"a negative keepalive":           {func(c *Config) { c.GRPCKeepAliveTimeout = -1 }, "--grpc-keepalive-timeout"},
		"an unknown kind of metrics":     {func(c *Config) { c.Metrics = "all" }, "--metrics"},
		"an advertised socket":           {func(c *Config) { c.AdvertiseClientURLs = []string{"unix:///s"} }, ""},
		"a URL without a host":           {func(c *Config) { c.AdvertiseClientURLs = []string{"http://:1"} }, "--advertise-client-urls"},
		"wildcard addresses":             {func(c *Config) { c.ListenClientURLs = []string{"http://:1", "http://[::]:2", "http://0.0.0.0:3"} }, ""},
	} {
		cfg := Defaults()
		c.edit(&cfg)
		err := cfg.Validate()
		if c.want == "" && err != nil || c.want != "" && (!errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: %v; want an error with %q", name, err, c.want)
		}
	}
}

// freeAddress returns a loopback address that only this process uses.
func freeAddress(t *testing.T) string {
	t.Helper()
	taken, err := ports.Take(1)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("127.0.0.1:%d", taken[0])
}
