package config

import (
	"errors"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/coordd/coordd/locksmith/internal/host/command"
)

// ParseCommand reads a command from the command line: words separated by spaces, or a YAML list such as
// [/bin/sh, -c, "a | b"]. An empty text is no command.
func ParseCommand(text string) ([]string, error) {
	argv, shell, err := parseCommand(text)
	if shell != nil {
		return nil, shell
	}
	return argv, err
}

// ParseCheck is [ParseCommand] for a check from a file or a variable. Earlier releases gave the syntax of a shell to the program,
// so that is only a warning, unless a part of the check would not run.
func ParseCheck(text string) (argv []string, warning string, err error) {
	argv, shell, err := parseCommand(text)
	switch {
	case err != nil:
		return nil, "", err
	case shell != nil && shell.SkipsPart:
		return nil, "", shell
	case shell != nil:
		warning = shell.Error()
	case slices.Contains(argv, "#"):
		warning = errComment.Error()
	}
	return argv, warning, nil
}

func parseCommand(text string) (argv []string, shell *command.ShellError, err error) {
	text = strings.TrimSpace(text)
	isTest := strings.HasPrefix(text, "[ ") && !strings.Contains(text, ", ") // the program [
	if isTest || !strings.HasPrefix(text, "[") {
		argv = strings.Fields(text)
		return argv, command.ShellInLine(text), command.CheckScript(argv)
	}
	list, err := parseYAML([]byte(text))
	if err != nil {
		return nil, nil, err
	}
	for _, word := range list.Content {
		if list.Kind != yaml.SequenceNode || word.Kind != yaml.ScalarNode {
			return nil, nil, errors.New("it must be a list of texts: put arguments with punctuation into quotes")
		}
		argv = append(argv, word.Value)
	}
	if err := command.Validate(argv); err != nil {
		return nil, nil, err
	}
	return argv, command.ShellInArguments(argv), command.CheckScript(argv)
}

// dropsCheck reports whether the syntax of a shell makes the program of a setting answer without a part of its check.
func dropsCheck(name string, shell *command.ShellError) bool {
	return shell.SkipsPart && name != "reboot.command" && !strings.HasPrefix(name, "hooks.")
}

func validateProgram(name string, argv []string) error {
	if shell := command.ShellInArguments(argv); shell != nil && dropsCheck(name, shell) {
		return shell
	}
	if err := command.CheckScript(argv); err != nil {
		return err
	}
	return command.Validate(argv)
}

var errComment = errors.New("no shell reads it, so # and what follows are arguments: put a comment on a line of its own")

// checkProgram returns a doubt about a valid program.
func checkProgram(argv []string) error {
	if shell := command.ShellInArguments(argv); shell != nil {
		return shell
	}
	if slices.Contains(argv, "#") {
		return errComment
	}
	return nil
}
