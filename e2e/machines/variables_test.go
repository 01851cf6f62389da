//go:build long

package machines_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestVariablesAsSystemdReadsThem checks that the agent reads update.conf like systemd reads an EnvironmentFile=.
func TestVariablesAsSystemdReadsThem(t *testing.T) {
	const update = "/etc/flatcar/update.conf"
	f := newFleet(t)
	m := f.Add(machines.Spec{Name: "m1", Programs: map[string]string{"/usr/bin/locksmithd": testenv.Program(t, "locksmithd")}})
	m.Start()
	m.WaitBoots(harness.WithTimeout(t, time.Minute), 1)
	for _, value := range []string{
		`plain`, ` spaces at both ends  `, `"double \"quoted\" \n\$\\"`, `'single "x" \'`, `Anna's server`, `19" rack`, `'Anna's server'`, `"a"'b' c`, `"a" "b"`,
		`a "b" c`, `a\ b\'`, `a\` + "\n" + `b`, `"a\` + "\n" + `b"`, `x # no remark`, `"x" # no remark`, `'#'`, `\#x`, `x\\`, `a=b=c`, `"x "`, "x\r",
	} {
		m.WriteFile(update, "MACHINE_ALIAS=Anna's\nLOCKSMITHD_REASON="+value+"\nGROUP=stable\n")
		want := execute(t, m, "systemd-run", "--pipe", "--quiet", "--property=EnvironmentFile="+update, "printenv", "LOCKSMITHD_REASON")
		var shown struct {
			Config struct{ Reboot struct{ Reason string } }
		}
		testenv.Must(t, json.Unmarshal([]byte(execute(t, m, "locksmithd", "config", "--output=json")), &shown))
		if got := shown.Config.Reboot.Reason; strings.TrimSpace(got) != want {
			t.Errorf("value %s: the agent reads %q, but systemd reads %q", value, got, want)
		}
	}
}
