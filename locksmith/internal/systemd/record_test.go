package systemd

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

// recordStates brings about each situation, and writes what systemd then says. It leaves its units behind.
func recordStates(t *testing.T) {
	writeUnit(t, "broken", "Type=oneshot\nExecStart=/bin/false\n")

	var lines []string
	for _, s := range situations {
		writeUnit(t, s.name, s.unit)
		shell(t, s.script, s.name)
		c, err := Manager{}.Unit(t.Context(), s.name+".service")
		testenv.Must(t, err)
		lines = append(lines, fmt.Sprintf("%q: %s", s.name, withoutZeros(t, &c)))
	}

	version := strings.Fields(shell(t, "systemctl --version", ""))[1]
	testenv.Must(t, os.WriteFile(fileOf(version), []byte("{\n"+strings.Join(lines, ",\n")+"\n}\n"), 0o644))
}

func writeUnit(t *testing.T, name, settings string) {
	testenv.Must(t, os.WriteFile("/etc/systemd/system/"+name+".service", []byte("[Service]\n"+settings), 0o644))
}

func shell(t *testing.T, script, name string) string {
	out, err := exec.CommandContext(t.Context(), "sh", "-ec", script, name).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

// withoutZeros returns a unit as short JSON. It also leaves out the commands.
func withoutZeros(t *testing.T, c *Unit) []byte {
	text, err := json.Marshal(recording{*c, c.Load.state, c.state, c.sub, c.Result.name})
	testenv.Must(t, err)
	var fields map[string]any
	testenv.Must(t, json.Unmarshal(text, &fields))

	maps.DeleteFunc(fields, func(name string, value any) bool {
		v := reflect.ValueOf(value)
		return value == nil || v.IsZero() || (v.Kind() == reflect.Slice && v.Len() == 0) || strings.HasPrefix(name, "Exec")
	})
	text, err = json.Marshal(fields)
	testenv.Must(t, err)
	return text
}
