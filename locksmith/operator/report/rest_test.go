package report

import (
	"testing"
	"time"
)

func TestOneSlowReadCausesNoLongRest(t *testing.T) {
	const ms = time.Millisecond
	var rest Rest
	for i, step := range []struct{ took, want time.Duration }{{ms, minRest}, {3000 * ms, minRest}, {200 * ms, 2000 * ms}, {5000 * ms, 2000 * ms}, {5000 * ms, maxRest}} {
		if got := rest.After(step.took); got != step.want {
			t.Errorf("the rest after read %d is %v, want %v", i, got, step.want)
		}
	}
}
