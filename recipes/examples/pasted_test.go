//go:build !race

package examples

import (
	"bytes"
	"cmp"
	"fmt"
	"go/doc"
	"go/format"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/e2e/testenv"
)

// pasted is an example of package recipes or of the fencing middleware, as a reader copies it from the documentation.
type pasted struct{ name, program, output string }

func pastedExamples(t *testing.T) (all []pasted) {
	files := token.NewFileSet()
	paths := append(must.Get(filepath.Glob("../example_*test.go")), "../fence/fencegrpc/example_test.go", "../fence/fencehttp/example_test.go")
	for _, path := range paths {
		for _, example := range doc.Examples(must.Get(parser.ParseFile(files, path, nil, parser.ParseComments))) {
			if example.Play == nil {
				t.Fatalf("Example%s is no whole program", example.Name)
			}
			var program bytes.Buffer
			testenv.Must(t, format.Node(&program, files, example.Play))

			_, comment, _ := strings.Cut(program.String(), "\t// It prints:\n")
			comment, _, _ = strings.Cut(comment, "\n}\n")
			output := cmp.Or(example.Output, strings.ReplaceAll(comment, "\t// ", "")+"\n")
			name := filepath.Base(must.Get(filepath.Abs(filepath.Dir(path)))) + "Example" + example.Name
			all = append(all, pasted{name, program.String(), output})
		}
	}
	return all
}

// buildTogether builds the examples in a module of their own. Linking takes most of the time, so they become one program,
// whose argument names the example.
func buildTogether(t *testing.T, examples []pasted) (program string) {
	dir := t.TempDir()
	write := func(name, text string) {
		testenv.Must(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700))
		testenv.Must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}

	var imports, calls strings.Builder
	for _, e := range examples {
		write(e.name+"/main.go", strings.NewReplacer("package main", "package "+e.name, "func main()", "func Main()").Replace(e.program))
		fmt.Fprintf(&imports, "import %q\n", "reader/"+e.name)
		fmt.Fprintf(&calls, "%q: %[1]s.Main,\n", e.name)
	}
	write("main.go", fmt.Sprintf("package main\nimport \"os\"\n%sfunc main() { map[string]func(){\n%s}[os.Args[1]]() }\n", &imports, &calls))

	// The requirements of the clone stand in for go mod tidy, which needs a network.
	const module = "github.com/coordd/coordd"
	root := testenv.Root(t)
	write("go.sum", read(t, root+"/go.sum"))
	write("go.mod", strings.Replace(read(t, root+"/go.mod"), "module "+module, "module reader", 1)+
		fmt.Sprintf("require %s v0.0.0\nreplace %[1]s => %q\n", module, root))
	if out, err := exec.CommandContext(t.Context(), "go", "-C", dir, "build", "-ldflags=-s -w").CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	return filepath.Join(dir, "reader")
}

// The examples connect as programs do, so go test cannot run them by itself.
func TestExamplesWorkWhenTheyArePasted(t *testing.T) {
	examples := pastedExamples(t)
	if len(examples) == 0 {
		t.Fatal("there are no examples")
	}
	program := buildTogether(t, examples)
	folder := startStore(t).newUser(t, "reader", "--locks", "--prefix", "report", "--prefix", "plan", "--prefix", "weekly")

	for _, e := range examples {
		var log strings.Builder
		cmd := exec.CommandContext(t.Context(), program, e.name)
		cmd.Env, cmd.Stderr = append(os.Environ(), "COORDD_CREDENTIALS="+folder), &log
		if out, err := cmd.Output(); err != nil || string(out) != e.output {
			t.Errorf("%s has ended with %v and printed\n%s\nwant\n%s\nIts log:\n%s", e.name, err, out, e.output, &log)
		}
	}
}
