package app

import (
	"encoding/json"
	"math"
	"strings"
	"testing"
)

func TestResultEncodesLikeItsValue(t *testing.T) {
	value := map[string]any{"reason": "<a & b>", "holds": []int{}, "fence": int64(math.MaxInt64)}
	encode := func(v any) string {
		var b strings.Builder
		e := json.NewEncoder(&b)
		e.SetIndent("", "  ")
		e.SetEscapeHTML(false)
		if err := e.Encode(v); err != nil {
			t.Fatal(err)
		}
		return b.String()
	}
	if got, want := encode(say(value, "")), encode(value); got != want {
		t.Errorf("the result is %s, want %s", got, want)
	}
}
