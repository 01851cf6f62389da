package main

import (
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd"
)

// startWaiting returns the client URL of a machine that waits for the machine at 127.0.0.1:1.
func startWaiting(t *testing.T) string {
	cfg := coordd.Defaults()
	cfg.DataDir, cfg.Join = t.TempDir(), []string{"127.0.0.1:1"}
	cfg.ListenClientURLs, cfg.ListenPeerURLs = []string{"http://127.0.0.1:0"}, []string{"http://127.0.0.1:0"}
	server, err := coordd.Start(cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Stop)
	return server.ClientURLs()[0]
}

// TestWaitingMachineIsQuoted has a timeout that no command must reach.
func TestWaitingMachineIsQuoted(t *testing.T) {
	const advice = "the machine serves clients when that is solved; until then, another machine may answer"
	flags := "--command-timeout 1h --dial-timeout 1h --endpoints " + startWaiting(t)
	save := "snapshot save " + filepath.Join(t.TempDir(), "saved.db")
	for _, line := range []string{"get a", "put a b", "member plan", "member list", "endpoint health", "endpoint status", "--user u:p get a", save} {
		code, _, stderr := runLine(t, flags+" "+line)
		if line == "get a" && strings.Contains(stderr, "desc = ") {
			t.Errorf("%s shows gRPC's words:\n%s", line, stderr)
		}
		if code == 0 || !strings.Contains(stderr, "no answer from http://127.0.0.1:1 ") || !strings.Contains(stderr, advice) {
			t.Errorf("%s: exit code %d:\n%s", line, code, stderr)
		}
	}
}

func TestWaitingMachineIsPassed(t *testing.T) {
	endpoints := startWaiting(t) + ",http://" + (&fakeServer{leader: 1}).start(t)
	for range 10 {
		if code, _, stderr := runLine(t, "--endpoints "+endpoints+" compaction 5"); code != 0 {
			t.Fatalf("exit code %d:\n%s", code, stderr)
		}
	}
}
