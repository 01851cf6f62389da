package play

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestTail(t *testing.T) {
	log := tail{name: filepath.Join(t.TempDir(), "log")}
	if lines := log.read(); len(lines) != 0 {
		t.Errorf("a missing log file has the lines %+v", lines)
	}
	for _, step := range []struct {
		add  string
		want []string
	}{
		{`time=2026-01-02T03:04:05.678+01:00 level=INFO msg="raft state" state=StateLeader` + "\npanic: x\nha", []string{`03:04:05.678 "raft state" state=StateLeader`, "panic: x"}},
		{"lf\n", []string{"half"}},
		{strings.Repeat("ä", 200) + "\n", []string{strings.Repeat("ä", 80) + "…"}},
		{"", nil},
	} {
		file, err := os.OpenFile(log.name, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := file.WriteString(step.add); err != nil {
			t.Fatal(err)
		}
		file.Close()
		lines := log.read()
		if len(lines) != len(step.want) {
			t.Fatalf("after %q, the new lines are %+v", step.add, lines)
		}
		for i, line := range lines {
			if line != step.want[i] {
				t.Errorf("the line is %q, want %q", line, step.want[i])
			}
		}
	}
}
