package participant

import (
	"strings"
	"testing"

	"github.com/coordd/coordd/locksmith/rollout"
)

// TestReasonStaysText: somebody has written the record without locksmithctl.
func TestReasonStaysText(t *testing.T) {
	r := task{Assignment: rollout.Assignment{Rollout: rollout.Rollout{Reason: "a\x00\n\x1b[2J"}}}
	if got := r.purpose(); strings.ContainsAny(got, "\x00\n\x1b") {
		t.Errorf("hooks and terminals get %q", got)
	}
}
