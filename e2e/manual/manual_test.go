//go:build long

// Package manual runs the examples of the manual and of --help. The scripts in testdata prepare what a reader has, run
// examples as they are printed, and check the outcome. Each test has a network, processes and system folders of its own.
//
// The scripts in testdata/pages run one after the other on one cluster with a secret, and leave their data there. Each
// begins without any access, and gets what its page names from on_member or on_client in testdata/common.bash. The scripts
// in testdata itself start their own clusters. They are for pages that found, move or destroy one, and for --help.
//
// In a script, the line
//
//	example PAGE 'BEGINNING' [PLACEHOLDER=VALUE]... [REST]
//
// stands for the block of code on that page which begins so. REST applies to the whole block, as in "| has done". With
// "text" in place of "example", the block is printed instead of run. PAGE is the name of its file without folder and ".md".
//
// A block with the language "console" has commands behind "$ ", each with its output. When the script has ended, what each
// command has printed to stdout and stderr is compared with the page, by [doccode.Step.Check]: IDs, times, durations, sizes and
// revisions may differ, and "…" stands for any text or, alone on a line, for any lines.
//
//   - A command may fail if the page shows the end of its output, or if "echo $?" follows.
//   - A command that ends with "&" is compared only if the page shows output. $output names the file with the output of the
//     last command, so that a script can wait for it.
//   - A placeholder is also replaced in the output, unless its value has a "$".
//   - The machine is called host1 and its time zone is UTC. A script may call "hostname".
//
// The line
//
//	help 'PATTERN' [PLACEHOLDER=VALUE]... [REST]
//
// stands for "try COMMAND REST" with each command in the examples of --help that matches, unless an earlier line of the
// script has matched it. A star in the pattern matches any text.
//
// To run one script alone:
//
//	go test -tags long ./e2e/manual -run TestPages -page jobs    # testdata/pages/jobs.sh
//	go test -tags long ./e2e/manual -run TestScripts/secret.sh   # testdata/secret.sh
package manual

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/agenttest"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

const scriptTimeout = 10 * time.Minute

var onlyPage = flag.String("page", "", "TestPages runs only this script of testdata/pages, once")

// TestPages runs the pages in two orders, so that each one runs once before and once after any other.
func TestPages(t *testing.T) {
	t.Parallel()
	if *onlyPage != "" {
		runPages(t, readScripts(t, strings.Replace(pageScripts, "*", *onlyPage, 1)))
		return
	}
	forward := readScripts(t, pageScripts)
	backward := slices.Clone(forward)
	slices.Reverse(backward)
	for name, pages := range map[string][]script{"forward": forward, "backward": backward} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runPages(t, pages)
		})
	}
}

func runPages(t *testing.T, pages []script) {
	t.Helper()
	var code strings.Builder
	code.Write(harness.ReadFile(t, "testdata/pages.bash"))
	for _, s := range pages {
		fmt.Fprintf(&code, "page %s %s\n", s.name, quote(s.code))
	}
	run(t, code.String()+"check_protection", pages...)
}

func TestScripts(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob(ownScripts)
	testenv.Must(t, err)
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			s := readScripts(t, file)[0]
			if strings.Contains(s.code, "e2e/databases/go.mod") {
				downloadDrivers(t)
			}
			run(t, s.code, s)
		})
	}
}

// downloadDrivers puts the drivers of databases into the module cache, because a script has no network.
func downloadDrivers(t *testing.T) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), "go", "-C", "../databases", "mod", "download").CombinedOutput(); err != nil {
		t.Fatalf("go mod download: %v\n%s", err, out)
	}
}

// run runs code after common.bash, in new namespaces. Then it compares the output of the scripts that are part of the code.
func run(t *testing.T, code string, scripts ...script) {
	t.Helper()
	testenv.NeedRoot(t)
	for _, program := range []string{"bash", "ip", "mount", "curl", "jq", "script", "openssl", "sqlite3"} {
		testenv.NeedProgram(t, program)
	}
	path := []string{testenv.Bin(t), filepath.Dir(harness.Program(t, harness.Etcd)), os.Getenv("PATH")}
	machine := agenttest.New(t, "reader")
	machine.StartSystemd("nginx.service")

	file := filepath.Join(t.TempDir(), "script") // an argument of bash could have only 128 KiB
	harness.WriteFile(t, file, append(harness.ReadFile(t, "testdata/common.bash"), code...))
	cmd := exec.CommandContext(harness.WithTimeout(t, scriptTimeout), "bash", file)
	cmd.Dir = t.TempDir()
	cmd.Env = append(os.Environ(), "CLONE="+testenv.Root(t), "PATH="+strings.Join(path, ":"), "FAKE_SYSTEMD="+machine.Path("bus"))
	outputs := t.TempDir()
	cmd.Env = append(cmd.Env, "OUTPUTS="+outputs)
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWPID | syscall.CLONE_NEWUTS, Unshareflags: syscall.CLONE_NEWNS, Setsid: true,
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
	var differences []error
	for _, s := range scripts {
		differences = append(differences, s.compare(t, outputs)...)
	}
	for _, difference := range differences {
		t.Error(difference)
	}
}
