//go:build long

// Package languages tests the libraries for Python and Node as users get them: it builds their packages, installs
// them outside the checkout, and runs programs that use them against real members.
package languages

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/libraries"
	"github.com/coordd/coordd/e2e/testenv"
)

// python is Debian's, for which make clients installs pip and flit.
const python = libraries.SystemPython

// runtimesVariable may name a directory whose python3 and node run the libraries, instead of those of the system.
const runtimesVariable = "E2E_RUNTIMES"

func TestMain(m *testing.M) {
	if task := os.Getenv(goTaskVariable); task != "" {
		contendInGo(task)
	}
	if os.Getenv(goWorkerVariable) != "" {
		workInGo()
		return
	}
	harness.Main(m)
}

// language is a library, installed in dir.
type language struct {
	name, dir   string
	interpreter string
	contender   string // file
}

func TestLibraries(t *testing.T) {
	libraries := install(t)
	shared := newSite(t)
	t.Run("faults", func(t *testing.T) {
		t.Parallel()
		testFaults(t, libraries)
	})
	t.Run("leader", func(t *testing.T) {
		t.Parallel()
		testLeaderSearch(t, libraries)
	})
	t.Run("pairs", func(t *testing.T) {
		t.Parallel()
		testPairs(t, libraries[0], libraries[1])
	})
	t.Run("outage", func(t *testing.T) {
		t.Parallel()
		testOutage(t, libraries)
	})
	t.Run("manual", func(t *testing.T) {
		t.Parallel()
		testManual(t, libraries[0], libraries[1])
	})
	t.Run("secret", func(t *testing.T) {
		t.Parallel()
		testSecret(t, libraries)
	})
	t.Run("rotation", func(t *testing.T) {
		t.Parallel()
		testRotation(t, libraries)
	})
	t.Run("reuse", func(t *testing.T) {
		t.Parallel()
		testReuse(t, libraries[0], libraries[1])
	})
	t.Run("blocked hub", func(t *testing.T) {
		t.Parallel()
		testBlockedHub(t, shared, libraries[0])
	})
	t.Run("servers", func(t *testing.T) {
		t.Parallel()
		testServers(t, shared, libraries[0])
	})
	t.Run("test helpers", func(t *testing.T) {
		t.Parallel()
		testHelpers(t, shared, libraries[0], libraries[1])
	})
	t.Run("own tests", func(t *testing.T) {
		t.Parallel()
		testOwnTests(t, shared, libraries[0], libraries[1])
	})
	for _, l := range libraries {
		for name, test := range scenarios {
			t.Run(l.name+"/"+name, func(t *testing.T) {
				t.Parallel()
				test(t, stage{site: shared, language: l, lock: t.Name()})
			})
		}
	}
}

// install builds both packages, and installs each in a new directory with its contender.
func install(t *testing.T) []language {
	t.Helper()
	root, installed := testenv.Root(t), libraries.Install(t)

	py := language{name: "Python", dir: installed.PythonDir, interpreter: installed.Python, contender: "contender.py"}
	testenv.Must(t, os.CopyFS(py.dir, os.DirFS(root+"/recipes/python/tests")))

	node := language{name: "Node", dir: installed.NodeDir, interpreter: "node", contender: "contender.mjs"}
	testenv.Must(t, os.CopyFS(node.dir, os.DirFS(root+"/recipes/node/test")))
	libraries.Compile(t, node.dir, "contender.mts")

	if dir := os.Getenv(runtimesVariable); dir != "" {
		py.interpreter = newPythonEnvironment(t, filepath.Join(dir, "python3"), installed.PythonPath)
		node.interpreter = filepath.Join(dir, "node")
	}
	return []language{py, node}
}

// newPythonEnvironment makes a virtual environment with a copy of the packages in a directory, and returns its interpreter.
func newPythonEnvironment(t *testing.T, base, packages string) string {
	t.Helper()
	dir := t.TempDir()
	run(t, dir, base, "-m", "venv", "--without-pip", dir)

	interpreter := filepath.Join(dir, "bin/python")
	testenv.Must(t, os.CopyFS(packagesOf(t, interpreter), os.DirFS(packages)))
	return interpreter
}

// packagesOf returns the directory in which a Python interpreter has its installed packages.
func packagesOf(t *testing.T, interpreter string) string {
	t.Helper()
	return strings.TrimSpace(run(t, "", interpreter, "-c", "import sysconfig; print(sysconfig.get_path('purelib'))"))
}

// The manual builds the package with npm alone.
func TestNpmPackCompilesTheLibrary(t *testing.T) {
	source, err := filepath.Abs("../../recipes/node")
	testenv.Must(t, err)
	testenv.NeedProgram(t, source+"/node_modules/.bin/tsc")

	clone, app := t.TempDir(), t.TempDir()
	run(t, source, "cp", "-R", "package.json", "tsconfig.json", "src", clone)
	testenv.Must(t, os.Symlink(source+"/node_modules", clone+"/node_modules"))
	run(t, clone, "npm", "pack")

	run(t, app, "npm", "install", "--offline", "--no-audit", "--prefix", ".", clone+"/coordd-0.0.0.tgz")
	run(t, app, "node", "--eval", `require("node:assert").equal(typeof require("coordd").Client, "function")`)
}

// testOwnTests runs the tests that are written in each language, on the installed packages.
func testOwnTests(t *testing.T, s *site, py, node language) {
	root, err := filepath.Abs("../..")
	testenv.Must(t, err)
	env := []string{
		"env", "CREDENTIALS=" + s.credentials, "VECTORS=" + root + "/recipes/fence/vectors.json",
		"FOLDERS=" + root + "/recipes/credentials/testdata/folders.json", "ANSWERS=" + root + "/e2e/languages/testdata/answers.json",
	}

	t.Run(py.name, func(t *testing.T) {
		t.Log(run(t, py.dir, py.interpreter, "--version"))
		run(t, py.dir, append(env, py.interpreter, "-W", "error", "-m", "unittest", "discover")...)
	})

	t.Run(node.name, func(t *testing.T) {
		t.Log(run(t, node.dir, node.interpreter, "--version"))
		libraries.Compile(t, node.dir, "using.test.mts")
		run(t, node.dir, libraries.TSC(t), "--strict", "--module", "node20", "--lib", "es2022,dom", "--types", "", "--noEmit", "types.mts")
		run(t, node.dir, append(env, node.interpreter, "--test",
			"maxhold.test.cjs", "shutdown.test.cjs", "events.test.cjs", "using.test.mjs",
			"fence.test.mjs", "client.test.cjs", "waiting.test.cjs", "folder.test.cjs", "transport.test.cjs", "password.test.cjs",
			"sessions.test.cjs")...)
	})
}

// command returns a process that ends with the test at the latest.
func command(t *testing.T, dir string, argv ...string) *exec.Cmd {
	cmd := exec.CommandContext(harness.WithTimeout(t, 5*harness.Timeout), argv[0], argv[1:]...)
	cmd.Dir, cmd.SysProcAttr = dir, local.Apart()
	return cmd
}

// run runs a program that must succeed, and returns its output.
func run(t *testing.T, dir string, argv ...string) string {
	t.Helper()
	out, err := command(t, dir, argv...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", strings.Join(argv, " "), err, out)
	}
	return string(out)
}
