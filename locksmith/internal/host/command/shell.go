package command

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// ShellError names syntax of a shell in a command. No shell reads a command, so the program gets that as arguments. Many
// ignore those and succeed: the check "redis-cli ping | grep -q PONG" would always pass.
type ShellError struct {
	Syntax    string
	SkipsPart bool // a part of the command would not run
}

func (e *ShellError) Error() string {
	return fmt.Sprintf(`%q needs a shell, and none reads the command: write it as [/bin/sh, -c, "a | b"]`, e.Syntax)
}

// ShellInArguments finds an argument that no program is meant to get, or returns nil. It allows ";", which find(1) needs.
func ShellInArguments(argv []string) *ShellError {
	for _, operator := range []string{"|", "||", "|&", "&&", "2>&1"} {
		if slices.Contains(argv, operator) {
			return &ShellError{Syntax: operator, SkipsPart: operator != "2>&1"}
		}
	}
	return nil
}

// Both patterns allow the & and ; of a URL.
var (
	joiningSyntax = regexp.MustCompile("\\|\\|?|&&|[&;]\\s|(^|\\s)[0-9]?<+|\\$\\(|`") // pipes, lists, input and substitutions
	otherSyntax   = regexp.MustCompile(`[&;]$|(^|\s)([0-9]?>+|["'])`)                 // terminators, output and quoted words
)

// ShellInLine finds syntax of a shell in a line that will be split at spaces, or returns nil.
func ShellInLine(line string) *ShellError {
	for _, syntax := range []*regexp.Regexp{joiningSyntax, otherSyntax} {
		if found := syntax.FindString(strings.TrimSpace(line)); found != "" {
			return &ShellError{Syntax: strings.TrimSpace(found), SkipsPart: syntax == joiningSyntax}
		}
	}
	return nil
}
