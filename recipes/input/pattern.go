package input

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

var (
	// plainItemPattern matches an item of a list of names. It may have wildcards, but no other operators.
	plainItemPattern = lazyRegexp(`^[\pL\d_:. *+-]+$`)
	// globPattern finds a star that is meant as in a shell.
	globPattern = lazyRegexp(`([\pL\d_:-])\*`)
)

// Pattern compiles a regular expression that must match a whole name, like those of Prometheus. A list, such as A,B or
// [A, B] or A | B, also matches each of its items.
func Pattern(text string) (*regexp.Regexp, error) { return anyOf(text, itemsOf(text)) }

// WidePattern is [Pattern] for where it is safer to match too much. It also matches what [CheckPattern] names as the second
// reading, names in any case, and all names if the text is a label selector.
func WidePattern(text string) (*regexp.Regexp, error) {
	if isSelector(text) {
		text = ".*"
	}
	items := itemsOf(text)
	for _, item := range itemsOf(text) {
		items = append(items, secondReading(item))
	}
	return anyOf("(?i)"+text, items)
}

// CheckPattern returns an [*AmbiguousError] if a space in a pattern may separate names, or a star may be that of a shell.
// It returns another error for a label selector.
func CheckPattern(text string) error {
	if isSelector(text) {
		return fmt.Errorf("%.60q looks like a label selector, but only names are compared: write some, such as DiskFull|NodeDown", text)
	}
	for _, item := range itemsOf(text) {
		if second := secondReading(item); second != item {
			return ambiguous(item, "("+item+")", second)
		}
	}
	return nil
}

func isSelector(text string) bool { return strings.Contains(text, "=") }

func secondReading(item string) string {
	return strings.Join(strings.Fields(globPattern().ReplaceAllString(item, "$1.*")), "|")
}

// itemsOf returns the items of a pattern that is a list of one or more plain items, the expression in /…/, or nil.
func itemsOf(text string) []string {
	if len(text) > 2 && text[0] == '/' && strings.HasSuffix(text, "/") { // as in JavaScript and Grafana
		return []string{text[1 : len(text)-1]}
	}
	items := split(text, func(r rune) bool { return strings.ContainsRune(",;|\n", r) })
	if slices.ContainsFunc(items, func(item string) bool { return !plainItemPattern().MatchString(item) }) {
		return nil
	}
	return items
}

// anyOf compiles an expression, with those of the items that are valid as alternatives.
func anyOf(expression string, items []string) (*regexp.Regexp, error) {
	if _, err := regexp.Compile(expression); err != nil {
		return nil, err // the error quotes the expression as it was written
	}
	for _, item := range items {
		if _, err := regexp.Compile(item); err == nil {
			expression += "|" + item
		}
	}
	return regexp.Compile("^(?s:" + expression + ")$")
}
