package input

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Clean returns a text that a person typed or copied as it looks: without spaces and hidden
// characters at its ends, and with a plain space for every other kind. It refuses a hidden character
// inside, which would make two texts differ that look the same.
func Clean(text string) (string, error) {
	normalizeSpace := func(r rune) rune {
		if r != ' ' && unicode.Is(unicode.Zs, r) {
			return ' '
		}
		return r
	}
	if utf8.ValidString(text) {
		text = strings.Map(normalizeSpace, text)
	}
	return clean(text, true)
}

// Exact is Clean for secrets and for names that other programs compare exactly: plain spaces at the
// ends stay, and other spaces inside are refused.
func Exact(text string) (string, error) { return clean(text, false) }

func clean(text string, trimSpaces bool) (string, error) {
	if !utf8.ValidString(text) {
		return text, Hidden(text)
	}
	all := []rune(text)
	isEdge := func(i int) bool { return trimSpaces && all[i] == ' ' || hidden(all, i) != "" }
	begin, end := 0, len(all)
	for begin < end && isEdge(begin) {
		begin++
	}
	for begin < end && isEdge(end-1) {
		end--
	}
	text = string(all[begin:end])
	return text, Hidden(text)
}

// Hidden names the first character of a text that nobody sees, with its position. It returns nil if
// there is none.
func Hidden(text string) error {
	all := []rune(text)
	for i, r := range all {
		if r == utf8.RuneError && !utf8.ValidString(text) {
			return fmt.Errorf("character %d is not UTF-8", i+1)
		}
		if name := hidden(all, i); name != "" {
			return fmt.Errorf("character %d is %s (%U)", i+1, name, r)
		}
	}
	return nil
}

// hiddenNames has the common characters that people do not see.
var hiddenNames = map[rune]string{
	'\t': "a tab", '\n': "a line break", '\r': "a carriage return",
	'\u00a0': "a no-break space", '\u202f': "a no-break space",
	'\u200b': "a zero-width space", '\u2060': "a zero-width space",
	'\u00ad': "a soft hyphen", '\ufeff': "a byte-order mark",
}

// hidden returns what people call a character that they do not see, or "".
func hidden(text []rune, i int) string {
	const latin = '\u024f'                                    // the last letter
	const invisibleLetters = "\u2800\u3164\uffa0\u115f\u1160" // Unicode counts them as letters and symbols
	isNeeded := i > 0 && text[i-1] > latin                    // emoji and other scripts need formatting characters
	switch r := text[i]; {
	case r == ' ', hiddenNames[r] != "":
		return hiddenNames[r]
	case unicode.IsControl(r):
		return "a control character"
	case unicode.IsSpace(r):
		return "a special space"
	case strings.ContainsRune(invisibleLetters, r), !isNeeded && unicode.In(r, unicode.Cf, unicode.Variation_Selector):
		return "an invisible character"
	}
	return ""
}
