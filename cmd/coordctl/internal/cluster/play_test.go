package cluster

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestFindCoordd checks the order: the server next to coordctl, then the one in PATH. Without either, the error says
// what to do.
func TestFindCoordd(t *testing.T) {
	beside, inPath := t.TempDir(), t.TempDir()
	t.Setenv("PATH", inPath)
	self := filepath.Join(beside, "coordctl")
	if found, err := findCoordd(self); err == nil || !strings.Contains(err.Error(), "make build") {
		t.Errorf("findCoordd = %q, %v; want an error that names 'make build'", found, err)
	}
	for _, dir := range []string{inPath, beside} {
		want := filepath.Join(dir, "coordd")
		if err := os.WriteFile(want, nil, 0o755); err != nil {
			t.Fatal(err)
		}
		if got, err := findCoordd(self); got != want || err != nil {
			t.Errorf("findCoordd = %q, %v; want %q", got, err, want)
		}
	}
}
