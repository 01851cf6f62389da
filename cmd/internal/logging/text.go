// Package logging writes log records as text for operators.
package logging

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/mattn/go-isatty"

	"github.com/coordd/coordd/cmd/internal/plain"
)

// IsTerminal reports whether a reader or writer is a terminal.
func IsTerminal(stream any) bool {
	file, ok := stream.(*os.File)
	return ok && isatty.IsTerminal(file.Fd())
}

// NewText returns a handler that writes readable lines to a terminal, and key=value pairs, which programs can parse, to
// anything else.
func NewText(w io.Writer, level slog.Leveler) slog.Handler {
	if IsTerminal(w) {
		l := &line{out: w}
		return &terminal{slog.NewTextHandler(&l.buf, &slog.HandlerOptions{Level: level, ReplaceAttr: attribute}), l}
	}
	return slog.NewTextHandler(w, &slog.HandlerOptions{Level: level})
}

// terminal writes a record as "15:04:05.000 INFO  message key=value".
type terminal struct {
	slog.Handler // writes the attributes to line
	line         *line
}

// line is the buffer that all loggers derived from one handler share.
type line struct {
	mu  sync.Mutex
	buf bytes.Buffer
	out io.Writer
}

func (t *terminal) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &terminal{t.Handler.WithAttrs(attrs), t.line}
}

func (t *terminal) WithGroup(name string) slog.Handler {
	return &terminal{t.Handler.WithGroup(name), t.line}
}

func (t *terminal) Handle(ctx context.Context, r slog.Record) error {
	t.line.mu.Lock()
	defer t.line.mu.Unlock()
	t.line.buf.Reset()
	message := r.Message
	if strings.ContainsFunc(message, unicode.IsControl) { // control characters must not reach the terminal
		message = strconv.Quote(message)
	}
	fmt.Fprintf(&t.line.buf, "%s %-5s %s ", r.Time.Format("15:04:05.000"), r.Level, message)
	if err := t.Handler.Handle(ctx, r); err != nil {
		return err
	}
	_, err := t.line.out.Write(append(bytes.TrimRight(t.line.buf.Bytes(), " \n"), '\n'))
	return err
}

// attribute omits the attributes that Handle writes itself, rounds durations, and rewords errors.
func attribute(groups []string, a slog.Attr) slog.Attr {
	switch {
	case len(groups) == 0 && (a.Key == slog.TimeKey || a.Key == slog.LevelKey || a.Key == slog.MessageKey):
		return slog.Attr{}
	case a.Value.Kind() == slog.KindDuration:
		return slog.Duration(a.Key, round(a.Value.Duration()))
	}
	return plain.Attr(a)
}

// round keeps the first four digits of a duration.
func round(d time.Duration) time.Duration {
	unit := time.Duration(1)
	for d.Abs() >= 10_000*unit {
		unit *= 10
	}
	return d.Round(unit)
}
