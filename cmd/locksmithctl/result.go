package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"text/tabwriter"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/operator/render"
)

// result is what a command prints.
type result struct {
	JSON any             // for programs, with -o json
	Text func(io.Writer) // for operators; cells of tables end with tabs

	ExitCode int // after it is printed; 0: success
}

// say returns a result whose text is a sentence.
func say(value any, format string, args ...any) result {
	return result{JSON: value, Text: func(w io.Writer) { fmt.Fprintf(w, format, args...) }}
}

// silent returns a result that only programs get.
func silent(value any) result { return say(value, "") }

// did returns the result of a change. Its line begins with the verb done or, in a dry run, with would.
func (s *session) did(value any, would, done, what string) result {
	if s.dryRun {
		return say(value, "%s %s\n", would, what)
	}
	return say(value, "%s %s\n", done, what)
}

// print writes a result to standard output. It returns a failure without a text if the result has an exit code.
func (s *session) print(r result) error {
	if err := s.write(r); err != nil {
		return err
	}
	if r.ExitCode != 0 {
		return &failure{code: r.ExitCode}
	}
	return nil
}

func (s *session) write(r result) error {
	if s.json() {
		e := json.NewEncoder(s.cmd.OutOrStdout())
		e.SetIndent("", "  ")
		e.SetEscapeHTML(false)
		return e.Encode(r.JSON)
	}

	var b bytes.Buffer
	t := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	r.Text(t)
	if err := t.Flush(); err != nil {
		return err
	}
	_, err := s.cmd.OutOrStdout().Write(b.Bytes())
	return err
}

// note writes a line to standard error.
func (s *session) note(text string) { fmt.Fprintln(s.cmd.ErrOrStderr(), text) }

func (s *session) warn(format string, args ...any) {
	s.note("Warning: " + fmt.Sprintf(format, args...))
}

// warnOfEach writes warnings that may contain names from the store, each as one line.
func (s *session) warnOfEach(warnings []string) {
	for _, warning := range warnings {
		s.warn("%s", line.Printable(warning))
	}
}

// remark writes the notes and the warnings of an action to standard error.
func (s *session) remark(r operator.Remarks) {
	render.Notes(s.cmd.ErrOrStderr(), r.Notes)
	s.warnOfEach(r.Warnings)
}
