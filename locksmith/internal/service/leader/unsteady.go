package leader

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// unsteadyUnits finds what is no reason for a failover, but may be one against a new version: parts that fail or crash, and
// restarts after a success.
type unsteadyUnits struct {
	restarts map[string]uint32    // by unit, at the last look
	seenAt   map[string]time.Time // by unit or template
}

func newUnsteadyUnits() *unsteadyUnits { return &unsteadyUnits{seenAt: map[string]time.Time{}} }

// observe takes one look, and returns the field Unsteady of the report.
func (u *unsteadyUnits) observe(s *unit.Set, now time.Time) string {
	restarts := map[string]uint32{}
	for _, c := range s.Owned() {
		restarts[c.ID] = c.Restarts
		state := c.State()
		if c.Restarts > u.restarts[c.ID] || state == systemd.Pausing || state == systemd.Crashed || state == systemd.Failed {
			u.seenAt[standby.UnsteadyName(c.ID)] = now
		}
	}
	u.restarts = restarts
	maps.DeleteFunc(u.seenAt, func(_ string, at time.Time) bool { return now.Sub(at) >= stableTime })
	return reportText(strings.Join(slices.Sorted(maps.Keys(u.seenAt)), " "))
}
