//go:build long

package upgrade

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/coordd/coordd/e2e/testenv"
)

// comparison names a test that compares the programs with those of the last release.
type comparison string

const (
	ofExitCodes comparison = "exit codes"
	ofDefaults  comparison = "defaults"
	ofGoAPI     comparison = "Go API"
)

// change is a break of compatibility.
type change struct {
	test        string                  // shows the new behaviour
	differences map[comparison][]string // what the comparisons find because of it
}

// changes has the entries of the section "Next release: changed behaviour" of CHANGELOG.md, by their headings. The comparisons
// accept no other difference. Empty it after a release.
var changes = map[string]change{
	"A retention of up to a day is an upper bound":   {test: "TestHistoryOfSeveralQuotas"},
	"Every new cluster has a retention":              {test: "TestWhichNewClustersGetARetention"},
	"A caller raises the limit of an idle semaphore": {test: "TestIdleSemaphoreTakesAHigherLimit"},
	"Lists leave out idle semaphores":                {test: "TestObservePlaces"},

	"`coordctl del` keeps the keys of locks, jobs and reboots":    {test: "TestLockTakenAfterTheSearchIsKept"},
	"`coordctl del` needs `--range` for a range end":              {test: "TestScripts"},
	"`coordctl lock` and `elect` do not fall back to etcd's keys": {test: "TestLockOfOneLayout"},

	"No new cluster is open by accident":                        {test: "TestListenAddressDoesNotOpenANewCluster"},
	"`locksmithctl serve` needs protection on the network":      {test: "TestServeNeedsProtectionOnTheNetwork"},
	"`--client-cert-auth` needs a CA file":                      {test: "TestNameEtcdStartsAnOpenCluster"},
	"Browsers need a known host name on every port without TLS": {test: "TestBrowserNeedsAKnownName"},

	"A restore raises the revision": {test: "TestWatcherLearnsOfARestore"},

	"A misspelled variable stops a start":       {test: "TestUnitsRefuseSettingsWithoutEffect"},
	"A new member refuses two data directories": {test: "TestMistakesStopOnlyAMemberWithoutData"},

	"A pause, a hold or a blackout does not end by accident": {test: "TestRoutesKeepTheStopsOfAColleague"},
	"A job does not run again in another time zone":          {test: "TestJobOnHostsInSeveralZones"},

	"Services are checked after every boot": {test: "TestRebootByHandThatLosesADaemonKeepsASlot"},

	"A reboot waits for the end of the boot":                      {test: "TestRebootWaitsForTheEndOfTheBoot"},
	"Settings that lose a hook, a check or a blocker are invalid": {test: "TestNoSourceDropsAProtection"},

	"A service stays stopped on a machine that leaves its election": {test: "TestSecondDayOfAnOutage"},

	"The SQL fence refuses a hold that has ended":                   {test: "TestFormerHolderAfterARolledBackRead"},
	"In MariaDB, a fence after a write does not fix the snapshot":   {test: "TestLateFenceHidesNoRowInMariaDB"},
	"Python and Node reuse a session for any name":                  {test: "TestLibraries"},
	"Python releases a cancelled block without waiting for threads": {test: "TestLibraries"},
	"Python never releases a lock inside its `with` block":          {test: "TestLibraries"},

	"Members and agents before e50cfaa0 are not supported": {test: "TestMemberThatIsTooOldIsCutOff"},
	"Summaries count every machine that is down":           {test: "TestSummaryNamesFullLimits"},

	"A rollout continues without a forgotten machine": {
		test:        "TestRolloutContinuesWithoutAForgottenMachine",
		differences: map[comparison][]string{ofDefaults: {"locksmithd config: config.machine.ephemeral: unset -> false"}},
	},
	"The status reports a patch night that has expired unfinished": {test: "TestExpiredNight"},

	"A job fails if its command is not in `PATH`": {test: "TestScripts"},
	"A reason must not be only spaces":            {test: "TestScripts"},
}

// wantOnlyNamed checks that a comparison has found exactly the differences that the changelog names.
func wantOnlyNamed(t *testing.T, of comparison, found []string) {
	t.Helper()
	var named []string
	for _, c := range changes {
		named = append(named, c.differences[of]...)
	}

	if diff := cmp.Diff(named, found, cmpopts.EquateEmpty(), cmpopts.SortSlices(strings.Compare)); diff != "" {
		t.Errorf("%s: differences from the last release (-named in CHANGELOG.md +found):\n%s", of, diff)
	}
}

// TestChangelog checks that the changelog and the table of changes have the same entries, each with an upgrade step and a test.
func TestChangelog(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../../CHANGELOG.md")
	testenv.Must(t, err)
	_, section, _ := strings.Cut(string(text), "\n## Next release: changed behaviour\n")
	section, _, _ = strings.Cut(section, "\n## ")

	var headings []string
	for _, entry := range strings.Split(section, "\n### ")[1:] {
		heading, body, _ := strings.Cut(entry, "\n")
		headings = append(headings, heading)
		if _, ok := changes[heading]; !ok {
			t.Errorf("the table of changes lacks %q", heading)
		}
		if !strings.Contains(body, "\n**Upgrade step:** ") {
			t.Errorf("%q has no upgrade step", heading)
		}
	}

	for heading, c := range changes {
		if !slices.Contains(headings, heading) {
			t.Errorf("CHANGELOG.md lacks %q", heading)
		}

		search := exec.CommandContext(t.Context(), "git", "-C", "../..", "grep", "--quiet", "^func "+c.test+"(")
		if err := search.Run(); err != nil {
			t.Errorf("%q: cannot find %s: %v", heading, c.test, err)
		}
	}
}
