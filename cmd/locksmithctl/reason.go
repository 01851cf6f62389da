package main

import (
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/locksmith/operator"
)

// addReason adds the flag --reason to a command.
func addReason(f *pflag.FlagSet, reason *string, usage string) {
	f.Var((*reasonValue)(reason), "reason", usage)
}

// reasonValue is a text that has passed [operator.CheckReason].
type reasonValue string

func (v *reasonValue) String() string { return string(*v) }
func (v *reasonValue) Type() string   { return "string" }

func (v *reasonValue) Set(text string) error {
	if err := operator.CheckReason(text); err != nil {
		return err
	}
	*v = reasonValue(text)
	return nil
}
