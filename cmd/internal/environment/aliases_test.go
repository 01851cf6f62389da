package environment_test

import (
	"io"
	"os"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/internal/environment"
)

// program returns a program with the command show and with persistent flags.
func program(endpoints, ca, output, short string) (root *cobra.Command, got map[string]*string) {
	got = map[string]*string{}
	root = &cobra.Command{Use: "program", Version: "1.2"}
	root.SetOut(io.Discard)
	root.SetErr(io.Discard)
	root.AddCommand(&cobra.Command{Use: "show", Run: func(*cobra.Command, []string) {}})
	flags := root.PersistentFlags()
	got["endpoints"], got["ca"] = flags.String(endpoints, "", ""), flags.String(ca, "", "")
	got["output"] = flags.StringP(output, short, "text", "")
	environment.AddAliases(root)
	return root, got
}

// TestSpellings checks that both names of a flag set it, whichever one the program defines.
func TestSpellings(t *testing.T) {
	for _, names := range [][4]string{{"endpoints", "cacert", "write-out", "w"}, {"endpoint", "etcd-cafile", "output", "o"}} {
		for _, line := range []string{
			"show --endpoints a --cacert b --write-out c",
			"--endpoint a --etcd-cafile b --output c show",
			"show --endpoints=a --etcd-cafile=b -o c",
			"-w c show --endpoint=a --cacert b",
			"show -oc --endpoint=a --cacert b",
			"show -w text -o c --endpoint x --endpoints a --cacert b", // the last one counts
		} {
			root, got := program(names[0], names[1], names[2], names[3])
			root.SetArgs(strings.Fields(line))
			if err := root.Execute(); err != nil {
				t.Errorf("%s, as %s: %v", names[0], line, err)
			}
			if *got["endpoints"] != "a" || *got["ca"] != "b" || *got["output"] != "c" {
				t.Errorf("%s, as %s: the flags are %q, %q, %q; want a, b, c", names[0], line, *got["endpoints"], *got["ca"], *got["output"])
			}
			if usage := root.UsageString(); strings.Contains(usage, "--o ") || strings.Contains(usage, "--w ") {
				t.Errorf("the usage shows the second shorthand as a flag:\n%s", usage)
			}
		}
	}
}

// TestSpellingsInTheEnvironment checks that a variable with the other spelling sets the flag too,
// unless the command line does.
func TestSpellingsInTheEnvironment(t *testing.T) {
	root, got := program("endpoint", "etcd-cafile", "output", "o")
	root.SetArgs([]string{"show", "--endpoints", "line"})
	if err := root.Execute(); err != nil {
		t.Fatal(err)
	}
	unknown, err := environment.Set(root.PersistentFlags(), "X_", []string{"X_ENDPOINTS=variable", "X_CACERT=variable"})
	if err != nil || len(unknown) > 0 {
		t.Fatalf("error %v, unknown variables %q", err, unknown)
	}
	if *got["endpoints"] != "line" || *got["ca"] != "variable" {
		t.Errorf("endpoints %q, ca %q; want line, variable", *got["endpoints"], *got["ca"])
	}
}

func TestVersionCommand(t *testing.T) {
	var texts []string
	for _, argument := range []string{"version", "--version"} {
		root, _ := program("endpoint", "cacert", "output", "o")
		var out strings.Builder
		root.SetOut(&out)
		root.SetArgs([]string{argument})
		if err := root.Execute(); err != nil {
			t.Fatal(err)
		}
		texts = append(texts, out.String())
	}
	if texts[0] != texts[1] || !strings.Contains(texts[0], "1.2") {
		t.Errorf("version writes %q, --version %q", texts[0], texts[1])
	}
}

// TestHiddenCharacters: flags and variables mean what a person sees.
func TestHiddenCharacters(t *testing.T) {
	for _, test := range []struct{ value, want string }{{"a\u00a0", "a"}, {"\ufeffa\r", "a"}, {"a b ", "a b "}, {"a\u200bb", ""}, {"a\tb", ""}} {
		root, got := program("endpoint", "etcd-cafile", "output", "o")
		root.SetArgs([]string{"show", "--endpoint", test.value})
		err := root.Execute()
		if test.want == "" {
			if err == nil || !strings.Contains(err.Error(), "character 2 is ") {
				t.Errorf("--endpoint %q: the error is %v, want one that names the character", test.value, err)
			}
		} else if err != nil || *got["endpoints"] != test.want {
			t.Errorf("--endpoint %q is %q, %v, want %q", test.value, *got["endpoints"], err, test.want)
		}
		_, err = environment.Set(root.PersistentFlags(), "X_", []string{"X_CACERT=" + test.value})
		if *got["ca"] != test.want || (err != nil) != (test.want == "") {
			t.Errorf("X_CACERT=%q is %q, %v, want %q", test.value, *got["ca"], err, test.want)
		}
	}
	name := t.TempDir() + "/ca\u00a0.pem" // a file with such a name can be used
	if err := os.WriteFile(name, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	root, got := program("endpoint", "etcd-cafile", "output", "o")
	root.SetArgs([]string{"show", "--cacert", name})
	if err := root.Execute(); err != nil || *got["ca"] != name {
		t.Errorf("--cacert %q is %q, %v", name, *got["ca"], err)
	}
}
