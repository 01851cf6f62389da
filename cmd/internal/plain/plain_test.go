package plain

import (
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"
)

var examples = map[string]string{
	"slots: read state: context deadline exceeded": "slots: read state: timed out",

	"read fleet: rpc error: code = Unavailable desc = this machine waits": "read fleet: this machine waits",

	`n1 (connection error: desc = "transport: Error while dialing: dial tcp 10.0.0.1:2380: i/o timeout"), ` +
		`n2 (connection error: desc = "transport: the name \"n2\" is unknown")`: `n1 (dial tcp 10.0.0.1:2380: i/o timeout), n2 (the name "n2" is unknown)`,

	`connection error: desc = "error reading server preface: http2: frame too large"`: "the server speaks another protocol, probably TLS",

	`connection error: desc = "the server says \x1b[2J"`: `"the server says \x1b[2J"`,
	`connection error: desc = "cut off`:                  `connection error: desc = "cut off`,
	"etcdserver: no leader":                              "etcdserver: no leader",
}

func TestText(t *testing.T) {
	for text, want := range examples {
		if got := Text(text); got != want {
			t.Errorf("Text(%q) = %q, want %q", text, got, want)
		}
	}
}

// FuzzText checks that a text which is safe for a terminal stays so.
func FuzzText(f *testing.F) {
	for text := range examples {
		f.Add(text)
	}

	isSafe := func(text string) bool {
		return utf8.ValidString(text) && !strings.ContainsFunc(text, func(r rune) bool { return !strconv.IsPrint(r) })
	}
	f.Fuzz(func(t *testing.T, text string) {
		if got := Text(text); isSafe(text) && !isSafe(got) {
			t.Errorf("Text(%q) = %q", text, got)
		}
	})
}
