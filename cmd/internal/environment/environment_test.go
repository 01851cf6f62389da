package environment_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/cmd/internal/environment"
	"github.com/spf13/pflag"
)

func TestSet(t *testing.T) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	given := flags.String("given-flag", "", "")
	left := flags.String("left-flag", "", "")
	empty := flags.String("empty", "default", "")
	number := flags.Int("number", 1, "")
	if err := flags.Parse([]string{"--given-flag=line"}); err != nil {
		t.Fatal(err)
	}
	unknown, err := environment.Set(flags, "X_", []string{"X_GIVEN_FLAG=env", "X_LEFT_FLAG=a=b", "X_EMPTY=", "X_UNKNOWN=1", "Y_NUMBER=2"})
	if err != nil {
		t.Fatal(err)
	}
	if *given != "line" || *left != "a=b" || *empty != "default" || *number != 1 {
		t.Errorf("the flags are given %q, left %q, empty %q, number %d", *given, *left, *empty, *number)
	}
	if !slices.Equal(unknown, []string{"X_UNKNOWN"}) {
		t.Errorf("Set reports the unknown variables %q, want only X_UNKNOWN", unknown)
	}
	if _, err := environment.Set(flags, "X_", []string{"X_NUMBER=many"}); err == nil || !strings.Contains(err.Error(), "X_NUMBER") {
		t.Errorf("a wrong value: %v, want an error that names X_NUMBER", err)
	}
}

// TestOrigins checks that a message about a flag names the variable that set it, and no other.
func TestOrigins(t *testing.T) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	for _, name := range []string{"name", "name-server", "data-dir"} {
		flags.String(name, "", "")
	}
	if err := flags.Parse([]string{"--data-dir=line"}); err != nil {
		t.Fatal(err)
	}
	if _, err := environment.Set(flags, "X_", []string{"X_NAME=a", "X_NAME_SERVER=b", "X_DATA_DIR=c"}); err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]string{
		"invalid setting: --name: give another": "--name is set by X_NAME",
		"correct -name-server.":                 "--name-server is set by X_NAME_SERVER",
		"--data-dir x: a name":                  "",
	} {
		if got := environment.Origins(flags, text); got != want {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}
}
