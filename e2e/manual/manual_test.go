//go:build long

// Package manual runs the examples of the manual. The scripts in testdata prepare what a reader has, run examples as they are
// printed, and check the outcome. Each script has a network, processes and system folders of its own.
//
// In a script, the line
//
//	example PAGE 'BEGINNING' [PLACEHOLDER=VALUE]... [REST]
//
// stands for the block of code on that page which begins so. REST applies to the whole block, as in "| has done". With
// "text" in place of "example", the block is printed instead of run.
package manual

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

const scriptTimeout = 10 * time.Minute

func TestScripts(t *testing.T) {
	testenv.NeedRoot(t)
	for _, program := range []string{"bash", "ip", "mount", "curl", "openssl", "promtool"} {
		testenv.NeedProgram(t, program)
	}
	programs := []string{testenv.Bin(t), filepath.Dir(harness.Program(t, harness.Etcd))}
	examples := readExamples(t)
	for _, file := range scripts(t) {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			script, _ := expand(t, file, examples)
			script = string(harness.ReadFile(t, "testdata/common.bash")) + script
			cmd := exec.CommandContext(harness.WithTimeout(t, scriptTimeout), "bash", "-c", script)
			cmd.Dir = t.TempDir()
			cmd.Env = append(os.Environ(), "CLONE="+testenv.Root(t), "PATH="+strings.Join(append(programs, os.Getenv("PATH")), ":"))
			cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWPID, Unshareflags: syscall.CLONE_NEWNS}
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("%v:\n%s", err, out)
			}
		})
	}
}

func scripts(t *testing.T) []string {
	files, err := filepath.Glob("testdata/*.sh")
	testenv.Must(t, err)
	return files
}

var reference = regexp.MustCompile(`(?m)^\s*?(example|text) (\w+) '([^']+)'((?: [\w:-]+=\S+)*)`)

// expand returns a script with the examples that it names, and those examples.
func expand(t *testing.T, file string, examples []example) (script string, used []example) {
	t.Helper()
	script = reference.ReplaceAllStringFunc(string(harness.ReadFile(t, file)), func(line string) string {
		parts := reference.FindStringSubmatch(line)
		found := find(examples, parts[2], parts[3])
		if len(found) != 1 {
			t.Fatalf("%s: %d examples fit: %s", file, len(found), line)
		}
		used = append(used, found[0])
		code := found[0].code
		for word := range strings.FieldsSeq(parts[4]) {
			placeholder, value, _ := strings.Cut(word, "=")
			code = regexp.MustCompile(`\b`+placeholder+`\b`).ReplaceAllLiteralString(code, value)
		}
		if parts[1] == "text" {
			return fmt.Sprintf("\n{ cat <<'END'\n%sEND\n}", code)
		}
		return fmt.Sprintf("\n{\n%s}", commandsOf(code))
	})
	return script, used
}

// commandsOf leaves out the output of an example that shows its commands behind a prompt.
func commandsOf(code string) string {
	if !strings.HasPrefix(code, "$ ") {
		return code
	}
	var commands strings.Builder
	for line := range strings.Lines(code) {
		if command, ok := strings.CutPrefix(line, "$ "); ok {
			commands.WriteString(command)
		}
	}
	return commands.String()
}
