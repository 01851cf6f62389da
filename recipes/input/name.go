package input

import (
	"fmt"
	"strings"
	"unicode"
)

const hasComment = "has a comment, which counts as part of the value here: put it on a line of its own"

var (
	// placeholderPattern finds what a shell, a template or its reader should have replaced.
	placeholderPattern = lazyRegexp(`\$[{(\pL_]|\{\{|\}\}|\{%|%\{|<%|^<.*>$|^\{.*\}$|^%\w+%$|^%\pL$|^@\w+@$`)
	commentPattern     = lazyRegexp(`(?:^|\s)#|#\s|\s(?://|;)`)
)

// CheckName reports the signs that a name is not the one that was meant: those of [CheckLiteral], and a list. Such a name is
// still valid, and one that is in use must keep working: the caller warns then, and refuses only a new one.
func CheckName(name string) error {
	if err := CheckLiteral(name); err != nil {
		return err
	}
	if strings.ContainsAny(name, ",;") || unbracket(name) != name {
		return fmt.Errorf("%.60q looks like a list: give one name", name)
	}
	return nil
}

// CheckLiteral reports what a shell or a template would have removed from a name or a path, but nothing has: a comment,
// quotes, a variable, and spaces or hidden characters.
func CheckLiteral(text string) error {
	if err := Hidden(text); err != nil {
		return fmt.Errorf("%.60q: %w", text, err)
	}
	var problem string
	switch {
	case commentPattern().MatchString(text):
		problem = hasComment
	case placeholderPattern().MatchString(text):
		problem = "has a variable that nothing has replaced: write its value"
	case strings.Trim(text, quotes) != text:
		problem = "has quotes, which count as part of the value here: leave them out"
	case strings.TrimSpace(text) != text:
		problem = "begins or ends with a space: leave it out"
	default:
		return nil
	}
	return fmt.Errorf("%.60q %s", text, problem)
}

// Similar returns a name of the list that is not name, but that people take for the same: it differs only in case, or in
// its dashes, underscores and spaces. It returns "" if there is none.
func Similar(name string, names []string) string {
	fold := func(r rune) rune {
		if r == '_' || unicode.IsSpace(r) || unicode.Is(unicode.Pd, r) {
			return '-'
		}
		return unicode.ToLower(r)
	}
	folded := strings.Map(fold, name)
	for _, other := range names {
		if other != name && strings.Map(fold, other) == folded {
			return other
		}
	}
	return ""
}
