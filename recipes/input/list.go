package input

import (
	"net/netip"
	"strings"
	"unicode"
)

var trailingCommentPattern = lazyRegexp(`\s#.*`)

// List splits a list at commas and line breaks: a,b or a, b or ["a", "b"]. Items lose the spaces and quotes around them, and
// empty ones are left out. An item may contain spaces.
func List(text string) []string {
	return split(text, func(r rune) bool { return r == ',' || r == '\n' })
}

// Words is [List] for items without spaces, such as addresses. Spaces and semicolons separate them too, and a # after a
// space begins a comment.
func Words(text string) []string {
	text = trailingCommentPattern().ReplaceAllString(text, "")
	return split(text, func(r rune) bool { return r == ',' || r == ';' || unicode.IsSpace(r) })
}

func split(text string, isSeparator func(rune) bool) (items []string) {
	for item := range strings.FieldsFuncSeq(unbracket(unquote(strings.TrimSpace(text))), isSeparator) {
		if item = strings.TrimSpace(unquote(strings.TrimSpace(item))); item != "" {
			items = append(items, item)
		}
	}
	return items
}

// unbracket removes the brackets around a list, but not those of an IPv6 address.
func unbracket(text string) string {
	if !strings.HasPrefix(text, "[") || !strings.HasSuffix(text, "]") {
		return text
	}
	inner := text[1 : len(text)-1]
	if address, err := netip.ParseAddr(inner); err == nil && address.Is6() || strings.Index(inner, "]") < strings.Index(inner, "[") {
		return text
	}
	return inner
}
