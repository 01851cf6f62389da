// Package doctable keeps tables in Markdown files up to date: a test computes the rows, and fails if the file has
// others.
package doctable

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "update the tables that tests check")

// Check fails t if a table in the file page does not have these rows. With -update, it writes them instead.
func Check(t testing.TB, page, name string, rows []string) {
	t.Helper()
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	made, err := replace(string(text), name, rows)
	switch {
	case err != nil:
		t.Fatalf("%s: %v", page, err)
	case made == string(text):
	case *update:
		if err := os.WriteFile(page, []byte(made), 0o644); err != nil {
			t.Fatal(err)
		}
	default:
		t.Errorf("the table of %s in %s is out of date: run this test with -update and review the change", name, page)
	}
}

// replace returns the page with these rows between the marks of a table.
func replace(page, name string, rows []string) (string, error) {
	begin, end := "<!-- table of "+name+" -->\n", "<!-- end of "+name+" -->\n"
	before, rest, _ := strings.Cut(page, begin)
	_, after, ok := strings.Cut(rest, end)
	if !ok {
		return "", fmt.Errorf("no lines %q and %q", strings.TrimSpace(begin), strings.TrimSpace(end))
	}
	return before + begin + strings.Join(rows, "\n") + "\n" + end + after, nil
}
