//go:build unix

package update

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

func TestPackages(t *testing.T) {
	const (
		dpkg = `printf 'installed nginx 1.22\nconfig-files old 1\nnot-installed gone 1\nunpacked curl 1:8\ninstalled libc6 2\ninstalled libc6 2\n'`
		rpm  = `printf 'installed kernel 6.2\ninstalled kernel 6.1\n'`
		bad  = `echo installed half 1; echo no database >&2; exit 1`
	)
	long := fmt.Sprintf(`printf 'installed a 1\n%%%ds\n' ''`, maxList)
	for title, test := range map[string]struct{ dpkg, rpm, want, failure string }{
		"dpkg":                      {dpkg: dpkg, want: "curl 1:8, libc6 2, nginx 1.22"},
		"RPM":                       {rpm: rpm, want: "kernel 6.1, kernel 6.2"},
		"both":                      {dpkg: dpkg, rpm: rpm, want: "curl 1:8, kernel 6.1, kernel 6.2, libc6 2, nginx 1.22"},
		"the other has no database": {dpkg: bad, rpm: rpm, want: "kernel 6.1, kernel 6.2"},
		"neither":                   {failure: "neither dpkg nor RPM"},
		"a failure halfway":         {dpkg: bad, failure: "no database"},
		"too much":                  {rpm: long, failure: "too long"},
	} {
		t.Run(title, func(t *testing.T) {
			dir := t.TempDir()
			t.Setenv("PATH", dir)
			for program, script := range map[string]string{"dpkg-query": test.dpkg, "rpm": test.rpm} {
				if script != "" {
					testenv.Must(t, os.WriteFile(filepath.Join(dir, program), []byte("#!/bin/sh\n"+script+"\n"), 0o700))
				}
			}
			got, err := Packages(t.Context())
			if strings.Join(got, ", ") != test.want || (err == nil) != (test.failure == "") || err != nil && !strings.Contains(err.Error(), test.failure) {
				t.Errorf("Packages returned %q, %v; want %q or the failure %q", got, err, test.want, test.failure)
			}
		})
	}
}

func TestAdded(t *testing.T) {
	before, after := []string{"curl 1", "gone 1", "nginx 1"}, []string{"curl 1", "new 1", "nginx 2"}
	if got := Added(before, after); !slices.Equal(got, []string{"new 1", "nginx 2"}) || after[0] != "curl 1" {
		t.Errorf("Added returned %q, and left %q", got, after)
	}
}

// FuzzParseList: each version is two words on one line, as the journal stores it, and no line changes the meaning of the next.
func FuzzParseList(f *testing.F) {
	for _, seed := range []string{"", "installed a 1\r\n", "config-files a 1\nunpacked b 2", "not-installed a \n", "installed a\n1", "a b c d\n\xff \x00 \u0085"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		versions := parseList(text)
		for _, v := range versions {
			if words := strings.Fields(v); len(words) != 2 || v != words[0]+" "+words[1] {
				t.Errorf("%q is not a name and a version", v)
			}
		}
		if got := parseList(text + "\nconfig-files old 1\ninstalled new 2\n"); !slices.Equal(got, append(versions, "new 2")) {
			t.Errorf("%q has %q, and with one more package %q", text, versions, got)
		}
	})
}
