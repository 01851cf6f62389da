package environment_test

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/internal/environment"
)

// TestTypedValues checks what a flag makes of a variable: its value and warnings, or an error that says what to write.
func TestTypedValues(t *testing.T) {
	for _, test := range []struct{ program, flag, text, want string }{
		{"any", "is", "yes", "true"},
		{"any", "is", "maybe", `"maybe" is not true or false`},
		{"any", "keys", "010", "10"},
		{"coordd", "keys", "010", "means 8: for 10, leave out the leading zero\n8"},
		{"coordd", "keys", "0x10", "16"},
		{"any", "keys", "-10,000", "-10000"},
		{"any", "keys", "1G", `"1G" is not a whole number such as 0, 20 or 10000`},
		{"any", "keys", "3000M", "it is too large"},
		{"any", "index", "-1", "give a whole number, 0 or larger"},
		{"any", "index", "18446744073709551615", "18446744073709551615"},
		{"any", "quota-bytes", "8GiB", "8589934592"},
		{"any", "quota-bytes", "1,500GB", "1500GB or 1.5GB: write one of these"},
		{"any", "ttl", "5 min", "300"},
		{"any", "wait", "1d12h", "36h0m0s"},
		{"any", "wait", "5", "needs a unit, such as 5s, 5min, 5h or 5d"},
		{"any", "endpoints", "a:1 b:2, c:3  # all", "[a:1,b:2,c:3]"},
		{"any", "zone", `["rack 1", "rack 2"]`, "[rack 1,rack 2]"},
		{"any", "zone", " , ", "the list has no items"},
		{"any", "name", "${HOST}", "has a variable that nothing has replaced: write its value\n${HOST}"},
	} {
		root := &cobra.Command{Use: test.program}
		var out strings.Builder
		root.SetErr(&out)
		f := root.Flags()
		f.Bool("is", false, "")
		f.Int32("keys", 0, "")
		f.Uint64("index", 0, "")
		f.Int64("quota-bytes", 0, "")
		f.Int64("ttl", 0, "")
		f.Duration("wait", 0, "")
		f.StringSlice("endpoints", nil, "")
		f.StringSlice("zone", nil, "")
		f.String("name", "", "")
		environment.AddAliases(root)
		_, err := environment.Set(f, "X_", []string{"X_" + strings.ToUpper(test.flag) + "=" + test.text})
		got := out.String() + f.Lookup(test.flag).Value.String()
		if err != nil {
			got = err.Error()
		}
		if got != test.want && !strings.HasSuffix(got, " "+test.want) {
			t.Errorf("--%s %q: got %q, want %q", test.flag, test.text, got, test.want)
		}
	}
}
