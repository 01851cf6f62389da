package webapi

import (
	"os"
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
	if want := strings.Join(Patterns(), "\n") + "\n"; string(listed) != want {
		t.Errorf("%s must contain:\n%s", file, want)
	}
}
