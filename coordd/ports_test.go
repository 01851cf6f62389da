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

	"github.com/coordd/coordd/coordd/local"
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
	if len(l.clients) != 3 || !l.clients[0].Clear || !l.clients[0].secure || l.clients[1].secure {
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
	if a, b := l.clients[0], l.clients[1]; !a.GRPC || a.HTTP || b.GRPC || !b.HTTP {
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
	if len(l.clients) != 1 || !l.clients[0].Clear || !l.clients[0].secure {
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

// freeAddress returns a loopback address that only this process uses.
func freeAddress(t *testing.T) string {
	t.Helper()
	taken, err := local.TakePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("127.0.0.1:%d", taken[0])
}
