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
// "text" in place of "example", the block is printed instead of run. The line
//
//	help 'PATTERN' [PLACEHOLDER=VALUE]... [REST]
//
// stands for "try COMMAND REST" with each command in the examples of --help that matches, unless an earlier line of the
// script has matched it. A star in the pattern matches any text.
package manual

import (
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

// TestPages runs the pages in two orders, so that each one runs once before and once after any other.
func TestPages(t *testing.T) {
	t.Parallel()
	var forward []string
	for _, s := range readScripts(t, pageScripts) {
		forward = append(forward, fmt.Sprintf("page %s %s\n", s.name, quote(s.code)))
	}
	backward := slices.Clone(forward)
	slices.Reverse(backward)
	for name, pages := range map[string][]string{"forward": forward, "backward": backward} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run(t, string(harness.ReadFile(t, "testdata/pages.bash"))+strings.Join(pages, "")+"check_protection")
		})
	}
}

func TestScripts(t *testing.T) {
	t.Parallel()
	for _, s := range readScripts(t, ownScripts) {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			run(t, s.code)
		})
	}
}

// run runs code after common.bash, in new namespaces.
func run(t *testing.T, code string) {
	t.Helper()
	testenv.NeedRoot(t)
	for _, program := range []string{"bash", "ip", "mount", "curl", "jq", "script", "openssl"} {
		testenv.NeedProgram(t, program)
	}
	path := []string{testenv.Bin(t), filepath.Dir(harness.Program(t, harness.Etcd)), os.Getenv("PATH")}
	machine := agenttest.New(t, "reader")
	machine.StartSystemd("nginx.service")

	code = string(harness.ReadFile(t, "testdata/common.bash")) + code
	cmd := exec.CommandContext(harness.WithTimeout(t, scriptTimeout), "bash", "-c", code)
	cmd.Dir = t.TempDir()
	cmd.Env = append(os.Environ(), "CLONE="+testenv.Root(t), "PATH="+strings.Join(path, ":"), "FAKE_SYSTEMD="+machine.Path("bus"))
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWPID, Unshareflags: syscall.CLONE_NEWNS, Setsid: true,
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}
