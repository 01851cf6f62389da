//go:build long

package input

import (
	"os/exec"
	"strings"
	"testing"
)

func TestShellWordReachesTheCommandUnchanged(t *testing.T) {
	for _, text := range []string{
		"", "shop/mail", "größe", "a b", "$(echo ran)", "`echo ran`", "it's", `a\x2db`, "*", "~", "#", "a;b",
		"\x1b[2J", "a\nb'; echo ran; '", "\t1\\", "\xff", "a\u202eb",
	} {
		word := ShellWord(text)
		if !isPrintable(word) {
			t.Errorf("%q: the word %q is not printable", text, word)
		}

		got, err := exec.CommandContext(t.Context(), "bash", "-c", "printf '<%s>' "+word).Output()
		if err != nil || string(got) != "<"+text+">" {
			t.Errorf("%q: bash reads %s as %q: %v", text, word, got, err)
		}

		count, err := exec.CommandContext(t.Context(), "sh", "-c", "set -- "+word+"; echo $#").Output()
		if err != nil || strings.TrimSpace(string(count)) != "1" {
			t.Errorf("%q: sh reads %s as %q words: %v", text, word, count, err)
		}
	}
}
