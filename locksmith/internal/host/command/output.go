package command

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"

	"github.com/coordd/coordd/locksmith/line"
)

// Limits for the output of one run. The rest is read and dropped, so that the
// program does not block.
const (
	MaxOutput = 64 << 10 // bytes kept of output, and of errors
	MaxLine   = 1 << 10  // bytes of a line that are passed on
	MaxLines  = 1000     // lines that are passed on
)

// maxQuotedBytes limits how many bytes of a program's output a message quotes.
const maxQuotedBytes = 300

// FirstLine returns the first line of output that is not blank, without control
// characters and at most 300 bytes long. It may be empty.
func (r Result) FirstLine() string { return firstLine(r.Stdout) }

// ExitError returns an error for an exit code other than 0, with the first line of errors
// or of output, if there is one.
func (r Result) ExitError() error {
	if r.ExitCode == 0 {
		return nil
	}
	if s := cmp.Or(firstLine(r.Stderr), firstLine(r.Stdout)); s != "" {
		return fmt.Errorf("exit code %d: %s", r.ExitCode, s)
	}
	return fmt.Errorf("exit code %d", r.ExitCode)
}

// Check runs a program that must exit with 0.
func Check(ctx context.Context, argv []string, o Options) error {
	r, err := Run(ctx, argv, o)
	if err == nil && r.ExitCode != 0 {
		return fmt.Errorf("%s: %w", argv[0], r.ExitError())
	}
	return err
}

func firstLine(s string) string {
	for text := range strings.Lines(s) {
		text = strings.TrimSpace(line.Printable(text))
		if text != "" {
			return strings.ToValidUTF8(text[:min(len(text), maxQuotedBytes)], "")
		}
	}
	return ""
}

// capture keeps the beginning of one stream and passes its lines on.
type capture struct {
	kept    bytes.Buffer
	limit   int    // of kept, in bytes
	partial []byte // the beginning of a line that has not ended, at most MaxLine bytes
	lines   *lineWriter
}

// lineWriter passes the lines of two streams to one function.
type lineWriter struct {
	line  func(string)
	mu    sync.Mutex // guards told, and lets only one call of line run at a time
	count int
}

func (c *capture) Write(p []byte) (int, error) {
	c.kept.Write(p[:min(len(p), c.limit-c.kept.Len())])
	for text := range bytes.Lines(p) {
		c.partial = append(c.partial, text[:min(len(text), MaxLine-len(c.partial))]...)
		if text[len(text)-1] == '\n' {
			c.flush()
		}
	}
	return len(p), nil
}

// flush passes on the line that has begun, if there is one.
func (c *capture) flush() {
	w := c.lines
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.line != nil && w.count < MaxLines && len(c.partial) > 0 {
		w.line(strings.TrimRight(line.Printable(string(c.partial)), " "))
		w.count++
		if w.count == MaxLines {
			w.line("(output truncated)")
		}
	}
	c.partial = c.partial[:0]
}
