package environment

import (
	"errors"
	"os"
	"slices"
	"strings"
	"unicode"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/locksmith/setting"
)

// cleanValue is the value of a flag that a person typed or copied, on the command line, in the environment or in a file. It
// does not accept hidden characters.
type cleanValue struct{ pflag.Value }

func (v *cleanValue) Set(text string) error {
	clean, err := setting.Exact(text)
	if err != nil || clean != text {
		if _, missing := os.Lstat(text); missing == nil { // a file has this very name
			return v.Value.Set(text)
		}
	}
	if err == nil {
		err = v.Value.Set(clean)
		if want := typeHints[strings.TrimRightFunc(v.Type(), unicode.IsDigit)]; err != nil && want != "" {
			err = errors.New(want)
		}
	}
	return err
}

// typeHints says what to write as a value of a type of any size, in place of an error of package strconv or time.
var typeHints = map[string]string{
	"bool":     "give true or false",
	"int":      "give a whole number",
	"uint":     "give a whole number, 0 or larger",
	"duration": "give a time with its unit, such as 30s or 5m",
}

// cleanValues makes flags refuse hidden characters, except for keys, text for operators and secrets. pflag's errors would
// show a secret, so programs check those when they use them.
func cleanValues(flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		isFree := slices.Contains([]string{"prefix", "dest-prefix", "namespace", "reason", "check", "user", "dest-user", "auth-jwt-token"}, f.Name)
		_, isDone := f.Value.(*cleanValue)
		if !isFree && !isDone && !strings.Contains(f.Name, "password") && !slices.Contains([]string{"func", "etcd"}, f.Value.Type()) {
			f.Value = &cleanValue{f.Value}
		}
	})
}
