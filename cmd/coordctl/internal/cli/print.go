package cli

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
)

// CheckFormat returns an error unless the user chose one of these formats. An empty list accepts anything.
func (r Request) CheckFormat(has output.Formats) error {
	switch {
	case has == "" || slices.Contains(has.List(), r.Format):
		return nil
	case !slices.Contains(output.AllFormats.List(), r.Format):
		return exit.WithCode(exit.BadFeature, fmt.Errorf("unsupported output format %q; use %s", r.Format, output.AllFormats))
	}
	return exit.WithCode(exit.BadFeature, fmt.Errorf("%s not supported as output format of %q; use %s", r.Format, r.Cmd.CommandPath(), has))
}

// PrintUnless returns err, or prints the result if there is no error.
func (r Request) PrintUnless(res output.Result, err error) error {
	if err != nil {
		return err
	}
	return r.Print(res)
}

// Print writes a result in a single Write call.
func (r Request) Print(res output.Result) error {
	encoded, err := res.Encode(r.Format, r.Hex)
	if err != nil {
		return fmt.Errorf("write the answer as %s: %w", r.Format, err)
	}
	_, err = r.Stdout.Write(encoded)
	return err
}

// Record writes one line of a command with output.RecordFormats, as soon as it is found: the text, or value as JSON. JSON omits
// a record whose value is nil. The command fails at its end if a write has failed.
func (r Request) Record(value any, format string, args ...any) {
	if r.Format != "json" {
		fmt.Fprintf(r.Stdout, format+"\n", args...)
	} else if value != nil {
		_ = json.NewEncoder(r.Stdout).Encode(value) // the buffer keeps a write error for its Flush
	}
}
