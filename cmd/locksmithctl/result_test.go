package main

import (
	"math"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/e2e/testenv"
)

// TestResultEncodesItsValue checks that JSON keeps markup, empty lists and large numbers as they are.
func TestResultEncodesItsValue(t *testing.T) {
	var out strings.Builder
	s := &session{output: "json", cmd: &cobra.Command{}}
	s.cmd.SetOut(&out)
	testenv.Must(t, s.print(silent(map[string]any{"reason": "<a & b>", "holds": []int{}, "fence": int64(math.MaxInt64)})))

	const want = `{
  "fence": 9223372036854775807,
  "holds": [],
  "reason": "<a & b>"
}
`
	if out.String() != want {
		t.Errorf("the result is %s, want %s", &out, want)
	}
}
