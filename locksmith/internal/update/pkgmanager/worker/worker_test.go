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
		filter:  words("--security -x kernel*"),

		security: true,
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

const checkUpdate = `Last metadata expiration check: 0:00:01 ago on Sun Jan  3 02:00:00 2027.
Security: kernel-core-6.1-1.x86_64 is an installed security update

libtls.x86_64                  2-1                 updates
python3.11-a-very-long-name.noarch
                               1:3.11-2.el9        updates
Obsoleting Packages
new.noarch                     0:1-1               updates
    old.noarch                 1-1                 @System
`

func TestUpdatesOfDNFAreNamed(t *testing.T) {
	got := describe(findPackages(dnfUpdate, checkUpdate))
	if want := []string{"libtls 2-1", "new 1-1", "python3.11-a-very-long-name 1:3.11-2.el9"}; !slices.Equal(got, want) {
		t.Errorf("the updates are %q, want %q", got, want)
	}
}

func TestStanzasAreCountedAsAptDoes(t *testing.T) {
	got := splitStanzas("# a comment\n\nTypes: deb\n# another\nSuites: a\n\n\n# only a comment\n\nSigned-By:\n key\n .\n \n end\r\n\r\nSuites: c")
	if want := []string{"Types: deb\nSuites: a", "Signed-By:\n key\n .\n \n end\r", "Suites: c"}; !slices.Equal(got, want) {
		t.Errorf("the stanzas are %q, want %q", got, want)
	}
}

func FuzzParsers(f *testing.F) {
	f.Add(checkUpdate)
	f.Add(transaction)
	f.Add("Inst libc6:i386 [2.36-8] (2.36-9 Debian:12/stable [i386]) []\nRemv old [1]\n")
	f.Add("-t --target-release= -o")
	f.Fuzz(func(t *testing.T, text string) {
		sortAptOptions(strings.Fields(text))
		sortDNFOptions(strings.Fields(text))
		splitStanzas(text)
		found := parseTransaction(text, "Upgrading")
		for _, pattern := range []*regexp.Regexp{aptInstalls, aptUpgrades, aptRemoves, aptAvailable, aptInstalled, aptCandidate, dnfAvailable, dnfUpdate} {
			found = append(found, findPackages(pattern, text)...)
		}
		for _, p := range found {
			if p.Name == "" || p.Version == "" || strings.ContainsAny(p.Name+p.Version, " \n") {
				t.Errorf("%q is not a name and a version", p)
			}
		}
	})
}
