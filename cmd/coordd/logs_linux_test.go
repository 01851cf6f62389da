package main

import (
	"bufio"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/creack/pty"
)

// TestEachOutputGetsItsFormat checks the default formats: text on a terminal, otherwise JSON, with
// durations in nanoseconds.
func TestEachOutputGetsItsFormat(t *testing.T) {
	screen, terminal, err := pty.Open()
	if err != nil {
		t.Fatal(err)
	}
	defer screen.Close()
	defer terminal.Close()
	file := filepath.Join(t.TempDir(), "log")
	flags := defaultLog()
	flags.outputs = list{"stderr", file}
	l, err := flags.open(terminal)
	if err != nil {
		t.Fatal(err)
	}
	l.Info("saved", "took", 5*time.Second)
	if line, err := bufio.NewReader(screen).ReadString('\n'); err != nil || !strings.HasSuffix(strings.TrimSpace(line), " INFO  saved took=5s") {
		t.Errorf("the terminal got %q, %v; want text", line, err)
	}
	written, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var record struct {
		Time             time.Time
		Level, Msg, Took any
	}
	if err := json.Unmarshal(written, &record); err != nil || record.Time.IsZero() || record.Level != "INFO" || record.Msg != "saved" || record.Took != 5e9 {
		t.Errorf("the file got %q, %v; want JSON", written, err)
	}
}
