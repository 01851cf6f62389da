package main

import (
	"slices"
	"strings"
	"testing"
)

// TestCleanNames: names lose the characters that nobody sees, and keys keep them.
func TestCleanNames(t *testing.T) {
	for _, test := range []struct {
		command    string
		args, want []string // want nil: refused
	}{
		{"lock", []string{"jobs\u00a0", "echo", "a\u00a0"}, []string{"jobs", "echo", "a\u00a0"}},
		{"user grant-role", []string{"ann\r", "\ufeffreader"}, []string{"ann", "reader"}},
		{"role grant-permission", []string{"reader\t", "read", "key\t"}, []string{"reader", "read", "key\t"}},
		{"put", []string{"key\u00a0", "value\u00a0"}, []string{"key\u00a0", "value\u00a0"}},
		{"jobs retry", []string{"report\r"}, []string{"report"}},
		{"locks break", []string{"key\u00a0"}, []string{"key\u00a0"}},
		{"user add", []string{"an\u200bn"}, nil},
		{"semaphore acquire", nil, []string{}},
	} {
		cmd, _, err := newRootCommand().Find(strings.Fields(test.command))
		if err != nil {
			t.Fatal(err)
		}
		args := slices.Clone(test.args)
		err = cmd.ValidateArgs(args)
		if test.want == nil && (err == nil || !strings.Contains(err.Error(), "argument 1: character 3 is a zero-width space")) {
			t.Errorf("%s %q: the error is %v, want one that names the character", test.command, test.args, err)
		}
		if test.want != nil && (err != nil || !slices.Equal(args, test.want)) {
			t.Errorf("%s %q became %q, %v, want %q", test.command, test.args, args, err, test.want)
		}
	}
}
