package webapi

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// TestRoutesAreListed keeps the file true from which e2e/authz learns which routes need a row in its table.
func TestRoutesAreListed(t *testing.T) {
	const file = "testdata/routes.txt"
	listed, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if want := strings.Join(patterns(), "\n") + "\n"; string(listed) != want {
		t.Errorf("%s must contain:\n%s", file, want)
	}
}

// patterns returns the patterns of all routes, in the form of http.ServeMux.
func patterns() (all []string) {
	for name, r := range routes {
		for method := range strings.SplitSeq(r.methods, ", ") {
			all = append(all, method+" "+base+name)
		}
	}
	slices.Sort(all)
	return all
}
