package main

import (
	"strings"
	"testing"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestHints checks that a hint names exactly the reason why no response comes.
func TestHints(t *testing.T) {
	slow, leaderless := &fakeServer{leader: 1}, &fakeServer{}
	slowAt, leaderlessAt := slow.start(t), leaderless.start(t)
	protectedAt, protectedLeaderlessAt := (&fakeServer{leader: 1, hasUsers: true}).start(t), (&fakeServer{hasUsers: true}).start(t)
	for _, c := range []struct {
		line, want string
	}{
		{"--endpoints " + slowAt + " --command-timeout 100ms put a b", "--command-timeout"},
		{"--endpoints " + slowAt + " --command-timeout 100ms lease timetolive 1", "--command-timeout"},
		{"--endpoints " + slowAt + " --dial-timeout 100ms --user u:p put a b", "--dial-timeout"},
		{"--endpoints " + slowAt + " del a", "starts or stops"},
		{"--endpoints " + leaderlessAt + " --command-timeout 100ms put a b", "no leader"},
		{"--endpoints " + leaderlessAt + " --dial-timeout 100ms --user u:p put a b", "no leader"},
		{"--endpoints " + protectedLeaderlessAt + " --dial-timeout 100ms --user u:p put a b", "no leader"},
		{"--endpoints " + protectedLeaderlessAt + "," + protectedAt + " --dial-timeout 100ms --user u:p put a b", "--dial-timeout"},
		{"--endpoints 127.0.0.1:1," + leaderlessAt + " --command-timeout 1s put a b", "no leader"},
		{"--endpoints 127.0.0.1:1 --command-timeout 100ms put a b", "connection refused"},
		{"--endpoints 127.0.0.1:1,127.0.0.1:2 put a b", "start the server"},
		{"--endpoints https://" + slowAt + " --command-timeout 100ms put a b", "does not use TLS"},
	} {
		code, _, stderr := runLine(t, c.line)
		_, hint, _ := strings.Cut(stderr, "\nHint: ")
		if code == 0 || !strings.Contains(hint, c.want) {
			t.Errorf("%s: exit code %d, want a hint with %q:\n%s", c.line, code, c.want, stderr)
		}
		for _, other := range []string{"--command-timeout", "--dial-timeout", "TLS", "no leader", "starts or stops"} {
			if !strings.Contains(c.want, other) && strings.Contains(hint, other) {
				t.Errorf("%s: the hint also names %s:\n%s", c.line, other, stderr)
			}
		}
	}
}

// TestRefusedKeepsExitCode checks exit code 2, by which scripts recognize a failed login or lease request.
func TestRefusedKeepsExitCode(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for line, want := range map[string]int{
		"put a b": exit.Failure, "--user u:p put a b": exit.BadConnection, "lease timetolive 1": exit.BadConnection,
	} {
		code, _, stderr := runLine(t, "--endpoints 127.0.0.1:1 "+line)
		if code != want || !strings.Contains(stderr, "connection refused: no server listens at 127.0.0.1:1\n") {
			t.Errorf("%s: exit code %d, want %d:\n%s", line, code, want, stderr)
		}
	}
}
