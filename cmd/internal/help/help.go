// Package help gives the four programs the same form of help: it begins with one screen for daily work, and shows no
// defaults that say nothing.
package help

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/internal/logging"
)

// Screen is the beginning of a program's help. It must fit into 24 lines of 100 columns.
type Screen struct {
	Usage    string   // what follows the name of the program
	Commands []string // of daily work, such as "member list"; their own Short explains them
	Flags    []Flag
}

// Flag is a flag on the first screen. The texts are shorter than those of its full help.
type Flag struct{ Name, Value, Text string }

// Install makes screen the help of root on a terminal, where a longer text would scroll away. 'help --all', and any help
// that goes to a pipe or a file, continue with all commands and flags. Call it after all commands were added to root.
func Install(root *cobra.Command, screen Screen) {
	hideEmptyDefaults(root)
	root.InitDefaultHelpCmd()
	command := find(root, "help")
	command.Short, command.Example = "Show the help of a command", "  "+root.Name()+" help --all"
	all := command.Flags().Bool("all", false, "show all commands and flags of "+root.Name()+", also on a terminal")
	complete := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		if out := cmd.OutOrStdout(); cmd == root {
			screen.write(out, root)
			if logging.IsTerminal(out) && !*all {
				return
			}
			fmt.Fprintln(out)
		}
		complete(cmd, args)
	})
}

// AddGroup adds commands to root, which its help lists together under a title.
func AddGroup(root *cobra.Command, id, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: id, Title: title})
	for _, cmd := range commands {
		cmd.GroupID = id
		root.AddCommand(cmd)
	}
}

func (s Screen) write(out io.Writer, root *cobra.Command) {
	name := root.Name()
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "%s: %s\nUsage: %[1]s %[3]s\n", name, root.Short, s.Usage)
	if len(s.Commands) > 0 {
		fmt.Fprint(w, "\nCommon commands:\n")
	}
	for _, path := range s.Commands {
		fmt.Fprintf(w, "  %s\t%s\n", path, find(root, path).Short)
	}
	fmt.Fprint(w, "\nCommon flags:\n")
	for _, f := range s.Flags {
		fmt.Fprintf(w, "  --%s %s\t%s\n", f.Name, f.Value, f.Text)
	}
	fmt.Fprintf(w, "\n'%s help --all' lists all commands and flags. '%[1]s help COMMAND' explains one.\n", name)
	_ = w.Flush() // cobra's help cannot fail
}

func find(root *cobra.Command, path string) *cobra.Command {
	cmd, rest, err := root.Find(strings.Fields(path))
	if err != nil || len(rest) > 0 {
		panic("help: " + root.Name() + " has no command " + path)
	}
	return cmd
}

// hideEmptyDefaults respells "0s" and "[]". pflag leaves those out of the help only for values of its own types, and the
// programs wrap them.
func hideEmptyDefaults(cmd *cobra.Command) {
	for _, flags := range []*pflag.FlagSet{cmd.PersistentFlags(), cmd.Flags()} {
		flags.VisitAll(func(f *pflag.Flag) {
			switch _, isUnwrapped := f.Value.(pflag.SliceValue); {
			case f.DefValue == "0s":
				f.DefValue = "0"
			case f.DefValue == "[]" && !isUnwrapped:
				f.DefValue = ""
			}
		})
	}
	for _, sub := range cmd.Commands() {
		hideEmptyDefaults(sub)
	}
}

// Default returns the default of a flag as a user would type it. It returns "" if the flag is empty, 0 or off by default.
func Default(f *pflag.Flag) string {
	switch {
	case slices.Contains([]string{"", "0", "[]", "false"}, f.DefValue):
		return ""
	case f.Value.Type() == "stringSlice":
		return strings.Trim(f.DefValue, "[]")
	}
	return f.DefValue
}
