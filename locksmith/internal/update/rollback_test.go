package update

import (
	"slices"
	"strings"
	"testing"
)

func TestRolledBackOrdersVersions(t *testing.T) {
	for name, c := range map[string]struct {
		system    []string
		ascending string
	}{
		"Debian with rpm": {
			[]string{"base-files 13", "dpkg 1.22", "rpm 4.20"},
			"1.0~~ 1.0~rc1-1 1.0 1.0-1~bpo1 1.0-1 1.0-1ubuntu1 1.0-1+b1 1.0-9 1.0-10 1.0-2-1 1.9 1.10 1.a 1:0.1 10:0.1",
		},
		"Fedora with dpkg": {
			[]string{"dpkg 1.22-1", "rpm 4.20-1"},
			"1.a-1 1.0~rc1-1 1.0-1.el9 1.0-1.el9_4 1.0-1.1.el9 1.0-10 1.0^git1-1 1.0^git2-1 1.0.1-1 1.10-1 1:0.1-1",
		},
		"neither": {nil, "1.0~rc1-1 1.0-1 1.0^git1-1 1.0.1-1"},
	} {
		versions := strings.Fields(c.ascending)
		for i, was := range versions {
			for j, is := range versions {
				lost := RolledBack([]string{"p " + was}, append([]string{"p " + is}, c.system...))
				if want := j < i; (len(lost) > 0) != want {
					t.Errorf("%s: from %s to %s: RolledBack returns %q, want a rollback: %t", name, was, is, lost, want)
				}
			}
		}
	}
}

func TestRolledBackFindsPackages(t *testing.T) {
	installed := []string{"curl 0:8.0", "kernel 6.10", "kernel 6.12", "kernel 6.9", "nginx 1.2"}
	current := []string{"curl 8.0", "kernel 6.1", "kernel 6.11", "kernel 6.8", "nginx-common 1.3"}
	if got, want := RolledBack(installed, current), []string{"kernel 6.12", "nginx 1.2"}; !slices.Equal(got, want) {
		t.Errorf("RolledBack returns %q, want %q", got, want)
	}
}

func TestNewerLeavesOutOlderAndUnknownPackages(t *testing.T) {
	planned := []string{"curl 8.0", "kernel 6.10", "libc 2.36-10", "nginx 1.2~rc1", "redis 7", "vim 1:8"}
	others := []string{"curl 8.0", "kernel 6.11", "kernel 6.9", "libc 2.36-9", "nginx 1.2", "vim 9"}
	if got, want := Newer(planned, others), []string{"libc 2.36-10", "vim 1:8"}; !slices.Equal(got, want) {
		t.Errorf("Newer returns %q, want %q", got, want)
	}
}
