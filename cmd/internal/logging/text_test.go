//go:build linux

package logging

import (
	"bufio"
	"bytes"
	"errors"
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/creack/pty"
)

func TestTerminalGetsReadableText(t *testing.T) {
	screen, terminal, err := pty.Open()
	if err != nil {
		t.Fatal(err)
	}
	defer screen.Close()
	defer terminal.Close()
	log := slog.New(NewText(terminal, slog.LevelInfo)).With("member", "a")
	log.Debug("hidden")
	log.Warn("slow write", "took", 4979101377*time.Nanosecond, "entries", 3, "error", errors.New("disk \x1b[2J full"))
	log.WithGroup("disk").Info("clear\x1b[2J", "free", 312_449_000*time.Nanosecond)
	lines := bufio.NewScanner(screen)
	for _, want := range []string{
		`WARN  slow write member=a took=4.979s entries=3 error="disk \x1b[2J full"`,
		`INFO  "clear\x1b[2J" member=a disk.free=312.4ms`,
	} {
		if !lines.Scan() {
			t.Fatal(lines.Err())
		}
		moment, rest, _ := strings.Cut(lines.Text(), " ")
		if !regexp.MustCompile(`^\d\d:\d\d:\d\d\.\d{3}$`).MatchString(moment) || rest != want {
			t.Errorf("the line is %q\nwant a time and %q", lines.Text(), want)
		}
	}
}

func TestFileGetsPairs(t *testing.T) {
	var out bytes.Buffer
	slog.New(NewText(&out, slog.LevelInfo)).Info("slow write", "took", 4979101377*time.Nanosecond)
	if !regexp.MustCompile(`^time=\S+ level=INFO msg="slow write" took=4.979101377s\n$`).MatchString(out.String()) {
		t.Errorf("the line is %q, want key=value pairs", out.String())
	}
}

func TestRound(t *testing.T) {
	for d, want := range map[time.Duration]string{
		0:                                 "0s",
		12_345 * time.Nanosecond:          "12.35µs",
		1999_960 * time.Nanosecond:        "2ms",
		59_960 * time.Millisecond:         "59.96s",
		2*time.Minute + 30_440_000_000:    "2m30.4s",
		-1500 * time.Microsecond:          "-1.5ms",
		26*time.Hour + 3*time.Millisecond: "26h0m0s",
	} {
		if got := round(d).String(); got != want {
			t.Errorf("round(%d ns) = %s, want %s", d, got, want)
		}
	}
}
