package cli

import (
	"strings"
	"testing"
)

func TestReadPassword(t *testing.T) {
	for typed, want := range map[string]string{
		"secret\n":           "secret",
		"secret\r\n":         "secret",
		"secret":             "secret", // the end of a pipe
		"with space\nrest":   "with space",
		"sx\x7fecrex\x08t\n": "secret", // backspace
		"secreß\x7ft\n":      "secret",
		"\x7fsecret\n":       "secret",
		"wrong\x15secret\n":  "secret", // Ctrl-U
		"secret\x04":         "secret", // Ctrl-D

		"\ufeffsecret\u00a0\r\n": "secret",
	} {
		if got, err := readPassword(strings.NewReader(typed), '\n'); got != want || err != nil {
			t.Errorf("readPassword(%q) = %q, %v; want %q", typed, got, err, want)
		}
	}
	for _, typed := range []string{"", "\n", "sec\x03ret\n", "sec\u200bret\n", strings.Repeat("x", maxPassword)} {
		if got, err := readPassword(strings.NewReader(typed), '\n'); err == nil {
			t.Errorf("readPassword(%.20q) = %q, want an error", typed, got)
		}
	}
}

// TestPasswordsAreReadLineByLine checks that readPassword leaves the lines after the first for the next reader.
func TestPasswordsAreReadLineByLine(t *testing.T) {
	in := strings.NewReader("one\ntwo\n")
	for _, want := range []string{"one", "two"} {
		if got, err := readPassword(in, '\n'); got != want || err != nil {
			t.Errorf("readPassword returned %q, %v; want %q", got, err, want)
		}
	}
}
