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

	"github.com/coordd/coordd/locksmith/command"
	"github.com/coordd/coordd/locksmith/fetch"
	"github.com/coordd/coordd/locksmith/line"
)

// Request is a request for a reboot. The zero Request asks for none.
type Request struct {
	Why  string    // one line of at most 300 bytes
	Made time.Time // when it was last made; zero: unknown
}

// Wanted asks all triggers, one after another. Each reason begins with the name of its trigger. If a
// trigger fails or its answer is invalid, that is an error and never a request. The requests of the
// others are valid then.
func (h *Host) Wanted(ctx context.Context) (requests []Request, err error) {
	c := &h.Settings.Triggers
	ask := func(name string, wanted func(context.Context) (Request, error)) {
		if r, failed := wanted(ctx); failed != nil {
			err = errors.Join(err, fmt.Errorf("trigger: %s: %w", name, failed))
		} else if r.Why != "" {
			requests = append(requests, Request{name + ": " + r.Why, r.Made})
		}
	}
	if c.SentinelFile != "" {
		ask("sentinel file "+c.SentinelFile, sentinelFile(c.SentinelFile).Wanted)
	}
	if c.UpdateEngine {
		ask("update_engine", h.engine.Wanted)
	}
	if len(c.SentinelCommand) > 0 {
		ask("sentinel command "+c.SentinelCommand[0], sentinelCommand(c.SentinelCommand).Wanted) // the arguments may be secret
	}
	if c.Needrestart {
		ask("needrestart", h.needrestart.Wanted)
	}
	return requests, err
}

// commandTimeout limits how long a program may run. needrestart reads every
// kernel image of the machine.
const commandTimeout = time.Minute

// sentinelCommand is a program whose exit status says whether a reboot is
// needed.
type sentinelCommand []string

// Wanted runs the program. The reason is the first line of its output.
func (c sentinelCommand) Wanted(ctx context.Context) (Request, error) {
	r, err := run(ctx, c)
	switch {
	case err != nil:
		return Request{}, err
	case r.ExitCode == 0:
		return Request{Why: cmp.Or(r.FirstLine(), "it exited with 0")}, nil
	case r.ExitCode == 1:
		return Request{}, nil
	}
	return Request{}, r.ExitError()
}

// run runs a program with a limit for its time and for its output.
func run(ctx context.Context, argv []string) (command.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	r, err := command.Run(ctx, argv, command.Options{})
	if err == nil && len(r.Stdout) >= command.MaxOutput {
		err = errors.New("its output is too long")
	}
	return r, err
}

// sentinelFile is a file that requests a reboot while it exists.
type sentinelFile string

// Wanted checks whether the file exists. The request was made when the file, or the list
// of packages beside it, was last written or touched.
func (f sentinelFile) Wanted(context.Context) (Request, error) {
	text, made, err := fetch.File(string(f), maxText)
	if errors.Is(err, fs.ErrNotExist) {
		return Request{}, nil
	}
	if err != nil {
		return Request{}, err
	}
	packages, added, err := fetch.File(string(f)+".pkgs", maxText)
	if err != nil {
		packages = nil // the list is only for people
	} else if added.After(made) {
		made = added
	}
	return Request{Why: whyFile(string(text), string(packages)), Made: made}, nil
}

// whyFile returns the list of packages, as Debian's and Ubuntu's packages write it, or
// else the first line of the file.
func whyFile(text, packages string) string {
	if why := line.Of(packageList(packages), maxWhy); why != "" {
		return why
	}
	for first := range strings.Lines(text) {
		if why := line.Of(strings.Trim(first, "* \t\r\n"), maxWhy); why != "" { // Ubuntu: *** System restart required ***
			return why
		}
	}
	return "it exists"
}

// maxText limits how many bytes are read from a file: its text is only for people.
const maxText = 16 << 10

// packageList joins the names of packages, one per line and often repeated, to one line.
func packageList(text string) string {
	if len(text) == maxText { // the last name may be cut off
		text = text[:strings.LastIndexByte(text, '\n')+1]
	}
	names := strings.Fields(text)
	slices.Sort(names)
	return strings.Join(slices.Compact(names), ", ")
}

// maxWhy is the size limit of a reason in bytes.
const maxWhy = 300
