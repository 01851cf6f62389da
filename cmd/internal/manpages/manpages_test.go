package manpages

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// TestPagesKeepTheHelp checks that characters which mean something in Markdown reach the pages as they are.
func TestPagesKeepTheHelp(t *testing.T) {
	const (
		text  = "reads A_* or B_*, <unit>.env, `id`, [a](b), &amp; and _this_"
		table = "Exit codes:\n  0  done\n  1  failed with *.env"
		code  = "\tsource <(tool a_b)"
	)
	run := func(*cobra.Command, []string) {}
	root := &cobra.Command{Use: "tool", PersistentPreRunE: func(*cobra.Command, []string) error { return errors.New("no settings") }}
	root.PersistentFlags().String("global", "", "global "+text)
	root.AddCommand(
		&cobra.Command{Use: "first <key>", Short: "short " + text, Long: "long " + text + "\n\n" + table + "\n\n" + code, Run: run},
		&cobra.Command{Use: "second", Run: run},
	)
	first, second := root.Commands()[0], root.Commands()[1]
	first.Flags().String("shared", "", "shared "+text)
	second.Flags().AddFlagSet(first.Flags())
	AddCommand(root)

	dir := t.TempDir()
	root.SetArgs([]string{"__man", dir})
	if err := root.Execute(); err != nil {
		t.Fatal(err)
	}
	for name, wants := range map[string][]string{
		"tool.1":        {"global " + text, "tool-first(1)"},
		"tool-first.1":  {"tool first <key>", "short " + text, "long " + text, ".EX\n" + table, code, "global " + text, "shared " + text},
		"tool-second.1": {"shared " + text},
	} {
		page, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range wants {
			if !strings.Contains(string(page), want) {
				t.Errorf("%s lacks %q:\n%s", name, want, page)
			}
		}
		if strings.Contains(string(page), "__man") {
			t.Errorf("%s names the hidden command:\n%s", name, page)
		}
	}
}
