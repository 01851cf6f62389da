package render

import (
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/slots"
)

func TestUpdatesOmitsOnlyCurrentMachines(t *testing.T) {
	now := time.Date(2026, 3, 9, 8, 0, 0, 0, time.UTC)
	ago := func(hours time.Duration) slots.Occurrence { return slots.OccurredAt(now.Add(-hours * time.Hour)) }
	no, tonight := slots.Occurrence{Known: slots.KnownNever}, slots.Updates{LastComplete: ago(6)}
	u := &plan.Updates{Group: "web", Machines: []plan.MachineUpdates{
		{ID: "old", Updates: slots.Updates{LastComplete: ago(30)}, RebootWanted: no},
		{ID: "off", Updates: tonight, RebootWanted: no, Absent: true},
		{ID: "wants", Updates: tonight, RebootWanted: ago(5), Kernel: "6.1"},
		{ID: "pinned", Updates: slots.Updates{LastComplete: ago(6), KeptBack: "site\x1b\t3"}, RebootWanted: no},
		{ID: "failed", Updates: slots.Updates{LastComplete: ago(6), HasFailed: true}, RebootWanted: no},
		{ID: "current", Updates: tonight, RebootWanted: no},
	}}

	const short = `Group web: 1 of 6 fully updated in the last 24 hours, with no reboot pending

MACHINE	AGENT	LAST COMPLETE UPDATE	KERNEL	WANTS REBOOT	LEFT OUT
old	up	1d6h ago	-	no	-
off	absent	6h ago	-	no	-
wants	up	6h ago	6.1	for 5h	-
pinned	up	6h ago	-	no	kept back: site  3
failed	up	6h ago	-	no	the update has failed
`
	for all, want := range map[bool]string{false: short, true: short + "current\tup\t6h ago\t-\tno\t-\n"} {
		var got strings.Builder
		Updates(&got, u, all, now)
		if got.String() != want {
			t.Errorf("with all=%t, the table is\n%s\nwant\n%s", all, &got, want)
		}
	}
}
