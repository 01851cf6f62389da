package worker

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// apt-get update fails if any repository does, and only its text says which. To learn whether the security repositories are
// among them, it runs once more with only their entries of apt's sources.

// aptTarget is a list of packages that apt's sources name.
type aptTarget struct {
	file     string // of the sources
	entry    int    // the number of the line or of the stanza in that file, from 1
	suite    string
	listName string // in apt's directory of lists
}

const aptTargetFormat = "$(SOURCESENTRY)\t$(RELEASE)\t$(FILENAME)"

var aptTargetLine = regexp.MustCompile(`(?m)^(.+):(\d{1,9})\t(.*)\t(.+)$`)

// securityTargets returns the lists of the security repositories, also of one that has never answered. dir is apt's directory of lists.
func (a *apt) securityTargets(ctx context.Context, dir string, args ...string) (targets []aptTarget, err error) {
	args = append(args, "indextargets", "--no-release-info", "--format", aptTargetFormat, "Identifier: Packages")
	out, err := a.query(ctx, a.command("apt-get", systemIndex, a.options.general, args...)...)
	if err != nil {
		return nil, err
	}

	prefixes := securityListPrefixes(os.DirFS(dir))
	for _, match := range aptTargetLine.FindAllStringSubmatch(out, -1) {
		entry, _ := strconv.Atoi(match[2]) // the pattern allows only numbers that fit
		t := aptTarget{file: match[1], entry: entry, suite: strings.Trim(match[3], "/"), listName: filepath.Base(match[4])}
		if strings.HasSuffix(t.suite, "-security") || hasAnyPrefix(t.listName, prefixes...) {
			targets = append(targets, t)
		}
	}
	return targets, nil
}

// updateSecurityLists succeeds if all security repositories answer. It leaves the lists of the other repositories as they are.
func (a *apt) updateSecurityLists(ctx context.Context, dir string) error {
	targets, err := a.securityTargets(ctx, dir)
	if err != nil {
		return err
	}
	if len(targets) == 0 {
		return errNoSecurityRepository
	}

	sources, err := os.MkdirTemp("", "locksmith-sources")
	if err != nil {
		return err
	}
	defer os.RemoveAll(sources)
	if err := copyEntries(targets, sources); err != nil {
		return err
	}
	only := []string{"-o", "Dir::Etc::SourceList=" + os.DevNull, "-o", "Dir::Etc::SourceParts=" + sources}

	// apt itself confirms that the copies have all security repositories.
	copied, err := a.securityTargets(ctx, dir, only...)
	if err != nil {
		return err
	}
	for _, t := range targets {
		if !slices.ContainsFunc(copied, func(c aptTarget) bool { return c.listName == t.listName }) {
			return fmt.Errorf("cannot find entry %d in %s", t.entry, t.file)
		}
	}

	return a.update(ctx, append(only, "-o", "APT::Get::List-Cleanup=false")...)
}

// copyEntries writes the entry of each target into a file of its own in a directory.
func copyEntries(targets []aptTarget, dir string) error {
	type location struct {
		file  string
		entry int
	}
	isCopied := map[location]bool{}

	for i, t := range targets {
		if isCopied[location{t.file, t.entry}] {
			continue
		}
		isCopied[location{t.file, t.entry}] = true

		text, err := os.ReadFile(t.file)
		if err != nil {
			return err
		}
		entries, extension := strings.Split(string(text), "\n"), ".list"
		if filepath.Ext(t.file) == ".sources" {
			entries, extension = splitStanzas(string(text)), ".sources"
		}
		if t.entry < 1 || t.entry > len(entries) {
			return errors.New(t.file + " has changed")
		}

		if err := os.WriteFile(filepath.Join(dir, strconv.Itoa(i)+extension), []byte(entries[t.entry-1]+"\n"), 0o600); err != nil {
			return err
		}
	}
	return nil
}

var (
	commentLine = regexp.MustCompile(`(?m)^#.*\n?`)
	emptyLines  = regexp.MustCompile(`\n(?:\r?\n)+`)
)

// splitStanzas splits a file in the format deb822 as apt does, which does not count a stanza that has only comments.
func splitStanzas(text string) []string {
	return emptyLines.Split(strings.TrimLeft(commentLine.ReplaceAllString(text, ""), "\r\n"), -1)
}
