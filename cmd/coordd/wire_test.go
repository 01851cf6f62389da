package main

import (
	"cmp"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/coordd"
	"github.com/coordd/coordd/e2e/testenv"
)

// ofEtcd returns the names of the real etcd's flags.
func ofEtcd(t *testing.T) []string {
	t.Helper()
	help, err := exec.Command(testenv.NeedBuilt(t, testenv.Etcd), "--help").CombinedOutput()
	if err != nil {
		t.Fatalf("etcd --help: %v", err)
	}
	names := map[string]bool{"config-file": true} // appears in the introduction of the help
	for _, m := range regexp.MustCompile(`(?m)^\s+--([a-z0-9-]+)`).FindAllStringSubmatch(string(help), -1) {
		names[m[1]] = true
	}
	delete(names, "version")
	return slices.Sorted(maps.Keys(names))
}

// TestFlagsAreEtcds checks that coordd accepts every flag in etcd's help, and that FLAGS.md documents each one.
func TestFlagsAreEtcds(t *testing.T) {
	page, err := os.ReadFile("FLAGS.md")
	if err != nil {
		t.Fatal(err)
	}
	cmd := newCommand(t.Output())
	served := map[string]bool{}
	for _, name := range ofEtcd(t) {
		served[name] = true
		if cmd.Flags().Lookup(name) == nil {
			t.Errorf("coordd does not accept --%s of etcd", name)
		}
	}
	refused := []string{"| flag | accepted value | why |", "|---|---|---|"}
	for _, u := range ignoredMemberFlags() {
		for name := range strings.FieldsSeq(u.names) {
			if len(u.harmless) > 0 {
				refused = append(refused, "| `--"+name+"` | "+cmp.Or(u.harmless[0], "empty")+" | "+u.why+" |")
			} else if served[name] && !strings.Contains(string(page), "`--"+name+"`") {
				t.Errorf("FLAGS.md does not say why --%s has no effect", name)
			}
			delete(served, name)
		}
	}
	for _, rows := range [][]string{servedFlags(served), refused} {
		if table := "\n\n" + strings.Join(rows, "\n") + "\n"; !strings.Contains(string(page)+"\n", table+"\n") {
			t.Errorf("FLAGS.md is out of date: it must have this table:%s", table)
		}
	}
}

// servedFlags lists the flags by section, as --help does.
func servedFlags(etcds map[string]bool) []string {
	rows := []string{"| section | flags |", "|---|---|"}
	for _, s := range bindFlags(newFlagSet(), &settings{Config: coordd.Defaults()}) {
		var names []string
		s.flags.VisitAll(func(f *pflag.Flag) {
			name := "`--" + f.Name + "`"
			if !etcds[f.Name] {
				name += " (coordd's own)"
			}
			names = append(names, name)
		})
		rows = append(rows, "| "+s.title+" | "+strings.Join(names, ", ")+" |")
	}
	return rows
}
