package main

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
)

var statusCommand = command{
	Use:   "status",
	Short: "Show how many slots are free and which machines hold one",
	Long: `status shows the number of free slots, the limit, and the ids of the machines that hold a slot.
If the cluster's limit leaves fewer slots free, status shows that number, and names the limit on standard error.
-o json shows the complete records with phase, boot id and reason.`,
	Example: `  locksmithctl status
  locksmithctl status -o json`,
	Doing: "getting status",
	Group: quietGroup,
	Args:  cobra.NoArgs,
	Ask: func(r request) (result, error) {
		state, err := r.group.State(r.Ctx)
		if err != nil {
			return result{}, err
		}

		if !r.json() {
			r.noteObstacles(state)
		}
		return result{JSON: state, Text: func(w io.Writer) {
			fmt.Fprintf(w, "Available: %d\nMax: %d\n", state.Available, state.Max)
			if len(state.Holders) > 0 {
				fmt.Fprint(w, "\nMACHINE ID\n")
			}
			for _, h := range state.Holders {
				fmt.Fprintln(w, h.ID)
			}
		}}, nil
	},
}

// noteObstacles says what else keeps machines from a slot. It uses standard error, because scripts expect the output of
// CoreOS's program.
func (s *session) noteObstacles(state *slots.State) {
	if p := state.Pause; p != nil {
		s.note("Paused by " + line.Printable(p.By) + ": " + line.Printable(p.Reason))
	}
	if closed := state.Schedule.Closed(time.Now()); closed != nil {
		s.note("Note: " + line.Printable(closed.Why))
	}
	if limit := state.OtherLimit(); limit != "" {
		s.note("Note: " + line.Printable(limit))
	}
	if len(state.AlsoDown) > 0 {
		s.note("Down besides the holders: " + line.Printable(state.WhoElseIsDown()))
	}
}
