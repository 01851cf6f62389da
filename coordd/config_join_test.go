package coordd

import (
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/proto/storeerr"
)

func TestJoinIsRead(t *testing.T) {
	for given, want := range map[string]string{
		"m1,m2:1,m1,":         "http://m1:2380,http://m2:1",
		"fd00::1,[fd00::2]":   "http://[fd00::1]:2380,http://[fd00::2]:2380",
		"https://fd00::1":     "https://[fd00::1]:2380",
		"[fd00::1]:1":         "http://[fd00::1]:1",
		"fd00::1:2380":        "in brackets",
		",":                   "has no address",
		":2380":               "is no address",
		"127.0.0.1 127.0.0.2": "commas",
	} {
		cfg := machine(t, "m")
		cfg.Join = strings.Split(given, ",")
		err := cfg.settle()
		if err == nil && strings.Join(cfg.Join, ",") != want || err != nil && (!errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), want)) {
			t.Errorf("--join %s: %v, %v; want %s", given, cfg.Join, err, want)
		}
	}
}

func TestJoinWithClientPortGetsAHint(t *testing.T) {
	cfg := Config{Join: []string{"127.0.0.1:2379"}}
	if err := cfg.settle(); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), "port for clients") {
		t.Errorf("port 2379: %v", err)
	}
	cfg = machine(t, "m")
	cfg.ListenClientURLs = []string{freeURL(t)}
	cfg.Join = cfg.ListenClientURLs
	cfg.ElectionTimeout /= 2
	server, err := Start(cfg, quiet)
	if err != nil {
		t.Fatal(err)
	}
	defer server.Stop()
	for !strings.Contains(server.Waits(), "port for clients") {
		if strings.Contains(server.Waits(), storeerr.JoiningText) {
			t.Fatalf("another port for clients: %s", server.Waits())
		}
		time.Sleep(reasonInterval)
	}
}

// TestSocketsOfTheLastStart has a socket at an address that the machine has left, and one of systemd for the second URL.
func TestSocketsOfTheLastStart(t *testing.T) {
	systemd, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	sockets := []Socket{{"client", systemd}}
	for _, url := range []string{freeURL(t), freeURL(t)} {
		cfg := listenOn(url, "http://"+systemd.Addr().String())
		cfg.Sockets = sockets
		p, err := listen(cfg)
		if err != nil {
			t.Fatal(err)
		}
		if got := "http://" + p.clients[0].Addr().String(); got != url {
			t.Errorf("%s is served at %s", url, got)
		}
		if sockets, err = p.duplicates(); err != nil {
			t.Fatal(err)
		}
		p.close()
	}
	for _, s := range sockets {
		s.Listener.Close()
	}
}
