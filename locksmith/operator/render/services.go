package render

import (
	"fmt"
	"io"

	"github.com/coordd/coordd/locksmith/internal/service/leader"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes/services"
)

// Services writes the leader and the candidates of each service.
func Services(w io.Writer, all []services.Service) {
	if len(all) == 0 {
		fmt.Fprintln(w, "There are no services. To run one on exactly one machine, run on each: systemctl enable --now lock-leader@UNIT")
	}
	for _, s := range all {
		fmt.Fprintf(w, "%s: %s\n", line.Printable(s.Name), leader.DescribeLeader(&s))
		for _, candidate := range s.Candidates {
			state := "standby"
			if !candidate.IsReady {
				state = "not ready: " + leader.WhyNotReady(candidate)
			} else if s.Leader != nil && s.Leader.Lease == candidate.Lease {
				state = "leader"
			}
			fmt.Fprintf(w, "  %s\t%s\n", line.Printable(candidate.Host), state)
			for _, problem := range []string{candidate.Report.FailedCleanup, candidate.Report.Hazard, candidate.Report.FailedParts} {
				if problem != "" {
					fmt.Fprintf(w, "  \tproblem: %s\n", line.Printable(problem))
				}
			}
		}
	}
}
