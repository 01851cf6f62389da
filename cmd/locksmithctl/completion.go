package main

import (
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/slots"
)

const completionTimeout = time.Second // after the user presses Tab

// completeFlags lets the shell complete formats and the names of groups.
func (s *session) completeFlags(root *cobra.Command) {
	formats := cobra.FixedCompletions([]string{"text", "json"}, cobra.ShellCompDirectiveNoFileComp)
	groups := s.complete(math.MaxInt, func(snapshot *slots.Snapshot, _ string) []string {
		return slices.Sorted(maps.Keys(snapshot.Groups))
	})
	_ = root.RegisterFlagCompletionFunc("output", formats) // both flags exist and have no completion yet
	_ = root.RegisterFlagCompletionFunc("group", groups)
}

// completeMachines completes the first argument with machines of the group: by
// name and, after the first character, also by id.
func (s *session) completeMachines(wanted func(*plan.Machine) bool) cobra.CompletionFunc {
	return s.complete(1, func(snapshot *slots.Snapshot, typed string) (found []string) {
		for _, m := range plan.Of(snapshot, s.groupName(), time.Now()).Machines {
			if !wanted(&m) {
				continue
			}
			found = append(found, m.Name())
			if typed != "" && m.ID != m.Name() {
				found = append(found, m.ID)
			}
		}
		return found
	})
}

// complete suggests those results of list that begin with the typed text, for the first maxArgs
// arguments. Without a store it suggests nothing.
func (s *session) complete(maxArgs int, list func(snapshot *slots.Snapshot, typed string) []string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, typed string) (found []string, _ cobra.ShellCompDirective) {
		cmd.SetErr(io.Discard) // the user is typing a command, which errors would disturb
		if len(args) >= maxArgs || cmd.Root().PersistentPreRunE(cmd, args) != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		s.client.Timeout = min(s.client.Timeout, completionTimeout)
		ctx, stop := diagnose.UntilRefused(cmd.Context(), s.client.Endpoints, 0)
		defer stop()
		cmd.SetContext(ctx)
		_ = s.newRequest(cmd, args, "completing").callGroup(func(r request) error { // after an error there are no suggestions
			snapshot, err := s.group.Snapshot(r.Ctx)
			if err == nil {
				found = list(snapshot, typed)
			}
			return err
		})
		return slices.DeleteFunc(found, func(name string) bool {
			return !strings.HasPrefix(name, typed) || strings.ContainsFunc(name, unicode.IsControl)
		}), cobra.ShellCompDirectiveNoFileComp
	}
}

func anyMachine(*plan.Machine) bool { return true }
