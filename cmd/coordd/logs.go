package main

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/coordd/coordd/cmd/internal/logging"
)

// logFlags holds the log settings.
type logFlags struct {
	level, format string
	outputs       list
}

func defaultLog() logFlags { return logFlags{level: "info", format: "auto", outputs: list{"default"}} }

// logs is the program's logger. Its level can change while the program runs.
type logs struct {
	*slog.Logger
	level      slog.LevelVar
	configured slog.Level
	files      []*os.File // open until the program ends
}

// open returns the logger, which writes to stderr by default.
func (l logFlags) open(stderr io.Writer) (*logs, error) {
	opened := &logs{}
	if slices.Contains([]string{"dpanic", "panic", "fatal"}, l.level) { // etcd's levels above error
		opened.configured = slog.LevelError
	} else if opened.configured.UnmarshalText([]byte(l.level)) != nil {
		return nil, fmt.Errorf("--log-level %q: give debug, info, warn or error", l.level)
	}
	opened.level.Set(opened.configured)
	if !slices.Contains([]string{"auto", "json", "text", "console"}, l.format) {
		return nil, fmt.Errorf("--log-format %q: give json, text or auto", l.format)
	}
	outputs, err := opened.openOutputs(l.outputs, stderr)
	if err != nil {
		return nil, err
	}
	var handlers []slog.Handler
	for _, out := range outputs {
		if l.format == "json" || l.format == "auto" && !logging.IsTerminal(out) {
			handlers = append(handlers, slog.NewJSONHandler(out, &slog.HandlerOptions{Level: &opened.level}))
		} else {
			handlers = append(handlers, logging.NewText(out, &opened.level))
		}
	}
	// If one output fails, such as a pipe without a reader, the others still get all lines.
	opened.Logger = slog.New(slog.NewMultiHandler(handlers...))
	return opened, nil
}

func (l *logs) openOutputs(names []string, stderr io.Writer) (all []io.Writer, err error) {
	opened := map[string]bool{}
	for _, name := range names {
		if name == "default" || name == "systemd/journal" { // the journal receives a service's stderr
			name = "stderr"
		}
		if opened[name] {
			continue
		}
		opened[name] = true
		switch name {
		case "":
			return nil, errors.New("--log-outputs contains an empty name: give stderr, stdout or file names")
		case "stderr":
			all = append(all, stderr)
		case "stdout":
			all = append(all, os.Stdout)
		default:
			file, err := openLogFile(name, os.Getegid())
			if err != nil {
				return nil, fmt.Errorf("--log-outputs: %w", err)
			}
			l.files = append(l.files, file)
			all = append(all, file)
		}
	}
	if len(all) == 0 {
		return nil, errors.New("--log-outputs is empty: give stderr, stdout or file names")
	}
	return all, nil
}

// reopen opens the files by name again, because logrotate may have renamed them.
func (l *logs) reopen() {
	for _, file := range l.files {
		now, err := openLogFile(file.Name(), os.Getegid())
		if err == nil {
			err = errors.Join(unix.Dup2(int(now.Fd()), int(file.Fd())), now.Close())
		}
		if err != nil {
			l.Error("cannot reopen the log file; logging continues to the old one", "error", err)
		} else {
			l.Info("reopened the log file", "file", file.Name())
		}
	}
}

// toggle switches between the configured level and debug, or between debug and info if debug is configured.
func (l *logs) toggle() {
	to := slog.LevelDebug
	if l.level.Level() == slog.LevelDebug {
		to = l.configured
		if to == slog.LevelDebug {
			to = slog.LevelInfo
		}
	}
	l.level.Set(min(l.level.Level(), to)) // so that the next line is always logged
	l.Info("changing the log level", "to", to.String())
	l.level.Set(to)
}

// openLogFile opens a file to append to. It removes access for others, even if the file exists already. It keeps the
// group's permissions only if the file's group is not ownGroup, because then an operator must have set it.
func openLogFile(name string, ownGroup int) (*os.File, error) {
	file, err := os.OpenFile(name, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	perm := info.Mode().Perm() &^ 0o007
	if stat, ok := info.Sys().(*syscall.Stat_t); ok && int(stat.Gid) == ownGroup {
		perm &^= 0o070
	}
	if info.Mode().IsRegular() && perm != info.Mode().Perm() { // not devices such as /dev/null
		_ = file.Chmod(perm) // fails if another user owns the file, who then decides
	}
	return file, nil
}
