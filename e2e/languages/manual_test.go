//go:build long

package languages

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/libraries"
	"github.com/coordd/coordd/e2e/testenv"
)

const clientsPage = "docs/guides/clients.md"

// watchPrint lets a Python program wait for the README's notify, which prints on another thread. It also keeps lines whole.
const watchPrint = `
import sys, threading
notified = threading.Event()
def print(*words):
    sys.stdout.write(" ".join(map(str, words)) + "\n")
    if words[0] == "released":
        notified.set()
`

// codeOf returns the code of some languages on a page, without the files for frameworks.
func codeOf(t *testing.T, page string, languages ...string) (code string) {
	t.Helper()
	for _, example := range libraries.Examples(t, page) {
		if slices.Contains(languages, example.Language) && example.File == "" {
			code += example.Code
		}
	}
	if code == "" {
		t.Fatalf("%s has no code in %s", page, languages)
	}
	return code
}

// testManual runs the programs of docs/guides/clients.md and of the libraries' pages, with the credentials that they name.
// e2e/manual runs those in Go and the shell, and e2e/frameworks those that need a framework.
func testManual(t *testing.T, py, node language) {
	store := harness.StartProtected(t, 1)
	myapp := store.NewCredentials(t, "myapp", "--locks")
	weekly := store.NewCredentials(t, "weekly", "--lock-prefix", "jobs/")

	write := func(in language, file, code string) {
		harness.WriteFile(t, filepath.Join(in.dir, file), []byte(strings.ReplaceAll(code, "/etc/myapp/coordd", myapp)))
	}
	write(py, "manual.py", codeOf(t, clientsPage, "python"))
	write(node, "manual.mjs", codeOf(t, clientsPage, "js"))
	write(py, "readme.py", watchPrint+codeOf(t, libraries.PythonReadme, "python")+"notified.wait()\n")
	write(node, "readme.mts", codeOf(t, libraries.NodeReadme, "js", "ts"))
	libraries.Compile(t, node.dir, "readme.mts")

	readme := []string{"f1:", "holding report", "writing"}
	for _, c := range []struct {
		in                language
		file, credentials string
		want              []string
	}{
		{py, "manual.py", weekly, []string{"working with f1:"}},
		{node, "manual.mjs", weekly, []string{"working with f1:"}},
		{py, "readme.py", myapp, append(readme, "reading", "rebuilding")},
		{node, "readme.mjs", myapp, append(readme, "reporting", "updating alone")},
	} {
		path := "PATH=" + testenv.Bin(t) + ":" + os.Getenv("PATH")
		out := run(t, c.in.dir, "env", "-i", path, "COORDD_CREDENTIALS="+c.credentials, c.in.interpreter, c.file)
		if !harness.ContainsAll(out, c.want) {
			t.Errorf("%s prints\n%s\nwant %q", c.file, out, c.want)
		}
	}
}
