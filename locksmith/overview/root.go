package overview

import (
	"fmt"
	"strings"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/operator/report"
)

// rootsOf returns the root of each problem of a rollout. Machines that have no finding of their own share a root if they give the
// same reason. names has those machines by root.
func (o *Overview) rootsOf(r *report.Report) (roots []string, names map[string][]string) {
	isKnown := map[string]bool{}
	for _, f := range o.Problems {
		isKnown[f.Root] = true
	}
	names = map[string][]string{}
	for _, p := range r.Problems {
		root := rootOf(r.Group, &p)
		if p.ID != "" && !isKnown[root] {
			root = fmt.Sprintf("rollout %s %s %s", r.ID, p.Kind, p.Why)
			names[root] = append(names[root], p.Name())
		}
		roots = append(roots, root)
	}
	return roots, names
}

// rootOf returns the root for a problem. The plan of a group and the report of a rollout find the same cause
// independently, and may describe it in different words.
func rootOf(group string, p *report.Problem) string {
	var finding reason.Reason
	if p.IsUrgent() && len(p.Reasons) > 0 {
		finding = p.Reasons[0]
	}
	switch {
	case p.ID != "":
		return fmt.Sprintf("machine %q %q %s", p.ID, strings.ToLower(p.Hostname), faultOf(p, finding.Code))
	case p.Kind == report.KindPaused:
		return "pause " + p.Why
	case finding.Code == reason.Damaged:
		return damageRoot(finding.Subject)
	case p.Reasons.Has(reason.Full):
		return limitRoot(group)
	case p.Reasons.Has(reason.ClusterLimit):
		return limitRoot("")
	}
	return ""
}

// faultOf tells apart the problems of one machine that need different remedies.
func faultOf(p *report.Problem, finding reason.Code) string {
	switch {
	case p.Kind == report.KindMissing, p.Code == report.MachineSilent:
		return "absent"
	case p.Kind == report.KindFailed, p.Code == report.MachineFailed, p.Code == report.MachineUnhealthy:
		return "broken"
	case !p.IsUrgent():
		return string(p.Code)
	case finding == reason.Unhealthy, p.Reasons.Has(reason.UpdateFailed):
		return "broken"
	}
	return string(finding) + " " + p.Step
}

func damageRoot(key string) string { return "key " + key }

func limitRoot(group string) string { return "limit " + group }
