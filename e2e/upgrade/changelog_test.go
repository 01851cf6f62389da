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

// changes has the entries of the section "Changed behaviour" of CHANGELOG.md, by their headings. The comparisons accept no other
// difference. Empty it after a release.
var changes = map[string]change{
	"Only the Go API that the manual shows stays compatible": {test: "TestOnlyPromisedNamesBreakTheGoAPI"},
	"Members refuse releases before 8468b90f":                {test: "TestMemberThatIsTooOldIsCutOff"},
	"Updates wait for agents of releases before 8468b90f":    {test: "TestOutdatedAgentsStopUpdates"},

	"A machine is healthy only if its services are back": {test: "TestBrokenDaemonStopsPlainReboots"},
	"A crashed or unhealthy machine counts as down": {
		test:        "TestMissingMachinesCountByDefault",
		differences: map[comparison][]string{ofDefaults: {"locksmithctl policy: count_missing: unset -> true"}},
	},
	"`locksmithctl reboot` obeys the blockers and drains the machine": {test: "TestForce"},
	"`locksmithctl lock` obeys the quorum and standbys":               {test: "TestForce"},
	"`lock`, `unlock` and `status` use the agent's group": {
		test:        "TestReleasedExitCodes",
		differences: map[comparison][]string{ofExitCodes: {"LOCKSMITHD_GROUP=db locksmithctl lock three && locksmithctl --group db unlock three: 1 -> 0"}},
	},
	"`unlock` releases the slot of a running agent only if you name the machine": {test: "TestBrokenDaemonStopsPlainReboots"},
	"Each FleetLock `pre-reboot` is a new decision":                              {test: "TestHolderObeysTheBrakes"},
	"An updated machine stays on trial until its rollout ends":                   {test: "TestDaemonThatDiesAfterTheReleaseStopsTheRollout"},
	"A later stage waits if its canaries have run an older version":              {test: "TestCanaryUpdatesAgainForANewerVersion"},
	"A Prometheus that has just started blocks reboots":                          {test: "TestPrometheusAfterItsStart"},
	"Flatcar's `update.conf` turns on the trigger `update_engine`":               {test: "TestUpdateConfTurnsOnUpdateEngine"},

	"MySQL and MariaDB refuse a fenced transaction with an old snapshot": {test: "TestSnapshotThatLacksAFencedTransactionIsRefused"},
	"`fencesql.Do` refuses `TRUNCATE` and DDL in MySQL and MariaDB":      {test: "TestDoExplainsARefusedTruncate"},
	"PostgreSQL has one table of marks":                                  {test: "TestCreateSchemaHidesNoTable"},

	"A caller of a semaphore keeps to its own lower limit":               {test: "TestCallersKeepToTheirLowerLimit"},
	"`coordctl run` refuses to mix a lock and a semaphore with one slot": {test: "TestScripts"},

	"`NewMutex` and all elections exclude etcd's tools":    {test: "TestLibraries"},
	"Python and Node reuse the session of a released lock": {test: "TestLibraries"},

	"A unit does not start if systemd drops one of its settings": {test: "TestEndsOfUnits"},
	"A job that cannot be started has failed":                    {test: "TestScripts"},

	"`--join` starts no open cluster":       {test: "TestOnlyFoundingAnOpenClusterNeedsTheFlag"},
	"Other web pages may not call a member": {test: "TestOnlyOwnPagesMayCallByDefault"},

	"A single member that starts empty has an epoch":   {test: "TestTokensRiseWhenAMemberStartsEmpty"},
	"Locks wait for a cluster that has lost its users": {test: "TestLeadBacksOffWhileUsersAreLost"},

	"A credentials directory must be all UTF-8":              {test: "TestGrammar"},
	"The console imports UTF-16 only with a byte-order mark": {test: "TestConsole"},

	"The package `locksmith` refuses holders from before bd9b51b6": {test: "TestPreinstRefusesOnlyOldHolders"},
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
	_, section, _ := strings.Cut(string(text), "\n## Changed behaviour\n")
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
