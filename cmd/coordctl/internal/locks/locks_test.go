package locks

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
)

// TestLocksOnAScreen checks that the list is redrawn in place on a terminal.
func TestLocksOnAScreen(t *testing.T) {
	var out bytes.Buffer
	shown := listings{now: time.Unix(0, 0)}
	if err := shown.printAfter(cli.Request{Session: &cli.Session{Format: "simple"}, Stdout: &out}, &shown, true); err != nil {
		t.Fatal(err)
	}
	if !strings.HasPrefix(out.String(), "\x1b[H\x1b[2J1970-01-01") && !strings.HasPrefix(out.String(), "\x1b[H\x1b[2J1969-12-31") {
		t.Errorf("the output does not clear the screen first: %q", out.String())
	}
}
