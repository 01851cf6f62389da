package kv

import "testing"

func TestOnlyARestoreContradictsTheLastCheck(t *testing.T) {
	earlier := storeState{cluster: 1, revision: 100, epochRevision: 7}
	for name, c := range map[string]struct {
		now  storeState
		want bool
	}{
		"nothing has happened":                   {earlier, false},
		"keys have changed":                      {storeState{1, 200, 7}, false},
		"an operator has raised the epoch":       {storeState{1, 200, 101}, false},
		"restored with a new cluster ID":         {storeState{2, 200, 7}, true},
		"restored, and already past the old end": {storeState{1, 200, 100}, true},
		"restored to before the first epoch":     {storeState{1, 200, 0}, true},
	} {
		if got := c.now.contradicts(earlier); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}

	if earlier.contradicts(storeState{}) {
		t.Error("the first check reports a restore")
	}
}
