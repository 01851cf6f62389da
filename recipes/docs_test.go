//go:build !race

package recipes

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/coordd/coordd/recipes/internal/keys"
)

// goBlocks returns the fragments of Go on a page of the manual.
func goBlocks(t *testing.T, page string) (fragments []string) {
	t.Helper()
	text, err := os.ReadFile("../docs/" + page)
	if err != nil {
		t.Fatal(err)
	}
	for _, block := range strings.Split(string(text), "```go\n")[1:] {
		code, _, _ := strings.Cut(block, "```")
		if !strings.Contains(code, "pgx.") { // e2e/databases has that driver, and runs the fragment
			fragments = append(fragments, code)
		}
	}
	return fragments
}

// firstScreen returns the code before the first heading of the package's comment.
func firstScreen(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("doc.go")
	if err != nil {
		t.Fatal(err)
	}
	screen, _, _ := strings.Cut(string(text), "// # ")
	var code strings.Builder
	for line := range strings.Lines(screen) {
		if statement, isCode := strings.CutPrefix(line, "//\t"); isCode {
			code.WriteString(statement)
		}
	}
	return code.String()
}

// fragment makes a file of a fragment. Its parameters are what the manual says, or what the reader has anyway.
const fragment = `package manual

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/coordtest"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/fence/fencefile"
	"github.com/coordd/coordd/recipes/fence/fencegrpc"
	"github.com/coordd/coordd/recipes/fence/fencehttp"
	"github.com/coordd/coordd/recipes/fence/fencesql"
)

func _(
	t *testing.T, ctx context.Context, endpoint string, client *clientv3.Client, session *recipes.Session, mutex *recipes.Mutex,
	hold *recipes.Hold, token fence.Token, lock string, db *sql.DB, dir, report, text, address string, guard *fence.Guard,
	credentials grpc.DialOption, today time.Time,
) {
	{
%s
	}
}
`

// incomplete matches the errors that a fragment may have: it does not use all that it declares.
var incomplete = regexp.MustCompile(`declared and not used|imported and not used|^#|too many errors|^\s*$`)

var pagesWithFragments = []string{
	"guides/batches.md", "guides/clients.md", "guides/fence-a-service.md", "guides/fencing.md", "reference/recipes.md", "reference/tokens.md", "../README.md",
}

func TestFragmentsOfTheManualCompile(t *testing.T) {
	files := map[string]string{}
	for _, page := range pagesWithFragments {
		fragments := goBlocks(t, page)
		if len(fragments) == 0 {
			t.Errorf("%s has no Go code", page)
		}
		for i, code := range fragments {
			files[fmt.Sprintf("manual/%s_%d.go", filepath.Base(page), i+1)] = fmt.Sprintf(fragment, code)
		}
	}
	files["manual/doc.go"] = fmt.Sprintf(fragment, firstScreen(t))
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
		resolved, err := filepath.Abs(name)
		if err != nil {
			t.Fatal(err)
		}
		overlay.Replace[resolved] = filepath.Join(dir, fmt.Sprint(len(packages), filepath.Base(name), len(overlay.Replace)))
		packages["./"+filepath.Dir(name)] = true
		if err := os.WriteFile(overlay.Replace[resolved], []byte(code), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	list := filepath.Join(dir, "overlay.json")
	if err := os.WriteFile(list, []byte(keys.JSON(overlay)), 0o600); err != nil {
		t.Fatal(err)
	}
	args := append([]string{"build", "-overlay", list}, flags...)
	for name := range packages {
		args = append(args, name)
	}
	said, _ := exec.CommandContext(t.Context(), "go", args...).CombinedOutput() // an error is in the output
	return string(said)
}
