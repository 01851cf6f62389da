//go:build long

package manual

import (
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/doccode"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// example is a block of code in the manual.
type example struct {
	page, heading string
	doccode.Block
	isSketch bool // its section says so or, for Go, its page
}

// elsewhere names the tests of the examples that need booted machines, a release or other servers. A key is the page, and the
// heading or the language.
var elsewhere = map[string]string{
	"agent yaml":                            "e2e/machines TestExamplesInTheSandbox",
	"ansible":                               "e2e/machines TestAnsibleSetup",
	"clients js":                            "e2e/languages TestLibraries",
	"clients python":                        "e2e/languages TestLibraries",
	"drain-nodes yaml":                      "e2e/machines TestKubernetes",
	"fence-a-service":                       "e2e/databases TestServiceGuide",
	"first-reboots":                         "e2e/machines TestGuide",
	"jobs With a systemd timer":             "e2e/machines TestSecondDayOfTheGuidesTimers",
	"jobs With cron":                        "e2e/machines TestSecondDayOfACronJob",
	"kubernetes":                            "e2e/kubernetes TestKubernetes",
	"lost-site":                             "e2e/machines TestSecondDayOfALostSite",
	"monitoring yaml":                       "e2e/programs TestPrograms",
	"notifications yaml":                    "locksmith/config TestDocsExamples",
	"quorum yaml":                           "locksmith/config TestDocsExamples",
	"reboot-rules yaml":                     "locksmith/config TestDocsExamples",
	"reboots yaml":                          "locksmith/config TestDocsExamples",
	"restarts Restart it from each machine": "e2e/machines TestAnsibleRestarts",
	"restore Restore the cluster":           "e2e/machines TestWorstNight",
	"rollouts-and-updates Units to ignore":  "locksmith/config TestDocsExamples",
	"service-units Timers":                  "e2e/machines TestServiceAndTimerRunOnce",
	"switching yaml":                        "e2e/migration TestKured",

	"fencing A key in Redis":                                     "e2e/databases TestRedisScriptOfTheManual",
	"fencing A row in an SQL database":                           "e2e/databases TestSQLOfTheManual",
	"fencing After a restore":                                    "e2e/databases TestRestoreKeepsFormerHoldersOut",
	"fencing Fence a transaction in Python or Node":              "e2e/databases TestSnippetsOfTheGuide",
	"fencing Fence a transaction in plain SQL":                   "e2e/databases TestSnippetsOfTheGuide",
	"fencing Install the routine":                                "e2e/databases TestSnippetsOfTheGuide",
	"fencing Limit how long a frozen holder blocks the next one": "e2e/databases TestTimeoutsOfTheGuide",

	"floating-address See that it works": "e2e/machines TestFloatingAddress",
	"floating-address Set it up":         "e2e/machines TestFloatingAddress",
	"floating-address Undo it":           "e2e/machines TestFloatingAddress",

	"install Compile":                           "e2e/operations TestInstall",
	"install Install a package":                 "e2e/release TestRelease",
	"install Run a cluster with Docker Compose": "e2e/kubernetes TestCompose",
	"install Run the container image":           "e2e/release TestRelease",
	"install Unpack an archive":                 "e2e/release TestRelease",

	"programs Change the secret":   "e2e/programs TestPrograms",
	"programs Go, Python and Node": "e2e/programs TestPrograms",
	"programs Patroni":             "e2e/programs TestPrograms",
	"programs ini":                 "e2e/programs TestPrograms",
	"programs kube-apiserver":      "e2e/programs TestPrograms",

	"services Add a health check":                 "e2e/machines TestServiceAndTimerRunOnce",
	"services Move it":                            "e2e/machines TestServiceAndTimerRunOnce",
	"services Serve without a quorum":             "e2e/machines TestSecondDayOfAnOutage",
	"services Set it up":                          "e2e/machines TestServiceAndTimerRunOnce",
	"services Shut down all machines":             "e2e/machines TestSecondDayOfAnOutage",
	"services Start other units with the service": "e2e/machines TestSecondDayOfAnOutage",
	"services Stop it on all machines":            "e2e/machines TestServiceWithParts",
	"services Undo it":                            "e2e/machines TestServiceAndTimerRunOnce",

	"updates Go back to the last good version": "e2e/machines TestSecondDayOfANightThatFails",
	"updates If an update fails":               "e2e/machines TestPatchNight",
	"updates Install only security updates":    "e2e/machines TestSecondDayOfSecurityUpdates",
	"updates Repeat the night":                 "e2e/machines TestSecondDayOfANightThatFails",
	"updates See which machines are behind":    "e2e/machines TestPatchNight",
	"updates Set up the machines":              "e2e/machines TestPatchNight",
	"updates Update the group":                 "e2e/machines TestPatchNight",
}

func TestEachExampleRunsOrIsASketch(t *testing.T) {
	examples := readExamples(t)
	var run []example
	for _, s := range readScripts(t, pageScripts, ownScripts) {
		run = append(run, s.examples...)
	}
	for _, e := range examples {
		isTested := slices.Contains(run, e) || elsewhere[e.page] != "" || elsewhere[e.page+" "+e.heading] != "" || elsewhere[e.page+" "+e.Language] != ""
		isRepeated := e.page == "README" && repeats(e, examples)
		if !isTested && !e.isSketch && !isRepeated {
			t.Errorf("%s, %q: run this example in a script of testdata, or call it a sketch:\n%s", e.page, e.heading, e.Code)
		}
	}
}

// repeats reports whether another page has the same example, or the same commands with their output.
func repeats(e example, examples []example) bool {
	return slices.ContainsFunc(examples, func(other example) bool {
		return other.page != e.page && !other.isSketch && (other.Code == e.Code || doccode.Commands(other.Code) == e.Code)
	})
}

// TestOutputIsShownInConsoleBlocks: in any other block, nothing would compare it.
func TestOutputIsShownInConsoleBlocks(t *testing.T) {
	for _, e := range readExamples(t) {
		if strings.HasPrefix(e.Code, "$ ") != (e.Language == doccode.Console) {
			t.Errorf("%s, %q: a block begins with a prompt if and only if its language is console:\n%s", e.page, e.heading, e.Code)
		}
	}
}

func TestNamedTestsExist(t *testing.T) {
	var names []string
	for _, m := range regexp.MustCompile("`(\\S+ Test\\w+)`").FindAllSubmatch(harness.ReadFile(t, "../../docs/contributing/testing.md"), -1) {
		names = append(names, string(m[1]))
	}
	if len(names) == 0 {
		t.Error("docs/contributing/testing.md names no test")
	}
	names = slices.AppendSeq(names, maps.Values(elsewhere))
	names = slices.AppendSeq(names, maps.Values(helpElsewhere))
	for _, name := range names {
		dir, test, _ := strings.Cut(name, " ")
		files, err := filepath.Glob("../../" + dir + "/*_test.go")
		testenv.Must(t, err)
		hasIt := func(file string) bool { return strings.Contains(string(harness.ReadFile(t, file)), "\nfunc "+test+"(") }
		if !slices.ContainsFunc(files, hasIt) {
			t.Errorf("%s does not exist", name)
		}
	}
}

var (
	heading   = regexp.MustCompile(`\n##+ `)
	generated = regexp.MustCompile(`(?i)\A(.*\n){0,3}<!--.*\bgenerated\b`)
)

// readExamples leaves out the pages whose commands run tests and benchmarks or publish a release. It also leaves out the
// generated pages, which repeat the examples of --help.
func readExamples(t *testing.T) (all []example) {
	files, err := filepath.Glob("../../docs/*/*.md")
	testenv.Must(t, err)
	for _, file := range append(files, "../../README.md") {
		page, text := strings.TrimSuffix(filepath.Base(file), ".md"), string(harness.ReadFile(t, file))
		if filepath.Base(filepath.Dir(file)) == "contributing" || page == "performance" || generated.MatchString(text) {
			continue
		}
		for _, section := range heading.Split(text, -1) {
			title, _, _ := strings.Cut(section, "\n")
			for _, block := range doccode.Blocks(section) {
				isSketch := strings.Contains(section, "sketch") || block.Language == "go" && strings.Contains(text, "examples in Go are sketches")
				all = append(all, example{page, title, block, isSketch})
			}
		}
	}
	return all
}

func find(examples []example, page, beginning string) []example {
	return slices.DeleteFunc(slices.Clone(examples), func(e example) bool { return e.page != page || !e.Begins(beginning) })
}
