package environment

import (
	"log/slog"

	"github.com/spf13/pflag"
)

// emptyIn is the annotation of a flag for which a variable or a file has an empty value.
const emptyIn = "empty-in"

// NoteEmpty records that a variable or a file has an empty value for a flag. The flag stays unset.
func NoteEmpty(flags *pflag.FlagSet, name, by string) {
	_ = flags.SetAnnotation(name, emptyIn, []string{by}) // the caller has looked the flag up
}

// EmptyIn returns the place that has given a flag an empty value: the command line, a variable or a file. It returns "" if
// nothing names the flag, or another place has given it a value.
func EmptyIn(f *pflag.Flag) string {
	typed, isTyped := f.Value.(*typedValue)
	isEmpty := f.Value.String() == "" || isTyped && typed.isBlank
	switch {
	case !f.Changed && f.Annotations[emptyIn] != nil:
		return f.Annotations[emptyIn][0]
	case !f.Changed || !isEmpty:
		return ""
	case f.Annotations[origin] != nil:
		return f.Annotations[origin][0]
	}
	return "the command line"
}

// WarnOfEmpty logs those of the named flags that are given, but empty. That is usually an unset variable of a shell or a
// template. Name the flags that protect something.
func WarnOfEmpty(log *slog.Logger, flags *pflag.FlagSet, names ...string) {
	for _, name := range names {
		if place := EmptyIn(flags.Lookup(name)); place != "" {
			log.Warn("--"+name+" is empty, so it protects nothing; give it a value, or leave it out", "set_by", place)
		}
	}
}
