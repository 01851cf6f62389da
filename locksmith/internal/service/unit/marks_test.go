package unit

import (
	"os"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
)

// The package would refuse each upgrade beside a holder whose files its script does not know.
func TestPreinstKnowsTheMarks(t *testing.T) {
	script, err := os.ReadFile("../../../../deploy/packages/locksmith.preinst")
	testenv.Must(t, err)
	for _, mark := range []string{standby.Mark, servingMark} {
		if pattern := "'" + strings.TrimSpace(mark) + "'*"; !strings.Contains(string(script), pattern) {
			t.Errorf("locksmith.preinst lacks the pattern %s", pattern)
		}
	}
}
