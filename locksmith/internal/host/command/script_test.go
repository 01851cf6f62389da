package command

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestScriptFromWindows(t *testing.T) {
	for _, test := range []struct{ shell, text, want string }{
		{"", "#!/bin/sh\r\nexit 0\r\n", "Windows line ends"},
		{"", "#!/usr/bin/env sh\r\nexit 0\r\n", "Windows line ends"},
		{"/bin/sh", "true\r\n", "Windows line ends"},
		{"", "\ufeff#!/bin/sh\nexit 0\n", "byte-order mark"},
	} {
		path := filepath.Join(t.TempDir(), "hook")
		if err := os.WriteFile(path, []byte(test.text), 0o700); err != nil {
			t.Fatal(err)
		}
		_, err := Run(t.Context(), append(strings.Fields(test.shell), path), Options{})
		if err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%q: the error is %v, want %q", test.text, err, test.want)
		}
	}
}
