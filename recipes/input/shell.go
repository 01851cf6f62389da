package input

import "strings"

var plainWord = lazyRegexp(`^[\pL\pN_/.:,=@-]+$`)

// ShellWord returns a text as one word of a command that people paste into a shell. It adds quotes only if they are needed.
func ShellWord(text string) string {
	if plainWord().MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
