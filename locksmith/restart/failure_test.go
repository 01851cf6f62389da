package restart

import (
	"encoding/json"
	"testing"
)

// The file of a failed restart outlasts an upgrade. An agent that misses its second slot would leave that one held.
func TestFailureOfTheLastReleaseHasItsSecondSlot(t *testing.T) {
	const text = `{"slot":{"group":"unit-web.service","fence":7,"since_nanos":1},` +
		`"former":{"prefix":"locksmith","group":"unit-www.service","fence":9,"since_nanos":2},"unit":"web.service"}`
	var f failure
	if err := json.Unmarshal([]byte(text), &f); err != nil {
		t.Fatal(err)
	}
	if want := (grant{Prefix: "locksmith", Group: "unit-www.service", Fence: 9, SinceNanos: 2}); f.Second != want {
		t.Errorf("the second slot is %+v, want %+v", f.Second, want)
	}
}
