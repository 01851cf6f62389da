//go:build long

package languages

import (
	"bufio"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// testHelpers runs the tests of an application in testdata/helpers, which use the test helper of each library. The
// variables are those of a developer who also works with a real cluster.
func testHelpers(t *testing.T, s *site, py, node language) {
	testenv.Need(t, command(t, "", python, "-c", "import pytest").Run())
	developer := stage{site: s, lock: t.Name()}
	developer.hold(t)
	installed := packagesOf(t, py.interpreter)
	env := func(tmp string, argv ...string) []string {
		return append([]string{
			"env", "PATH=" + testenv.Bin(t) + ":" + os.Getenv("PATH"), "TMPDIR=" + tmp, "PYTHONPATH=" + installed,
			"COORDD_CREDENTIALS=" + s.credentials, "HELD=" + developer.lock,
			"COORDD_CONFIG_FILE=" + tmp + "/missing", "ETCD_CERT_FILE=" + tmp + "/missing",
		}, argv...)
	}

	t.Run("pytest", func(t *testing.T) {
		app, tmp := t.TempDir(), t.TempDir()
		testenv.Must(t, os.CopyFS(app, os.DirFS("testdata/helpers")))
		run(t, app, env(tmp, python, "-m", "pytest", "-W", "error", "--basetemp", t.TempDir())...)
		awaitNoServer(t, tmp)
	})

	t.Run("node --test", func(t *testing.T) {
		modules, err := filepath.Abs("../../recipes/node/node_modules")
		testenv.Must(t, err)
		app, tmp := filepath.Join(node.dir, "helpers"), t.TempDir()
		testenv.Must(t, os.CopyFS(app, os.DirFS("testdata/helpers")))
		run(t, app, modules+"/.bin/tsc", "--strict", "--skipLibCheck", "--module", "node20", "--target", "es2022",
			"--types", "node", "--typeRoots", modules+"/@types", "app.test.mts")
		run(t, app, env(tmp, node.interpreter, "--test", "app.test.mjs", "sandbox.test.cjs")...)
		awaitNoServer(t, tmp)
	})

	// These programs print a line during an outage. The one in Python has no pytest.
	const inPython = `
import sys, coordd
assert "coordd.testing" not in sys.modules
from coordd.testing import Server
with Server() as server, server.outage():
    print(flush=True)
    input()`
	const inNode = `require("coordd/testing").startServer().then((server) => server.outage(() => {
  console.log();
  return new Promise((resolve) => process.stdin.on("data", resolve));
}))`
	for l, args := range map[language][]string{py: {"-c", inPython}, node: {"--eval", inNode}} {
		t.Run(l.name+" is killed", func(t *testing.T) {
			tmp := t.TempDir()
			killAfterFirstLine(t, l.dir, append(env(tmp, l.interpreter), args...), func() {
				if len(processesWith(t, tmp)) == 0 {
					t.Error("no process uses the temporary directory")
				}
			})
			awaitNoServer(t, tmp)
		})
	}
}

// killAfterFirstLine runs a program until it prints a line. Then it calls check, and kills the program's process group.
func killAfterFirstLine(t *testing.T, dir string, argv []string, check func()) {
	cmd := command(t, dir, argv...)
	cmd.Stderr = t.Output()
	_, err := cmd.StdinPipe()
	testenv.Must(t, err)
	output, err := cmd.StdoutPipe()
	testenv.Must(t, err)
	testenv.Must(t, cmd.Start())

	_, err = bufio.NewReader(output).ReadString('\n')
	testenv.Must(t, err)
	check()
	testenv.Must(t, syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL))
	_ = cmd.Wait() // it is killed
}

// awaitNoServer waits until the servers with this temporary directory have left no process and no file.
func awaitNoServer(t *testing.T, tmp string) {
	t.Helper()
	harness.Await(t, "a process of the helper remains", func() bool { return len(processesWith(t, tmp)) == 0 })
	files, err := os.ReadDir(tmp)
	testenv.Must(t, err)
	if len(files) > 0 {
		t.Errorf("the helper has left %v", files)
	}
}

// processesWith returns the command lines that name a file in a directory.
func processesWith(t *testing.T, dir string) (lines []string) {
	files, err := filepath.Glob("/proc/[0-9]*/cmdline")
	testenv.Must(t, err)
	for _, file := range files {
		line, _ := os.ReadFile(file) // the process may have ended
		if strings.Contains(string(line), dir+"/") {
			lines = append(lines, string(line))
		}
	}
	return lines
}
