package environment

import (
	"log/slog"
	"slices"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/recipes/input"
)

// overridden is the annotation of a flag with the values that have lost. Each is followed by its variable or file.
const overridden = "overridden"

// Setting is a value for a flag, and the variable or file that has it.
type Setting struct{ Value, By string }

// Overridden returns the values for a flag that have no effect, because a source with precedence has set it.
func Overridden(f *pflag.Flag) (lost []Setting) {
	for pair := range slices.Chunk(f.Annotations[overridden], 2) {
		value, err := input.Exact(pair[0])
		if err != nil {
			value = pair[0]
		}
		if value != "" { // it counts as unset
			lost = append(lost, Setting{Value: value, By: pair[1]})
		}
	}
	return lost
}

// NoteOverridden records that a variable or a file has a value for a flag that is set already.
func NoteOverridden(f *pflag.Flag, text, by string) {
	if f.Annotations == nil {
		f.Annotations = map[string][]string{}
	}
	f.Annotations[overridden] = append(f.Annotations[overridden], text, by)

	if v, ok := f.Value.(*typedValue); ok {
		v.remember(text, by)
	}
}

// writtenList is a value that somebody has written for a flag with a list.
type writtenList struct {
	entries []string
	place   string
}

func (v *typedValue) remember(text, place string) {
	if v.Type() == "list" {
		v.written = append(v.written, writtenList{input.List(v.list(text)), place})
	}
}

// WarnOfDropped logs the entries of lists that have no effect, because a repeated flag or a source with precedence has
// replaced their list.
func WarnOfDropped(log *slog.Logger, flags *pflag.FlagSet) {
	flags.Visit(func(f *pflag.Flag) {
		v, ok := f.Value.(*typedValue)
		if !ok {
			return
		}
		isKept := func(entry string) bool { return slices.Contains(input.List(v.String()), entry) }
		for _, list := range v.written {
			if dropped := slices.DeleteFunc(slices.Clone(list.entries), isKept); len(dropped) > 0 {
				log.Warn("--"+f.Name+" is set twice, and one list replaces the other; write all entries in one place",
					"dropped", dropped, "dropped_from", list.place)
			}
		}
	})
}
