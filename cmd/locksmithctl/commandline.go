package main

import (
	"cmp"
	"io"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes/input"
)

// commandLine returns the arguments of this run for advice: quoted for a shell, without --group, and without passwords.
// Words, if any, replace the command, its arguments and its own flags.
func (s *session) commandLine(words ...string) string {
	typed := pflag.NewFlagSet("", pflag.ContinueOnError)
	typed.SetOutput(io.Discard)
	typed.SetNormalizeFunc(s.cmd.Flags().GetNormalizeFunc())
	typed.AddFlagSet(s.cmd.Flags())
	var flags []string
	_ = typed.ParseAll(s.args, func(f *pflag.Flag, value string) error { // cobra has accepted the arguments
		isGlobal := s.cmd.Root().PersistentFlags().Lookup(f.Name) != nil
		if f.Name != "group" && (isGlobal || len(words) == 0) {
			flags = append(flags, flagWords(f, value)...)
		}
		return nil
	})
	if len(words) == 0 {
		words = typed.Args()
	}
	all := slices.Concat(words, flags)
	if i := slices.IndexFunc(words, func(word string) bool { return strings.HasPrefix(word, "-") }); i >= 0 {
		all = slices.Concat(words[:i], flags, []string{"--"}, words[i:])
	}
	return input.ShellWords(all...)
}

func flagWords(f *pflag.Flag, value string) []string {
	const placeholder = "PASSWORD"
	flag := "--" + f.Name
	user, _, hasPassword := strings.Cut(value, ":")
	switch {
	case f.Name == "etcd-password":
		return []string{flag, placeholder}
	case f.Name == "etcd-username" && hasPassword:
		return []string{flag, user + ":" + placeholder}
	case f.NoOptDefVal == "":
		return []string{flag, value}
	case value == f.NoOptDefVal:
		return []string{flag}
	}
	return []string{flag + "=" + value}
}

// commandFor returns the command line that repeats this command for a group. Words, if any, replace the command.
func (s *session) commandFor(group string, words ...string) string {
	return line.Printable("locksmithctl --group " + input.ShellWord(group) + " " + cmp.Or(s.commandLine(words...), "COMMAND"))
}

// otherCommand returns the command line of another command for the same store and group.
func (s *session) otherCommand(words ...string) string { return s.commandFor(s.groupName(), words...) }
