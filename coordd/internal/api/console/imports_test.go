package console

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestNoImportCycle checks that no module of the page imports itself through others. In a cycle, the order of loading
// decides which constants exist when a module starts.
func TestNoImportCycle(t *testing.T) {
	importOf := regexp.MustCompile(`\b(?:from|import)\s*\(?"\./([^"]+)"`)
	files := load()
	checked := map[string]bool{}

	var follow func(name string, importers []string)
	follow = func(name string, importers []string) {
		if start := slices.Index(importers, name); start >= 0 {
			t.Errorf("import cycle: %s -> %s", strings.Join(importers[start:], " -> "), name)
			return
		}
		if checked[name] {
			return
		}
		checked[name] = true

		if files[name] == nil {
			t.Fatalf("%s imports %s, which does not exist", importers[len(importers)-1], name)
		}
		for _, match := range importOf.FindAllSubmatch(files[name].plain, -1) {
			follow(string(match[1]), append(importers, name))
		}
	}
	follow("app.js", nil)

	for name := range files {
		if strings.HasSuffix(name, ".js") && !checked[name] {
			t.Errorf("no module imports %s", name)
		}
	}
}
