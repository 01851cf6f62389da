package config

import (
	"errors"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/coordd/coordd/cmd/internal/locksmith/command"
)

// ParseCommand reads a command from a flag or a variable: words separated by spaces, or a YAML list such as
// [/bin/sh, -c, "a | b"]. An empty text is no command.
func ParseCommand(text string) (argv []string, err error) {
	text = strings.TrimSpace(text)
	isTest := strings.HasPrefix(text, "[ ") && !strings.Contains(text, ", ") // the program [
	if isTest || !strings.HasPrefix(text, "[") {
		return command.Split(text)
	}
	list, err := parseYAML([]byte(text))
	if err != nil {
		return nil, err
	}
	for _, word := range list.Content {
		if list.Kind != yaml.SequenceNode || word.Kind != yaml.ScalarNode {
			return nil, errors.New("it must be a list of texts: put arguments with punctuation into quotes")
		}
		argv = append(argv, word.Value)
	}
	return argv, command.Validate(argv)
}
