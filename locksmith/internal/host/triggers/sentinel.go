package triggers

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/fetch"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/line"
)

// exitNo is the exit code with which the sentinel command wants no reboot. 0 wants one, and every other code is a failure.
const exitNo = 1

// CommandError says that the sentinel command has given no answer.
type CommandError struct{ Err error }

func (e CommandError) Error() string { return e.Err.Error() }

func (e CommandError) Unwrap() error { return e.Err }

// askSentinelCommand runs the program whose exit status says whether a reboot is needed. The reason is the first
// line of its output.
func (t *Triggers) askSentinelCommand(ctx context.Context) (Request, error) {
	r, err := run(ctx, t.settings.Triggers.SentinelCommand)
	switch {
	case err != nil:
		return Request{}, CommandError{err}
	case r.ExitCode == 0:
		target := machine.Release{Kernel: namedKernel(r.Stdout, runningKernel())}
		return Request{Why: cmp.Or(r.FirstLine(), "it exited with 0"), For: target, EndsWithReboot: true}, nil
	case r.ExitCode == exitNo:
		return Request{}, nil
	}
	return Request{}, CommandError{r.ExitError()}
}

// askSentinelFile checks the file that requests a reboot while it exists. The request was made when the file, or the list
// of packages beside it, was last written or touched.
func (t *Triggers) askSentinelFile(context.Context) (Request, error) {
	file := t.settings.Triggers.SentinelFile
	text, made, err := fetch.File(file, maxText)
	if errors.Is(err, fs.ErrNotExist) {
		return Request{}, nil
	}
	if err != nil {
		return Request{}, err
	}
	packages, added, err := fetch.File(file+".pkgs", maxText)
	if err != nil {
		packages = nil // the list is only for display
	} else if added.After(made) {
		made = added
	}
	target := machine.Release{Kernel: newerKernel(string(packages), runningKernel())}
	return Request{Why: whyFile(string(text), string(packages)), Made: made, For: target}, nil
}

// whyFile returns the list of packages, as Debian's and Ubuntu's packages write it, or
// else the first line of the file.
func whyFile(text, packages string) string {
	if len(packages) == maxText { // the last name may be cut off
		packages = packages[:strings.LastIndexByte(packages, '\n')+1]
	}
	names := slices.Compact(slices.Sorted(strings.FieldsSeq(packages))) // they are often repeated
	if why := line.Of(strings.Join(names, ", "), maxWhy); why != "" {
		return why
	}
	for first := range strings.Lines(text) {
		if why := line.Of(strings.Trim(first, "* \t\r\n"), maxWhy); why != "" { // Ubuntu: *** System restart required ***
			return why
		}
	}
	return "it exists"
}
