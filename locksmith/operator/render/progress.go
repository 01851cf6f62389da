package render

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/report"
)

// Progress shows a wait. On a terminal it redraws its lines. Elsewhere it writes each change once.
type Progress struct {
	out      io.Writer
	size     func() (width, height int) // nil unless out is a terminal
	drawn    int                        // lines on the terminal
	last     string                     // the last text of Say
	problems map[string]bool            // that were written
}

// NewProgress returns a Progress that writes to out. size is nil unless that is a terminal.
func NewProgress(out io.Writer, size func() (width, height int)) *Progress {
	return &Progress{out: out, size: size, problems: map[string]bool{}}
}

// Show shows the latest report.
func (p *Progress) Show(r *report.Report) {
	var text strings.Builder
	if p.size != nil {
		printProgress(&text, r, true)
		printActive(&text, r)
		printProblems(&text, r.Problems, false)
		p.Say(text.String())
		return
	}
	if state := fmt.Sprintf("%s: %s", r.State, r.Summary); state != p.last {
		p.last = state
		fmt.Fprintf(p.out, "%s %s\n", r.Now.Local().Format(time.TimeOnly), state)
	}
	printProblems(p.out, slices.DeleteFunc(slices.Clone(r.Problems), func(problem report.Problem) bool {
		id := problem.ID + problem.Hostname + problem.Why
		isOld := p.problems[id]
		p.problems[id] = true
		return isOld
	}), false)
}

// Say replaces what the terminal shows. Elsewhere it writes the text, unless that is the last one.
func (p *Progress) Say(text string) {
	if text == p.last {
		return
	}
	if p.size == nil {
		p.last = text
		fmt.Fprintln(p.out, text)
		return
	}
	width, height := p.size()
	var lines []string
	for _, long := range strings.Split(strings.TrimRight(text, "\n"), "\n") {
		lines = append(lines, wrap(line.Printable(long), width)...)
	}
	lines = lines[:min(len(lines), max(1, height-1))] // what has scrolled away cannot be erased
	p.Erase()
	// Without the terminal's own wrapping, wide characters cannot add a line.
	fmt.Fprintf(p.out, "\x1b[?7l%s\n\x1b[?7h", strings.Join(lines, "\n"))
	p.last, p.drawn = text, len(lines)
}

// Erase removes what the terminal shows.
func (p *Progress) Erase() {
	if p.drawn > 0 {
		fmt.Fprintf(p.out, "\r\x1b[%dA\x1b[J", p.drawn)
	}
	p.drawn = 0
}

func wrap(text string, width int) (lines []string) {
	if text == "" {
		return []string{""}
	}
	for part := range slices.Chunk([]rune(text), width) {
		lines = append(lines, string(part))
	}
	return lines
}
