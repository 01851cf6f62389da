package command

import (
	"errors"
	"fmt"
	"path/filepath"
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

// ErrSplitScript says that the words of a shell's script are separate arguments. The shell then runs only the first:
// [sh, -c, systemctl, is-active, x] lists all units, and always succeeds.
var ErrSplitScript = errors.New(`a shell runs only the first argument after -c, and this script uses none of the others: ` +
	`write the whole script as one argument, as in [/bin/sh, -c, "systemctl is-active nginx"]`)

var shells = []string{"sh", "ash", "bash", "dash", "ksh", "mksh", "zsh"}

// CheckScript returns [ErrSplitScript] if a command gives a shell arguments that its script cannot read. The shell may follow
// another program, such as env or timeout. One argument is allowed: it is the name of the script, for error messages.
// One with a space is no name, but what YAML has split off at a comma.
func CheckScript(argv []string) error {
	for i, word := range argv {
		if !slices.Contains(shells, filepath.Base(word)) {
			continue
		}
		if i > 0 && slices.Contains([]string{"-s", "--shell"}, argv[i-1]) { // of su or runuser, whose own arguments follow
			continue
		}

		script, arguments := inlineScript(argv[i+1:])
		if strings.Contains(script, "$") {
			return nil // what follows is for the script
		}
		if len(strings.Fields(strings.Join(arguments, " "))) > 1 {
			return ErrSplitScript
		}
	}
	return nil
}

// inlineScript returns the script that the arguments of a shell give with -c, and what follows it. Without -c, both are empty.
func inlineScript(args []string) (script string, arguments []string) {
	isInline := false
	for i := 0; i < len(args); i++ {
		switch word := args[i]; {
		case word == "--rcfile", word == "--init-file":
			i++ // its value
		case strings.HasPrefix(word, "--"):
		case strings.HasPrefix(word, "-"), strings.HasPrefix(word, "+"):
			isInline = isInline || strings.Contains(word, "c")
			i += strings.Count(strings.ToLower(word), "o") // -o and -O have a value, such as pipefail
		case isInline:
			return word, args[i+1:]
		default:
			return "", nil // it runs a file
		}
	}
	return "", nil
}
