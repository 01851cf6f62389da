//go:build long

package kubernetes

import (
	"testing"

	"github.com/coordd/coordd/e2e/internal/doccode"
)

// example returns the block of code in docs/guides/kubernetes.md that begins so.
func example(t *testing.T, beginning string) string {
	t.Helper()
	return doccode.Find(t, "kubernetes", beginning)
}

func (r *release) turnUsersOn() {
	r.t.Helper()
	r.follow(example(r.t, "kubectl exec coordd-0 -- coordctl user add"))
}
