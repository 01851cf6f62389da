package main

import (
	"errors"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/coordd/coorddtest"
)

// The tests with a logind are in locksmith/action. These are for what the command adds.

func TestRebootNeedsRoot(t *testing.T) {
	s := &session{euid: func() int { return 1000 }, declared: map[*cobra.Command]command{}}
	cmd := s.build(withFlags(rebootCommand), command{})
	if f, ok := errors.AsType[*failure](cmd.RunE(cmd, nil)); !ok || f.text != "Must be root to initiate reboot." {
		t.Errorf("the failure is %v, want one that asks for root", f)
	}
}

func TestCommandsWithoutABus(t *testing.T) {
	t.Setenv("DBUS_SYSTEM_BUS_ADDRESS", "unix:path="+t.TempDir()+"/no-bus")
	environ := []string{"RUNTIME_DIRECTORY=" + agentless(t), "LOCKSMITHD_MACHINE_ID=m1", "LOCKSMITHCTL_ENDPOINT=" + coorddtest.Start(t)}
	for _, test := range []struct {
		args, variable string
		code           int
		want           string
	}{
		{"reboot -dry-run", "", exitError, "Error rebooting: "},
		{"reboot -dry-run", "LOCKSMITHD_MACHINE_BOOT_ID_FILE=" + t.TempDir() + "/none", exitError, "Error locking: "},
		{"send-need-reboot -dry-run", "", 0, "Would request a reboot."},
		{"send-need-reboot", "", exitError, "Error sending need-reboot: "},
	} {
		var out strings.Builder
		code := run(t.Context(), strings.Fields(test.args), append(environ, test.variable), &out, &out)
		if code != test.code || !strings.Contains(out.String(), test.want) {
			t.Errorf("%s %s: exit code %d and %q, want %d and %q", test.variable, test.args, code, &out, test.code, test.want)
		}
	}
}
