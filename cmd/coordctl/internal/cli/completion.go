package cli

import (
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
)

// completionTimeout limits how long the shell waits for suggestions after the user pressed the Tab key.
const completionTimeout = time.Second

// Completer lists possible values of an argument that begin with the typed text. A tab separates a value from its
// description.
type Completer func(r Request, typed string) ([]string, error)

// complete completes each argument as its name says, and a flag as the only name says. There are no suggestions if the
// cluster does not respond in time, or requires a password that is not set.
func (s *Session) complete(names ...Name) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, typed string) (found []string, directive cobra.ShellCompDirective) {
		directive = cobra.ShellCompDirectiveNoFileComp
		cmd.SetErr(io.Discard) // warnings would disturb the command line that the user types
		r := s.newRequest(cmd, args)
		if len(args) >= len(names) || names[len(args)].Suggest == nil {
			return nil, directive
		}
		if s.Prepare(cmd) != nil || s.lacksPassword() || r.discover() != nil {
			return nil, directive
		}
		defer r.UntilRefused(0, s.Addresses...)()
		s.spec.DialTimeout, s.CommandTimeout = min(s.spec.DialTimeout, completionTimeout), min(s.CommandTimeout, completionTimeout)
		_ = r.Call(func(r Request) (err error) { // the shell cannot show an error
			found, err = names[len(args)].Suggest(r, typed)
			return err
		})
		found = slices.DeleteFunc(found, func(name string) bool { return !strings.HasPrefix(name, typed) })
		if slices.ContainsFunc(found, func(name string) bool { return strings.HasSuffix(name, "/") }) {
			directive |= cobra.ShellCompDirectiveNoSpace // more follows, as after a directory name
		}
		return found, directive
	}
}
