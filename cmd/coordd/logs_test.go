package main

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestLogOutputs(t *testing.T) {
	file := filepath.Join(t.TempDir(), "log")
	var stderr bytes.Buffer
	l, err := (&logFlags{level: "warn", format: "console", outputs: list{"default", file, "stderr", file}}).open(&stderr)
	if err != nil {
		t.Fatal(err)
	}
	l.Info("too low")
	l.Warn("high enough", "key", 1)
	written, err := os.ReadFile(file)
	for _, log := range []string{string(written), stderr.String()} {
		if err != nil || strings.Count(log, "\n") != 1 || !strings.Contains(log, `msg="high enough" key=1`) {
			t.Errorf("the file got %q, stderr %q, %v; want one line in each", written, stderr.String(), err)
		}
	}
}

// TestLogFilesArePrivate checks the permissions of new and existing files with any umask.
func TestLogFilesArePrivate(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o022))
	for name, c := range map[string]struct {
		before os.FileMode // 0: there is no file
		group  int         // of the file: 0 for that of the program
		want   os.FileMode
	}{
		"new":                       {0, 0, 0o600},
		"of an earlier release":     {0o640, 0, 0o600},
		"for everybody":             {0o666, 0, 0o600},
		"given to a group":          {0o640, 1, 0o640},
		"given to a group and more": {0o664, 1, 0o660},
	} {
		file := filepath.Join(t.TempDir(), "log")
		if c.before != 0 {
			if err := errors.Join(os.WriteFile(file, []byte("old\n"), 0o600), os.Chmod(file, c.before)); err != nil {
				t.Fatal(err)
			}
		}
		opened, err := openLogFile(file, os.Getegid()+c.group)
		if err != nil {
			t.Fatal(err)
		}
		opened.Close()
		if info, err := os.Stat(file); err != nil || info.Mode() != c.want || c.before != 0 && info.Size() != 4 {
			t.Errorf("%s: %v, %v; want %v and the old content", name, info, err, c.want)
		}
	}
}

// TestReopenReportsErrors checks that a failed reopen is reported, and that logging continues to
// the old file.
func TestReopenReportsErrors(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "logs")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	var stderr bytes.Buffer
	l, err := (&logFlags{level: "info", format: "json", outputs: list{"stderr", filepath.Join(dir, "log")}}).open(&stderr)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(dir, dir+".old"); err != nil {
		t.Fatal(err)
	}
	l.reopen()
	written, err := os.ReadFile(filepath.Join(dir+".old", "log"))
	if log := stderr.String(); err != nil || string(written) != log || strings.Count(log, "\n") != 1 || !strings.Contains(log, `"level":"ERROR"`) {
		t.Errorf("stderr got %q, the file %q, %v; want only the same error in both", log, written, err)
	}
}

// TestLogRotation renames the file and sends SIGHUP, as logrotate does. It also checks that an
// output without a reader does not block the log.
func TestLogRotation(t *testing.T) {
	file := filepath.Join(t.TempDir(), "log")
	reader, gone, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	reader.Close()
	defer gone.Close()
	l, err := (&logFlags{level: "info", format: "json", outputs: list{"stderr", file}}).open(gone)
	if err != nil {
		t.Fatal(err)
	}
	l.Info("before")
	if err := os.Rename(file, file+".1"); err != nil {
		t.Fatal(err)
	}
	l.reopen()
	l.Info("after")
	for name, want := range map[string]string{file + ".1": "before", file: "after"} {
		if written, err := os.ReadFile(name); err != nil || !strings.Contains(string(written), want) {
			t.Errorf("%s: %q, %v; want %q in it", name, written, err, want)
		}
	}
}

func TestWrongLogFlagsAreRefused(t *testing.T) {
	for flag, l := range map[string]logFlags{
		"--log-level":   {level: "loud", format: "json", outputs: list{"stderr"}},
		"--log-format":  {level: "info", format: "xml", outputs: list{"stderr"}},
		"--log-outputs": {level: "info", format: "json", outputs: list{filepath.Join(t.TempDir(), "no", "file")}},
	} {
		if _, err := l.open(new(bytes.Buffer)); err == nil || !strings.Contains(err.Error(), flag) {
			t.Errorf("%s: error %v, want one that names the flag", flag, err)
		}
	}
}

// TestToggle switches from any level to debug and back, and checks that each change is logged.
func TestToggle(t *testing.T) {
	for configured, want := range map[string][]slog.Level{
		"info":  {slog.LevelDebug, slog.LevelInfo},
		"fatal": {slog.LevelDebug, slog.LevelError},
		"debug": {slog.LevelInfo, slog.LevelDebug},
	} {
		var out bytes.Buffer
		l, err := (&logFlags{level: configured, format: "json", outputs: list{"stderr"}}).open(&out)
		if err != nil {
			t.Fatal(err)
		}
		for i, level := range want {
			l.toggle()
			if l.level.Level() != level || strings.Count(out.String(), "changing the log level") != i+1 {
				t.Errorf("from level %s, %d switches lead to %s; log %q", configured, i+1, l.level.Level(), out.String())
			}
		}
	}
}
