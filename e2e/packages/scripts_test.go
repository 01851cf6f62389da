//go:build long

package packages

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestScriptsSurviveSystemctl runs the scripts of the packages on a booted system whose systemctl always fails. A failed
// script would fail the whole update.
func TestScriptsSurviveSystemctl(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.NeedProgram(t, "unshare")
	fakes := t.TempDir()
	for name, status := range map[string]string{"systemctl": "1", "systemd-sysusers": "0", "systemd-tmpfiles": "0"} {
		testenv.Must(t, os.WriteFile(filepath.Join(fakes, name), []byte("#!/bin/sh\nexit "+status), 0o755))
	}
	const run = `mount -t tmpfs tmpfs /run; mkdir -p /run/systemd/system; PATH=$0 /bin/sh deploy/packages/$1 2>&1 >/dev/null`
	for call, failures := range map[string]int{
		"coordd.postinst 1": 2, "coordd.postinst 2": 2, "coordd.postinst configure 1.0": 2, "coordd.prerm 0": 1,
		"locksmith.postinst 1": 1, "locksmith.postinst 2": 2, "locksmith.postinst configure 1.0": 2, "locksmith.prerm 0": 1,
		"postrm 1": 1,
	} {
		stderr := harness.RunInRoot(t, "unshare", "--mount", "sh", "-ec", run, fakes, call)
		if strings.Count(stderr, "failed") != failures {
			t.Errorf("%s prints %q, want %d failures", call, stderr, failures)
		}
	}
}
