package update

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/command"
)

const (
	maxList     = 900 << 10 // bytes of a list of packages; it must fit into a file of the state directory
	listTimeout = time.Minute
)

// Packages returns the versions that dpkg and RPM have installed, in order. Each is a name, a space and a version.
func Packages(ctx context.Context) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	var all []string
	var failed error
	for _, argv := range [][]string{
		{"dpkg-query", "--show", `--showformat=${db:Status-Status} ${Package} ${Version}\n`},
		{"rpm", "--query", "--all", "--nodigest", "--nosignature", `--queryformat=installed %{NAME} %{EVR}\n`},
	} {
		found, err := list(ctx, argv)
		if err != nil && !errors.Is(err, exec.ErrNotFound) {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", argv[0], err))
		}
		all = append(all, found...)
	}
	if len(all) == 0 { // a system that has the program of the other kind has no database for it
		return nil, errors.Join(errors.New("neither dpkg nor RPM lists a package"), failed)
	}
	slices.Sort(all)
	return slices.Compact(all), nil
}

func list(ctx context.Context, argv []string) ([]string, error) {
	r, err := command.Run(ctx, argv, command.Options{MaxStdout: maxList})
	switch {
	case err != nil:
		return nil, err
	case r.ExitCode != 0:
		return nil, r.ExitError()
	case len(r.Stdout) >= maxList:
		return nil, errors.New("its output is too long")
	}
	return parseList(r.Stdout), nil
}

// parseList reads lines of a status, a name and a version. It leaves out packages that have no files on the machine.
func parseList(text string) (versions []string) {
	for entry := range strings.Lines(text) {
		if f := strings.Fields(entry); len(f) == 3 && f[0] != "not-installed" && f[0] != "config-files" {
			versions = append(versions, f[1]+" "+f[2])
		}
	}
	return versions
}

// Added returns the versions that are in after and not in before. Both are results of Packages.
func Added(before, after []string) []string {
	return slices.DeleteFunc(slices.Clone(after), func(version string) bool {
		_, was := slices.BinarySearch(before, version)
		return was
	})
}
