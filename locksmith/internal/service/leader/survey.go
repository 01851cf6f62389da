package leader

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/service/audit"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/input"
	"github.com/coordd/coordd/recipes/services"
)

const (
	surveyInterval = 5 * time.Second
	// auditInterval is how often a survey includes the audit, which asks systemd much more, while that finds nothing.
	auditInterval = 30 * time.Second
)

// surveyor looks for what the election does not cover, on the leader and on standbys. It also keeps the candidate's report in the
// store up to date, so that no start or stop waits for that.
type surveyor struct {
	*Candidate
	strays []string // the units that the last survey has found active without the permit

	nextAudit time.Time // zero while the last audit has found something
}

// run ends with ctx.
func (v *surveyor) run(ctx context.Context) {
	ticker := time.NewTicker(surveyInterval)
	defer ticker.Stop()
	v.survey(ctx)
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			v.survey(ctx)
		case <-v.reportChanged:
			v.publish(ctx)
		}
	}
}

func (v *surveyor) survey(ctx context.Context) {
	isBetweenTerms := v.controlling.TryLock()
	if isBetweenTerms {
		defer v.controlling.Unlock()
	}
	s, err := v.ReadSet(ctx)
	if err != nil { // the service manager may be reloading
		return
	}
	v.setParts(s.PartNames())
	_ = v.RecordUnmanaged(ctx, s) // the next survey tries again
	var failed []string
	if isBetweenTerms {
		v.stopStrays(ctx, s)
	} else {
		v.strays = nil
		failed = describeFailed(s.Parts)
	}
	v.changeReport(func(r *services.Report) { r.FailedParts = reportText(strings.Join(failed, "; ")) })

	if !time.Now().Before(v.nextAudit) {
		v.audit(ctx, s)
	}
}

func (c *Candidate) auditor() audit.Auditor { return audit.Auditor{Unit: &c.Unit} }

// audit reports the hazards and conflicts of a set.
func (v *surveyor) audit(ctx context.Context, s *unit.Set) {
	hazards := v.auditor().Hazards(ctx, s)
	if v.IsDisabled(ctx, unit.LeaderTemplate) {
		hazards = append(hazards, fmt.Sprintf("the next boot takes this machine out of the election for %s. Run 'systemctl enable %s'",
			v.Unit.Name, input.ShellWord(unit.LeaderTemplate+"@"+v.Short())))
	}
	lacksInstance := v.auditor().LacksInstance(ctx, s)
	conflicts := v.auditor().Conflicts(ctx, s)
	v.changeReport(func(r *services.Report) {
		r.LacksInstance = lacksInstance
		r.Hazard = reportText(strings.Join(hazards, "; "))
		r.Conflict = reportText(strings.Join(conflicts, "; "))
	})

	v.nextAudit = time.Time{}
	if len(hazards) == 0 && len(conflicts) == 0 {
		v.nextAudit = time.Now().Add(auditInterval)
	}
}

func describeFailed(units []*systemd.Unit) (failed []string) {
	for _, c := range units {
		if hasFailed(c) {
			failed = append(failed, fmt.Sprintf("%s is %s", c.ID, c))
		}
	}
	return failed
}

// stopStrays stops what is active without the permit: a part without a gate, a mount by hand, or one that was busy until now.
func (v *surveyor) stopStrays(ctx context.Context, s *unit.Set) {
	ctx, cancel := context.WithTimeout(ctx, unit.CallTimeout)
	defer cancel()
	_ = v.RecordFailedCommands(ctx, s) // the next survey repeats each step that fails
	var strays []string
	for _, c := range s.Owned() {
		if !c.IsActive() {
			continue
		}
		strays = append(strays, c.ID)
		if slices.Contains(v.strays, c.ID) {
			_ = v.RecordFailedCleanup(unit.NotStoppedError(c))
		}
		_ = v.Systemd.Stop(ctx, c.ID)
	}
	v.strays = strays
}

// publish writes the report, unless the store is known to have it. After a failure, the next survey calls it again.
func (c *Candidate) publish(ctx context.Context) {
	s := c.currentStore()
	if s == nil {
		return
	}
	s.publishing.Lock()
	defer s.publishing.Unlock()
	report := c.currentReport()
	if report == s.published {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, unit.StoreTimeout)
	defer cancel()
	s.published = services.Report{} // a write that fails may still be applied
	if s.SetReport(ctx, report) == nil {
		s.published = report
	}
}

// republish writes the report in any case, because an operator may have removed the candidate's record since the last turn.
func (c *Candidate) republish(ctx context.Context, s *store) {
	s.publishing.Lock()
	s.published = services.Report{}
	s.publishing.Unlock()
	c.publish(ctx)
}

func (c *Candidate) currentReport() services.Report {
	c.mu.Lock()
	report := c.report
	c.mu.Unlock()
	report.Unit = c.Unit.Name
	report.FailedCleanup = reportText(c.FailedCleanup())
	return report
}

// changeReport does not wait for the store.
func (c *Candidate) changeReport(change func(*services.Report)) {
	c.mu.Lock()
	change(&c.report)
	c.mu.Unlock()
	c.wakeSurveyor()
}

func (c *Candidate) wakeSurveyor() {
	select {
	case c.reportChanged <- struct{}{}:
	default:
	}
}

// setFailure reports why the service does not work here or, with "", that it works somewhere.
func (c *Candidate) setFailure(why string) {
	c.changeReport(func(r *services.Report) { r.Failure = reportText(why) })
}

// setStability reports how well the service runs here.
func (c *Candidate) setStability(isStable bool, unsteady string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if isStable {
		c.record = trackRecord{wasStable: true, unsteady: unsteady}
	}
	if isStable != c.report.IsStable || unsteady != c.report.Unsteady {
		c.report.IsStable, c.report.Unsteady = isStable, unsteady
		c.wakeSurveyor()
	}
}

func reportText(text string) string { return line.Of(text, recipes.MaxReasonBytes) }
