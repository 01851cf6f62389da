package input

import "testing"

func TestShellWord(t *testing.T) {
	for text, want := range map[string]string{
		"shop/größe": "shop/größe",
		"":           "''",
		"$(id)":      "'$(id)'",
		"it's":       `'it'\''s'`,
		"\x1b[2J'":   `$'\033[2J\047'`,
	} {
		if got := ShellWord(text); got != want {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

func TestShellOperandIsNoFlag(t *testing.T) {
	for text, want := range map[string]string{"job": "job", "-job": "-- -job", "-a b": "-- '-a b'"} {
		if got := ShellOperand(text); got != want {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}
