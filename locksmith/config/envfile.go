package config

import (
	"fmt"
	"strings"

	"github.com/coordd/coordd/recipes/input"
)

// Messages about the lines of a file of variables. They quote no value, which may be a password.
const (
	ignoredLine = "the line is ignored: write NAME=value, or # before a comment"
	wrongPrefix = "%s is no setting: write %s"
	notSetHere  = "%s: not set here: write %[1]s=value on a separate line, and close the quotes before it"
)

// readEnvFile returns the text of a file of variables. A missing file counts as empty.
func readEnvFile(path string) (string, error) {
	data, err := input.ReadRegularFile(path, input.MaxTextBytes)
	switch {
	case err != nil && isMissing(path):
		return "", nil
	case err != nil:
		return "", fmt.Errorf("config: %w", err)
	}
	return envText(path, data)
}

const byteOrderMark = "\ufeff"

// envText returns the content of a file of variables as parseEnvFile needs it.
func envText(path string, data []byte) (string, error) {
	text := strings.TrimPrefix(string(data), byteOrderMark)
	if strings.Contains(text, "\x00") {
		return "", fmt.Errorf("%s: it contains zero bytes: save it as UTF-8", path)
	}
	return strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text), nil
}

// statement is a line of a file of variables, with the lines that continue it.
type statement struct {
	line        int
	text        string
	assigns     bool // it has a =; otherwise name is the whole line
	name, value string
	openQuote   byte // that takes the rest of the file into the value; 0: none
}

// parseEnvFile returns all but comments and empty lines. It parses them like systemd's EnvironmentFile= (man systemd.exec), and
// "export NAME=value" like a shell.
func parseEnvFile(text string) (all []statement) {
	for line := 1; text != ""; {
		s := statement{line: line}
		s.text, _, _ = strings.Cut(text, "\n")
		if start := strings.TrimSpace(s.text); start != "" && start[0] != '#' && start[0] != ';' {
			s.name, _, s.assigns = strings.Cut(s.text, "=")
			if s.assigns {
				var length int
				s.value, length, s.openQuote = parseValue(text[len(s.name)+1:])
				s.text = text[:len(s.name)+1+length]
			}
			s.name = strings.TrimPrefix(strings.Join(strings.Fields(s.name), " "), "export ")
			all = append(all, s)
		}
		line += strings.Count(s.text, "\n") + 1
		text = strings.TrimPrefix(text[len(s.text):], "\n")
	}
	return all
}

// anyPrefix matches the prefixes of our variables, and what people write instead.
var anyPrefix = lazyRegexp(`^LOCK_?(SMITH(_CTL|[A-Z]*)|RESTART)_`)

// splitVariable returns the prefix of a name, or "", and the rest. Both are in capitals.
func splitVariable(name string) (prefix, key string) {
	name = strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
	prefix = anyPrefix().FindString(name)
	return prefix, name[len(prefix):]
}

// The parts of a value, without the spaces around them.
var (
	quotedPart = lazyRegexp(`(?s)^[ \t]*(?:'([^']*)'|"((?:[^"\\]|\\.)*)")`)
	plainPart  = lazyRegexp(`(?s)^[ \t]*((?:[^\n\\]|\\.)*?)[ \t]*(?:(\n)|\\?$)`)
)

// A backslash joins two lines. Otherwise it protects any character outside quotes, and only a few in double quotes.
var (
	plainEscape  = lazyRegexp(`\\(?:\n|(.))`)
	quotedEscape = lazyRegexp("\\\\(?:\n|([\"\\\\`$]))")
)

// parseValue parses a value at the start of text and returns how many bytes of text it takes. As in systemd, a value is any
// number of quoted parts and then a plain one, in which a quote is a normal character. An open quote ends with the text.
func parseValue(text string) (value string, length int, openQuote byte) {
	var b strings.Builder
	for part := quotedPart().FindStringSubmatch(text); part != nil; part = quotedPart().FindStringSubmatch(text[length:]) {
		b.WriteString(part[1] + quotedEscape().ReplaceAllString(part[2], "$1"))
		length += len(part[0])
	}
	part := plainPart().FindStringSubmatch(text[length:]) // it matches every text
	if strings.IndexAny(part[1], `"'`) == 0 {
		quote := part[1][0]
		_, rest, _ := strings.Cut(text[length:], string(quote))
		if quote == '"' {
			rest = quotedEscape().ReplaceAllString(rest, "$1")
		}
		return b.String() + rest, len(text), quote
	}
	return b.String() + plainEscape().ReplaceAllString(part[1], "$1"), length + len(part[0]) - len(part[2]), 0
}
