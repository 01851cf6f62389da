package environment

import (
	"strings"

	"github.com/spf13/pflag"
)

// origin is the annotation of a flag that was set elsewhere than on the command line.
const origin = "origin"

// SetBy sets a flag, and records which variable or file has set it.
func SetBy(flags *pflag.FlagSet, name, value, by string) error {
	if err := flags.Set(name, value); err != nil {
		return err
	}
	return flags.SetAnnotation(name, origin, []string{by})
}

// Origin returns the variable or file that has set a flag. It returns "" for the command line, and for a default.
func Origin(f *pflag.Flag) string {
	if by := f.Annotations[origin]; by != nil {
		return by[0]
	}
	return ""
}

// Origins says which variables and files have set the flags that a text names. It returns "" if all are from the command
// line: people look for the cause there first.
func Origins(flags *pflag.FlagSet, text string) string {
	isOther := func(r rune) bool { return r != '-' && (r < 'a' || r > 'z') && (r < '0' || r > '9') }
	named := map[string]bool{}
	for _, word := range strings.FieldsFunc(text, isOther) {
		if strings.HasPrefix(word, "-") {
			named[strings.TrimLeft(word, "-")] = true
		}
	}
	var found []string
	flags.VisitAll(func(f *pflag.Flag) {
		if by := Origin(f); by != "" && named[f.Name] {
			found = append(found, "--"+f.Name+" is set by "+by)
		}
	})
	return strings.Join(found, ", ")
}
