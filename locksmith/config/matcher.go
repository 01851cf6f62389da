package config

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

// Matcher is a condition on one label of an alert. Its JSON is that of Alertmanager's API.
type Matcher struct {
	Name    string `json:"name"`
	Value   string `json:"value"`
	IsRegex bool   `json:"isRegex"`
	IsEqual bool   `json:"isEqual"` // false: the label must not match
}

// Matchers select the alerts that fit all of them.
type Matchers []Matcher

var (
	matcherHead  = lazyRegexp(`^([a-zA-Z_]\w*)\s*(=~|!~|!=|=)\s*`)
	quotedValue  = lazyRegexp(`(?s)^"((?:[^"\\]|\\.)*)"`)
	plainValue   = lazyRegexp(`^[^\s,"'=~][^\s,"']*`)
	escapeValue  = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)
	restoreValue = strings.NewReplacer(`\\`, `\`, `\"`, `"`, `\n`, "\n") // other backslashes stay, as in \.
)

// String returns m in the syntax of the settings.
func (m Matcher) String() string {
	operator := "!="
	switch {
	case m.IsEqual && m.IsRegex:
		operator = "=~"
	case m.IsEqual:
		operator = "="
	case m.IsRegex:
		operator = "!~"
	}
	return m.Name + operator + `"` + escapeValue.Replace(m.Value) + `"`
}

// String returns the matchers in the syntax of the settings.
func (all Matchers) String() string {
	texts := make([]string, len(all))
	for i, m := range all {
		texts[i] = m.String()
	}
	return "{" + strings.Join(texts, ", ") + "}"
}

// parseMatchers reads one or more matchers. Commas separate them, and braces may enclose them.
func parseMatchers(text string) (all Matchers, err error) {
	if !utf8.ValidString(text) {
		return nil, errors.New("it is not UTF-8")
	}
	rest := strings.TrimSpace(text)
	if strings.HasPrefix(rest, "{") && strings.HasSuffix(rest, "}") {
		rest = strings.TrimSpace(rest[1 : len(rest)-1])
	}
	for {
		var m Matcher
		if m, rest, err = cutMatcher(rest); err != nil {
			return nil, err
		}
		all = append(all, m)
		after, hasComma := strings.CutPrefix(strings.TrimSpace(rest), ",")
		if rest = strings.TrimSpace(after); rest == "" {
			return all, nil
		}
		if !hasComma {
			return nil, fmt.Errorf("%.60q follows the value of %s: put the whole value in double quotes, and a comma between two matchers", rest, m.Name)
		}
	}
}

// cutMatcher reads the matcher at the beginning of a text.
func cutMatcher(text string) (m Matcher, rest string, err error) {
	head := matcherHead().FindStringSubmatch(text)
	if head == nil {
		return m, "", fmt.Errorf("%.60q is not a matcher: write a label, one of = != =~ !~, and a value, such as %s", text, exampleMatcher)
	}
	m = Matcher{Name: head[1], IsEqual: head[2][0] == '=', IsRegex: strings.HasSuffix(head[2], "~")}
	rest = text[len(head[0]):]
	if quoted := quotedValue().FindStringSubmatch(rest); quoted != nil {
		m.Value = restoreValue.Replace(quoted[1])
		return m, rest[len(quoted[0]):], nil
	}
	plain := plainValue().FindString(rest)
	if plain == "" {
		return m, "", fmt.Errorf("%s%s must be followed by a value in double quotes", m.Name, head[2])
	}
	m.Value = restoreValue.Replace(plain)
	return m, rest[len(plain):], nil
}

// pattern returns what the value of m matches. As in Alertmanager, it must match a whole label.
func (m Matcher) pattern() (*regexp.Regexp, error) {
	value := m.Value
	if !m.IsRegex {
		value = regexp.QuoteMeta(value)
	}
	if _, err := regexp.Compile(value); err != nil { // a)|(b would be valid in parentheses
		return nil, err
	}
	return regexp.Compile("^(?:" + value + ")$")
}

// valueMatches reports whether the value of m matches one of some labels. An invalid one matches none.
func (m Matcher) valueMatches(labels ...string) bool {
	pattern, err := m.pattern()
	return err == nil && slices.ContainsFunc(labels, pattern.MatchString)
}
