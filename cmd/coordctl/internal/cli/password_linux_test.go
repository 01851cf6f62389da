package cli

import (
	"io"
	"testing"
	"time"

	"github.com/creack/pty"
	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
)

// TestPasswordOnATerminal checks that the Enter key ends a password, and that the terminal is as before afterwards.
func TestPasswordOnATerminal(t *testing.T) {
	keyboard, terminal, err := pty.Open()
	if err != nil {
		t.Fatal(err)
	}
	defer keyboard.Close()
	defer terminal.Close()
	settings := func() unix.Termios {
		s, err := unix.IoctlGetTermios(int(terminal.Fd()), unix.TCGETS)
		if err != nil {
			t.Error(err)
			return unix.Termios{}
		}
		return *s
	}
	before := settings()
	go func() {
		for settings().Lflag&unix.ECHO != 0 {
			time.Sleep(time.Millisecond) // a terminal reports no change of its settings
		}
		_, _ = keyboard.WriteString("secrex\x7ft\r") // the prompt reports a failure
	}()
	cmd := new(cobra.Command)
	cmd.SetIn(terminal)
	cmd.SetErr(io.Discard)
	if got, err := askPassword(cmd, "Password: "); got != "secret" || err != nil {
		t.Errorf("askPassword = %q, %v; want secret", got, err)
	}
	if after := settings(); after != before {
		t.Errorf("the terminal has the settings %+v, want %+v", after, before)
	}
}
