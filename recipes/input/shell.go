package input

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Messages have commands that people paste into a shell, and other people choose the names in them. Each such name goes through
// ShellWord, so that it neither runs in that shell nor controls the terminal that shows it.

var plainWord = lazyRegexp(`^[\pL\pN_/.:,=@-]+$`)

// ShellWord returns a text as one word of a command. It adds quotes only if they are needed. The result is printable.
func ShellWord(text string) string {
	switch {
	case plainWord().MatchString(text):
		return text
	case isPrintable(text):
		return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
	}
	return escapedWord(text)
}

// ShellOperand is ShellWord for the first argument after all flags. It keeps a name that begins with - from being read as a flag.
func ShellOperand(text string) string {
	if strings.HasPrefix(text, "-") {
		return "-- " + ShellWord(text)
	}
	return ShellWord(text)
}

// ShellWords returns several texts as one word each.
func ShellWords(texts ...string) string {
	words := make([]string, len(texts))
	for i, text := range texts {
		words[i] = ShellWord(text)
	}
	return strings.Join(words, " ")
}

func isPrintable(text string) bool {
	return utf8.ValidString(text) && !strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) })
}

// escapedWord returns a word in the form $'…'. It writes quotes as numbers too, so an older shell without that form still reads
// one word, and runs nothing of it.
func escapedWord(text string) string {
	var word strings.Builder
	for _, b := range []byte(text) {
		if b < ' ' || b > '~' || b == '\'' || b == '\\' {
			fmt.Fprintf(&word, `\%03o`, b)
		} else {
			word.WriteByte(b)
		}
	}
	return "$'" + word.String() + "'"
}
