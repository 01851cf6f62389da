package worker

import (
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// e2e/machines runs the steps with real package managers.

func TestOptionsReachTheirCommands(t *testing.T) {
	words := strings.Fields
	got := sortAptOptions(words("-o A=1 --autoremove --allow-releaseinfo-change --no-install-recommends -t stable"))
	want := options{
		general:    words("-o A=1 -o APT::Default-Release=stable"),
		refresh:    words("-o A=1 --allow-releaseinfo-change -o APT::Default-Release=stable"),
		upgrade:    words("-o A=1 --no-install-recommends -o APT::Default-Release=stable"),
		autoremove: true,
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("apt gets %+v, want %+v", got, want)
	}
	got = sortDNFOptions(words("--security --enablerepo extra --refresh -x kernel*"))
	want = options{
		general: words("--enablerepo extra"),
		refresh: words("--enablerepo extra"),
		upgrade: words("--security --enablerepo extra -x kernel*"),
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("dnf gets %+v, want %+v", got, want)
	}
}

func TestOnlyOtherKernelsAreRemoved(t *testing.T) {
	for _, c := range []struct{ running, kept, removed string }{
		{"6.1.0-1-cloud-amd64", "linux-image-6.1.0-1-cloud-amd64-unsigned linux-headers-6.1.0-1-common", "linux-image-6.1.0-18-cloud-amd64"},
		{"6.12.4+deb13-amd64", "linux-image-6.12.4+deb13-amd64 linux-kbuild-6.12.4+deb13", "linux-image-6.12.43+deb13-amd64"},
		{"6.8.0-31-generic", "linux-hwe-6.8-headers-6.8.0-31 linux-modules-extra-6.8.0-31-generic", "zfs-modules-6.8.0-30-generic"},
		{"6.1.0-1-amd64", "linux-base linux-image-amd64 libdb-5.3.28", ""},
	} {
		var unused []pkg
		for name := range strings.FieldsSeq(c.kept + " " + c.removed) {
			unused = append(unused, pkg{Name: name})
		}
		got, err := otherKernels(unused, []string{"linux-.*", ".*-modules"}, c.running)
		if err != nil || !slices.Equal(names(got), strings.Fields(c.removed)) {
			t.Errorf("under %s, %v are removed (%v), want %s", c.running, got, err, c.removed)
		}
	}
}

func TestNewKernel(t *testing.T) {
	root := fstest.MapFS{"boot/vmlinuz-6.1.0-9-amd64": {}, "usr/lib/modules/6.1.0-10-amd64/vmlinuz": {}, "boot/vmlinuz-0-rescue": {}}
	for running, want := range map[string]string{"6.1.0-9-amd64": "6.1.0-10-amd64", "6.1.0-10-amd64": ""} {
		if got := newKernel(root, running); got != want {
			t.Errorf("under %s, the new kernel is %q, want %q", running, got, want)
		}
	}
}

func TestReportsHaveNoPasswords(t *testing.T) {
	got := message("503 for https://user:p@ss@example.com/a.rpm?token=1\n(IP: 192.0.2.1)")
	if want := "503 for https://example.com/a.rpm (IP: 192.0.2.1)"; got != want {
		t.Errorf("the message is %q, want %q", got, want)
	}
}

const transaction = ` Package   Arch    Version     Repository  Size
Upgrading:
 bash      x86_64  0:5.2-3     updates     8.1 MiB
   replacing bash x86_64 0:5.2-1 base      8.1 MiB
 a-very-long-name
           noarch  2:1-1       updates     6 k
Removing:
 kernel    x86_64  6.1-1       @base       0
Installing weak dependencies:
 less      x86_64  643-4       base        1 k

Transaction Summary:
 Installing:  1 package
`

func TestParseTransaction(t *testing.T) {
	got := describe(parseTransaction(transaction, "Installing", "Upgrading"))
	if want := []string{"a-very-long-name 2:1-1", "bash 5.2-3", "less 643-4"}; !slices.Equal(got, want) {
		t.Errorf("the packages are %q, want %q", got, want)
	}
}

func FuzzParsers(f *testing.F) {
	f.Add(transaction)
	f.Add("Inst libc6:i386 [2.36-8] (2.36-9 Debian:12/stable [i386]) []\nRemv old [1]\n")
	f.Add("-t --target-release= -o")
	f.Fuzz(func(t *testing.T, text string) {
		sortAptOptions(strings.Fields(text))
		sortDNFOptions(strings.Fields(text))
		found := parseTransaction(text, "Upgrading")
		for _, pattern := range []*regexp.Regexp{aptInstalls, aptUpgrades, aptRemoves, aptAvailable, aptInstalled, aptCandidate, dnfAvailable} {
			found = append(found, findPackages(pattern, text)...)
		}
		for _, p := range found {
			if p.Name == "" || p.Version == "" || strings.ContainsAny(p.Name+p.Version, " \n") {
				t.Errorf("%q is not a name and a version", p)
			}
		}
	})
}
