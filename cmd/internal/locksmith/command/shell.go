package command

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// No shell reads a command, so its operators would become arguments. Many programs ignore those and succeed: the check
// "redis-cli ping | grep -q PONG" would always pass.

// operators are arguments that no program is meant to get. ";" is missing, because find(1) needs it.
var operators = []string{"|", "||", "|&", "&&", "2>&1"}

// shellSyntax finds pipes, lists, redirections, substitutions and quoted words in a line. It allows the & and ; of a URL.
var shellSyntax = regexp.MustCompile("\\|\\|?|&&|[&;](\\s|$)|(^|\\s)([0-9]?[<>]+|[\"'])|\\$\\(|`")

func errShell(operator string) error {
	return fmt.Errorf(`%q needs a shell, and none reads the command: write it as [/bin/sh, -c, "a | b"]`, operator)
}

func refuseOperators(argv []string) error {
	if i := slices.IndexFunc(argv, func(s string) bool { return slices.Contains(operators, s) }); i >= 0 {
		return errShell(argv[i])
	}
	return nil
}

// Split splits a line at spaces. It refuses one that was written for a shell.
func Split(line string) ([]string, error) {
	if found := shellSyntax.FindString(line); found != "" {
		return nil, errShell(strings.TrimSpace(found))
	}
	return strings.Fields(line), nil
}
