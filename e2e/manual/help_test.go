//go:build long

package manual

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/doccode"
	"github.com/coordd/coordd/e2e/testenv"
)

// helpElsewhere names the tests that stand in for examples which need systemd, Kubernetes or DNS. A key is a pattern.
var helpElsewhere = map[string]string{
	"* coordctl credentials kubernetes *":    "e2e/kubernetes TestKubernetes",
	"coordctl tls-secrets *":                 "e2e/kubernetes TestKubernetes",
	"coordd gateway start --discovery-srv *": "cmd/coordd TestGatewayEndpoints",
	"systemctl enable --now coordd-backup":   "e2e/machines TestGuide",
	"locksmithctl service *":                 "e2e/machines TestServiceAndTimerRunOnce",
	"systemctl enable *lock-*@*":             "e2e/machines TestServiceAndTimerRunOnce",
	"systemctl disable --now lock-leader@*":  "e2e/machines TestServiceAndTimerRunOnce",
	"systemctl stop lock-guard@scheduler":    "e2e/machines TestServiceAndTimerRunOnce",
	"systemctl restart lock-restart@nginx":   "e2e/machines TestRestartLocks",
}

func TestEachExampleOfHelpRuns(t *testing.T) {
	commands := readHelp(t)
	var tested []string
	for _, s := range readScripts(t, pageScripts, ownScripts) {
		tested = append(tested, s.commands...)
	}
	for pattern := range helpElsewhere {
		found := matching(commands, pattern)
		if len(found) == 0 {
			t.Errorf("no example matches %q", pattern)
		}
		tested = append(tested, found...)
	}
	for _, command := range commands {
		if !slices.Contains(tested, command) {
			t.Errorf("run this example of --help in one of testdata/help-*.sh: %s", command)
		}
	}
}

// readHelp returns each command in the examples of the four programs once. It reads their source, which is much faster
// than asking 150 commands for their help.
func readHelp(t *testing.T) (commands []string) {
	t.Helper()
	files, err := filepath.Glob("../../cmd/*/*.go")
	testenv.Must(t, err)
	internal, err := filepath.Glob("../../cmd/*/internal/*/*.go")
	testenv.Must(t, err)
	for _, file := range slices.Concat(files, internal) {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		for _, text := range exampleFields(t, file) {
			for _, command := range splitCommands(text) {
				if !slices.Contains(commands, command) {
					commands = append(commands, command)
				}
			}
		}
	}
	return commands
}

// exampleFields returns the values that a Go file gives to fields named Example or example.
func exampleFields(t *testing.T, file string) (texts []string) {
	t.Helper()
	tree, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.SkipObjectResolution)
	testenv.Must(t, err)
	for node := range ast.Preorder(tree) {
		field, ok := node.(*ast.KeyValueExpr)
		if !ok || !strings.EqualFold(types.ExprString(field.Key), "example") {
			continue
		}
		value := types.ExprString(field.Value)
		if strings.HasSuffix(value, ".Example") {
			continue // coordctl passes its own field on to cobra
		}
		text, err := strconv.Unquote(value)
		if err != nil {
			t.Fatalf("%s: write this example as one string literal: %s", file, value)
		}
		texts = append(texts, text)
	}
	return texts
}

var (
	comment      = regexp.MustCompile(`(?m)(^| +)# .*`)
	continuation = regexp.MustCompile(`\\\n *`)
	// shellCommand matches a line with its here-document, or else a line.
	shellCommand = regexp.MustCompile(`.*<<END\n(?s:.*?)\nEND|.+`)
)

func splitCommands(text string) []string {
	text = comment.ReplaceAllString(doccode.Unindent(text), "")
	return shellCommand.FindAllString(continuation.ReplaceAllString(text, ""), -1)
}

// matching returns the commands that match a pattern, in which a star stands for any text.
func matching(commands []string, pattern string) []string {
	re := regexp.MustCompile(`(?s)^` + strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, `.*`) + `$`)
	return slices.DeleteFunc(slices.Clone(commands), func(command string) bool { return !re.MatchString(command) })
}
