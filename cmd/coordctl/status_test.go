package main

import (
	"strings"
	"testing"
)

func TestStatusThatCannotRunIsUnknown(t *testing.T) {
	const exitUnknown = 3
	for _, line := range []string{"status member", "status --bogus", "status -w yaml", "status --credentials nowhere", "status --cacert="} {
		if code, stdout, _ := runLine(t, line); code != exitUnknown || !strings.HasPrefix(stdout, "UNKNOWN: the check cannot run: ") {
			t.Errorf("%s: exit code %d:\n%s", line, code, stdout)
		}
	}
	if code, stdout, _ := runLine(t, "status -w json member"); code != exitUnknown || !strings.HasPrefix(stdout, `{"state":"unknown"`) {
		t.Errorf("json: exit code %d:\n%s", code, stdout)
	}
}
