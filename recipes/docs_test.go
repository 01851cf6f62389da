package recipes

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

// goBlocks returns the examples in Go of a page of the manual: complete programs and fragments.
func goBlocks(t *testing.T, page string) (programs, fragments []string) {
	t.Helper()
	text, err := os.ReadFile("../docs/" + page)
	if err != nil {
		t.Fatal(err)
	}
	for _, block := range strings.Split(string(text), "```go\n")[1:] {
		code, _, _ := strings.Cut(block, "```")
		if strings.HasPrefix(code, "package main\n") {
			programs = append(programs, code)
		} else {
			fragments = append(fragments, code)
		}
	}
	return programs, fragments
}

// fragment makes a file of a fragment. Its parameters are what the manual says, or what the reader has anyway.
const fragment = `package manual

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/coordtest"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/fence/fencefile"
	"github.com/coordd/coordd/recipes/fence/fencegrpc"
	"github.com/coordd/coordd/recipes/fence/fencehttp"
	"github.com/coordd/coordd/recipes/fence/fencesql"
)

func _(
	t *testing.T, ctx context.Context, endpoint string, client *clientv3.Client, session *recipes.Session, mutex *recipes.Mutex,
	hold *recipes.Hold, token, next fence.Token, lock string, db *sql.DB, dir, report, text, path, address string, guard *fence.Guard,
	credentials grpc.DialOption,
) {
	{
%s
	}
}
`

// incomplete matches the errors that a fragment may have: it does not use all that it declares.
var incomplete = regexp.MustCompile(`declared and not used|imported and not used|^#|too many errors|^\s*$`)

func TestFragmentsOfTheManualCompile(t *testing.T) {
	files := map[string]string{}
	for _, page := range []string{"RECIPES.md", "FENCING.md", "CLIENTS.md"} {
		_, fragments := goBlocks(t, page)
		if len(fragments) == 0 {
			t.Errorf("%s has no Go code", page)
		}
		for i, code := range fragments {
			files[fmt.Sprintf("manual/%s_%d.go", page, i+1)] = fmt.Sprintf(fragment, code)
		}
	}
	out := build(t, files, "-o", os.DevNull, "-gcflags=-e")
	if !strings.Contains(out, "declared and not used") { // the compiler has looked at them
		t.Errorf("the fragments were not compiled:\n%s", out)
	}
	for line := range strings.Lines(out) {
		if !incomplete.MatchString(line) {
			t.Error(strings.TrimSpace(line))
		}
	}
}

// build compiles packages below this directory that exist only for the call, and returns what the compiler says.
func build(t *testing.T, files map[string]string, flags ...string) string {
	t.Helper()
	dir := t.TempDir()
	overlay := struct{ Replace map[string]string }{map[string]string{}}
	packages := map[string]bool{}
	for name, code := range files {
		real, err := filepath.Abs(name)
		if err != nil {
			t.Fatal(err)
		}
		overlay.Replace[real] = filepath.Join(dir, fmt.Sprint(len(packages), filepath.Base(name), len(overlay.Replace)))
		packages["./"+filepath.Dir(name)] = true
		if err := os.WriteFile(overlay.Replace[real], []byte(code), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	list := filepath.Join(dir, "overlay.json")
	if err := os.WriteFile(list, []byte(toJSON(overlay)), 0o600); err != nil {
		t.Fatal(err)
	}
	args := append([]string{"build", "-overlay", list}, flags...)
	for name := range packages {
		args = append(args, name)
	}
	said, _ := exec.CommandContext(t.Context(), "go", args...).CombinedOutput() // an error is in the output
	return string(said)
}

// splitProgram returns the body of the function that a program passes to Run, not indented, and the rest of its main.
func splitProgram(code string) (body, rest string) {
	_, main, _ := strings.Cut(code, "func main() {")
	before, body, _ := strings.Cut(main, "session *recipes.Session) error {")
	body, after, _ := strings.Cut(body, "\n\t})\n")
	return strings.ReplaceAll(body, "\n\t\t", "\n"), before + after
}

// The four programs of the manual do their work, end cleanly when they are told to stop, and leave nothing locked. go doc
// shows the first, and what differs in the others.
func TestProgramsOfTheManual(t *testing.T) {
	programs, _ := goBlocks(t, "RECIPES.md")
	if len(programs) != 4 {
		t.Fatalf("RECIPES.md has %d complete programs, want 4", len(programs))
	}
	doc, err := os.ReadFile("doc.go")
	if err != nil {
		t.Fatal(err)
	}
	shown := strings.ReplaceAll(strings.ReplaceAll(string(doc), "\n//\t", "\n"), "\n//\n", "\n\n")
	files := map[string]string{}
	_, common := splitProgram(programs[0])
	for i, code := range programs {
		want, rest := splitProgram(code)
		if i == 0 {
			want = code
		}
		if rest != common {
			t.Errorf("program %d of RECIPES.md differs from the first outside of the function that it passes to Run", i+1)
		}
		if want == "" || !strings.Contains(shown, want) {
			t.Errorf("go doc lacks program %d of RECIPES.md", i+1)
		}
		anywhere := strings.NewReplacer(`"127.0.0.1:2379"`, `os.Getenv("STORE")`, `"os/signal"`, "\"os\"\n\t\"os/signal\"")
		files[fmt.Sprintf("manual/program%d/main.go", i+1)] = anywhere.Replace(code)
	}
	dir := t.TempDir()
	if out := build(t, files, "-o", dir+"/"); out != "" {
		t.Fatal(out)
	}
	f := plain.ownFixture(t) // the programs have no certificate
	for i := range programs {
		runProgram(f, filepath.Join(dir, fmt.Sprintf("program%d", i+1)))
	}
	found, err := ListKinds(f.Context(), f.client, Kinds())
	if err != nil {
		f.Fatal(err)
	}
	for _, kind := range found {
		for _, l := range kind.Listings {
			if len(l.Places) > 0 {
				f.Errorf("%s %s is still held", kind.Kind.Name, l.Name)
			}
		}
	}
}

// runProgram runs a program and stops it once it has logged something.
func runProgram(f *fixture, path string) {
	program := exec.CommandContext(f.Context(), path)
	program.Env = append(os.Environ(), "STORE="+f.client.Endpoints()[0])
	logs, err := program.StderrPipe()
	if err == nil {
		err = program.Start()
	}
	if err != nil {
		f.Fatal(err)
	}
	var said []string
	for lines := bufio.NewScanner(logs); lines.Scan(); said = append(said, lines.Text()) {
		if len(said) == 0 {
			_ = program.Process.Signal(syscall.SIGTERM) // it may have ended by itself
		}
	}
	if err := program.Wait(); err != nil || len(said) == 0 || strings.Contains(said[0], "etcd-client") {
		f.Errorf("%s ended with %v and said %q", filepath.Base(path), err, said)
	}
}
