package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/fetch"
	"github.com/coordd/coordd/locksmith/internal/config"
	"github.com/coordd/coordd/locksmith/internal/deadline"
	"github.com/coordd/coordd/locksmith/internal/host/command"
	"github.com/coordd/coordd/locksmith/line"
)

const (
	maxText = 16 << 10 // bytes that are read from a file: its text is only for display
	maxWhy  = 300      // bytes of a reason
)

// Request is a request for a reboot. The zero Request asks for none.
type Request struct {
	Why  string    // one line of at most 300 bytes
	Made time.Time // when it was last made; zero: unknown
	For  Release   // the kernel or system that the reboot must start instead of the running one, if the trigger knows
	// EndsWithReboot says that the request must be gone after the reboot. It is set for the sentinel command and a full reboot.
	EndsWithReboot bool
}

// CommandError says that the sentinel command has given no answer.
type CommandError struct{ Err error }

func (e CommandError) Error() string { return e.Err.Error() }

func (e CommandError) Unwrap() error { return e.Err }

// Wanted asks all triggers, one after another. Each reason begins with the name of its trigger. If a
// trigger fails or its answer is invalid, that is an error and never a request. The requests of the
// others are valid then.
func (h *Host) Wanted(ctx context.Context) (requests []Request, err error) {
	c := &h.Settings.Triggers
	ask := func(name string, wanted func(context.Context) (Request, error)) {
		if r, failed := wanted(ctx); failed != nil {
			err = errors.Join(err, fmt.Errorf("trigger: %s: %w", name, failed))
		} else if r.Why != "" {
			r.Why = name + ": " + r.Why
			if h.Settings.Reboot.Method == config.MethodSoftReboot { // which keeps the kernel on purpose
				r.For, r.EndsWithReboot = Release{}, false
			}
			requests = append(requests, r)
		}
	}
	if c.SentinelFile != "" {
		ask("sentinel file "+c.SentinelFile, h.askSentinelFile)
	}
	if c.UpdateEngine {
		ask("update_engine", h.engine.Wanted)
	}
	if len(c.SentinelCommand) > 0 {
		ask("sentinel command "+c.SentinelCommand[0], h.askSentinelCommand) // the arguments may be secret
	}
	if c.Needrestart {
		ask("needrestart", h.needrestart.Wanted)
	}
	if c.DNF {
		ask("dnf", h.askDNF)
	}
	return requests, err
}

// askSentinelCommand runs the program whose exit status says whether a reboot is needed. The reason is the first
// line of its output.
func (h *Host) askSentinelCommand(ctx context.Context) (Request, error) {
	r, err := run(ctx, h.Settings.Triggers.SentinelCommand)
	switch {
	case err != nil:
		return Request{}, CommandError{err}
	case r.ExitCode == 0:
		target := Release{Kernel: namedKernel(r.Stdout, runningKernel())}
		return Request{Why: cmp.Or(r.FirstLine(), "it exited with 0"), For: target, EndsWithReboot: true}, nil
	case r.ExitCode == exitNo:
		return Request{}, nil
	}
	return Request{}, CommandError{r.ExitError()}
}

// triggerTimeout is long, because needrestart reads every kernel image of the machine.
const triggerTimeout = time.Minute

// run runs a program with a limit for its time and for its output.
func run(ctx context.Context, argv []string) (command.Result, error) {
	ctx, cancel := deadline.After(ctx, triggerTimeout)
	defer cancel()
	r, err := command.Run(ctx, argv, command.Options{})
	if err == nil && len(r.Stdout) >= command.MaxOutput {
		err = errors.New("its output is too long")
	}
	return r, err
}

// askSentinelFile checks the file that requests a reboot while it exists. The request was made when the file, or the list
// of packages beside it, was last written or touched.
func (h *Host) askSentinelFile(context.Context) (Request, error) {
	file := h.Settings.Triggers.SentinelFile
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
	target := Release{Kernel: newerKernel(string(packages), runningKernel())}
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
