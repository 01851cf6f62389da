package backup

import (
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/input"
)

func TestDependsOnZone(t *testing.T) {
	t.Parallel()
	now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.FixedZone("CST", 8*60*60))
	for text, want := range map[string]bool{
		"2026-12-22": true, "2026-12-22 10:00": true, "2026-12-22T10:00:00": true, "2026-12-22 10:00 CST": true,
		"2026-12-22T10:00:00.123Z": false, "2026-12-22 10:00 +08:00": false, "2026-12-22 10:00 JST": false, "@1797933600": false,
	} {
		here, err := input.Past(text, now)
		testenv.Must(t, err)
		if got := dependsOnZone(text, here); got != want {
			t.Errorf("dependsOnZone(%q) = %v", text, got)
		}
	}
}
