package main

import (
	"bufio"
	"io"
	"os/exec"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
)

// TestBreakAfterTheHolderHasLeft lets the lock pass to another client while locks break asks for confirmation.
func TestBreakAfterTheHolderHasLeft(t *testing.T) {
	t.Parallel()
	x, c := runner(t, coorddtest.Start(t))
	s, err := recipes.NewSession(t.Context(), c, nil)
	testenv.Must(t, err)
	defer s.Close()
	first, err := recipes.NewMutex(s, "job", nil).Lock(t.Context())
	testenv.Must(t, err)

	cmd := exec.CommandContext(t.Context(), x.program, "--endpoints", x.endpoint, "locks", "break", "job", "--reason", "it hangs")
	keyboard := giveTerminal(t, cmd)
	stderr, err := cmd.StderrPipe()
	testenv.Must(t, err)
	testenv.Must(t, cmd.Start())
	messages := bufio.NewReader(stderr)
	_, err = messages.ReadString('?')
	testenv.Must(t, err)

	testenv.Must(t, first.Unlock(t.Context()))
	_, err = recipes.NewMutex(s, "job", nil).Lock(t.Context())
	testenv.Must(t, err)
	_, err = keyboard.WriteString("y\n")
	testenv.Must(t, err)

	said, err := io.ReadAll(messages)
	testenv.Must(t, err)
	if err := cmd.Wait(); err == nil || !strings.Contains(string(said), "has already left") {
		t.Errorf("locks break ended with %v and said %q, want that the holder has left", err, said)
	}
}
