//go:build !race

package source

import (
	"encoding/json"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

const module = "github.com/coordd/coordd/"

// startsGoroutines lists the only files that may start goroutines. The goroutines of kvcore end
// before the call returns that started them.
var startsGoroutines = []string{
	"cmd/coordctl/internal/cluster/check.go",
	"cmd/coordctl/internal/locks/child.go",
	"cmd/coordctl/internal/cluster/endpoint.go",
	"cmd/coordctl/internal/kv/lease.go",
	"cmd/coordctl/internal/locks/locks.go",
	"cmd/coordctl/internal/kv/make_mirror.go",
	"cmd/coordctl/internal/kv/watch.go",
	"cmd/coordd/main.go",
	"recipes/jobcontrol.go",
	"recipes/jobstart.go",
	"coordd/local/proxy.go",
	"coordd/local/server.go",
	"locksmith/internal/daemon/services.go",
	"locksmith/internal/agent/participant/watch.go",
	"locksmith/internal/service/candidate.go",
	"locksmith/internal/service/lead.go",
	"locksmith/internal/service/takeover.go",
	"locksmith/internal/service/term.go",
	"cmd/locksmithctl/serviceunits.go",
	"locksmith/internal/service/standby/server.go",
	"locksmith/internal/agent/participant/restart.go",
	"cmd/coordd/gateway.go",
	"cmd/internal/play/play.go",
	"cmd/internal/diagnose/probe.go",
	"cmd/internal/diagnose/secret.go",
	"cmd/internal/supervisor/protocol.go",
	"cmd/internal/supervisor/run.go",
	"cmd/internal/supervisor/serve.go",
	"coordd/address.go",
	"coordd/internal/storage/backup/run.go",
	"coordd/internal/storage/backup/maintenance.go",
	"coordd/internal/cluster/address/list.go",
	"coordd/internal/cluster/address/local.go",
	"coordd/internal/transport/grpcserver/respond.go",
	"coordd/internal/transport/grpcserver/call.go",
	"coordd/internal/transport/grpcserver/conn.go",
	"coordd/internal/transport/grpcserver/inprocess.go",
	"coordd/internal/transport/grpcserver/output.go",
	"coordd/internal/transport/grpcserver/server.go",
	"coordd/internal/transport/grpcserver/task.go",
	"coordd/internal/transport/clientconn/mux.go",
	"coordd/moved.go",
	"coordd/internal/transport/peer/ask.go",
	"coordd/internal/transport/peer/feed.go",
	"coordd/internal/transport/peer/sender.go",
	"coordd/internal/transport/peer/source.go",
	"coordd/internal/cluster/raftnode/node.go",
	"coordd/internal/cluster/raftnode/request.go",
	"coordd/internal/cluster/replica/replica.go",
	"coordd/internal/api/etcdapi/auth.go",
	"coordd/internal/api/coordapi/coordapi.go",
	"coordd/internal/api/coordapi/hold.go",
	"coordd/internal/api/rpc/probe.go",
	"coordd/internal/api/rpc/members.go",
	"coordd/internal/api/etcdapi/lock.go",
	"coordd/internal/api/etcdapi/localclient.go",
	"coordd/internal/api/etcdapi/keepalive.go",
	"coordd/internal/api/rpc/server.go",
	"coordd/internal/api/etcdapi/watch.go",
	"coordd/secret.go",
	"coordd/server.go",
	"coordd/waiting.go",
	"coordd/internal/cluster/maintenance/compare.go",
	"coordd/internal/cluster/maintenance/disk_survey.go",
	"coordd/internal/cluster/maintenance/expire.go",
	"coordd/internal/storage/wal/segment.go",
	"kvcore/backend/verify.go",
	"kvcore/index/loader.go",
	"kvcore/load_keys.go",
	"recipes/connection/members.go",
	"cmd/internal/health/check.go",
	"cmd/internal/health/observe.go",
	"cmd/internal/health/ports.go",
	"cmd/internal/health/route.go",
	"locksmith/internal/host/probe.go",
	"locksmith/internal/store/mirror/feed.go",
	"locksmith/slots/watch.go",
	"recipes/callers.go",
	"recipes/electionmirror.go",
	"recipes/internal/hedging/hedging.go",
	"recipes/list.go",
	"recipes/listlocks.go",
	"recipes/session.go",
	"recipes/shareworker.go",
}

type goPackage struct {
	Name       string
	Dir        string
	ImportPath string
	GoFiles    []string
	Imports    []string
}

// goList lists the packages once for all tests.
// With a profile, go list would change the import paths of a program's packages.
var goList = sync.OnceValues(exec.Command("go", "list", "-pgo=off", "-json=Name,Dir,ImportPath,GoFiles,Imports", "./...").Output)

func listPackages(t *testing.T) []goPackage {
	t.Helper()
	out, err := goList()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	var pkgs []goPackage
	for d := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p goPackage
		if err := d.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		if len(p.GoFiles) > 0 {
			pkgs = append(pkgs, p)
		}
	}
	if len(pkgs) < 10 {
		t.Fatalf("go list found only %d packages", len(pkgs))
	}
	return pkgs
}

func within(pkg, part string) bool { return pkg == part || strings.HasPrefix(pkg, part+"/") }

// isTestSupport reports whether only tests may import a package.
func isTestSupport(pkg string) bool {
	return strings.HasSuffix(pkg, "test") || strings.HasSuffix(pkg, "coordd/internal/sim") || strings.HasSuffix(pkg, "e2e/internal/harness") ||
		strings.HasSuffix(pkg, "e2e/internal/patroni")
}

// TestShippedCodeImportsNoTestSupport checks that programs contain no packages for tests, such as kvtest.
func TestShippedCodeImportsNoTestSupport(t *testing.T) {
	for _, p := range listPackages(t) {
		for _, path := range p.Imports {
			if strings.HasPrefix(path, module) && isTestSupport(path) && !isTestSupport(p.ImportPath) {
				t.Errorf("%s imports %s, which is only for tests", p.ImportPath, path)
			}
		}
	}
}

// TestStateMachineReadsNoClock checks that time reaches kvcore only as data.
func TestStateMachineReadsNoClock(t *testing.T) {
	for _, p := range listPackages(t) {
		pkg := strings.TrimPrefix(p.ImportPath, module)
		if !within(pkg, "kvcore") || isTestSupport(pkg) {
			continue
		}
		for _, name := range p.GoFiles {
			if readsClock(parse(t, filepath.Join(p.Dir, name))) {
				t.Errorf("%s/%s reads the clock", pkg, name)
			}
		}
	}
}

// readsClock reports whether a file calls a function of package time that uses the clock.
func readsClock(f *ast.File) bool {
	found := false
	ast.Inspect(f, func(node ast.Node) bool {
		if s, ok := node.(*ast.SelectorExpr); ok {
			pkg, ok := s.X.(*ast.Ident)
			found = found || ok && pkg.Name == "time" &&
				slices.Contains([]string{"Now", "Since", "Until", "Sleep", "After", "AfterFunc", "NewTimer", "NewTicker", "Tick"}, s.Sel.Name)
		}
		return !found
	})
	return found
}

func TestClockIsFound(t *testing.T) {
	f, err := parser.ParseFile(token.NewFileSet(), "p.go", "package p; import \"time\"; var t = time.Now()", 0)
	if err != nil {
		t.Fatal(err)
	}
	if !readsClock(f) {
		t.Error("readsClock does not find time.Now")
	}
}

func TestOnlyListedFilesStartGoroutines(t *testing.T) {
	var born []string
	for _, p := range listPackages(t) {
		if isTestSupport(p.ImportPath) || strings.Contains(p.ImportPath, "/e2e") {
			continue
		}
		for _, name := range p.GoFiles {
			path := filepath.Join(p.Dir, name)
			if !startsGoroutine(parse(t, path)) {
				continue
			}
			dir := strings.TrimPrefix(p.ImportPath, module)
			born = append(born, dir+"/"+name)
		}
	}
	slices.Sort(born)
	for _, file := range born {
		if !slices.Contains(startsGoroutines, file) {
			t.Errorf("%s starts a goroutine, but startsGoroutines does not list it", file)
		}
	}
	for _, file := range startsGoroutines {
		if !slices.Contains(born, file) {
			t.Errorf("%s starts no goroutine: remove it from startsGoroutines", file)
		}
	}
}

// TestErrorsAreReturnedPlainly checks that cmp.Or gets no errors: it reads like ||, but runs all its arguments.
func TestErrorsAreReturnedPlainly(t *testing.T) {
	err := filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		if path == "bin" {
			return fs.SkipDir
		}
		if err == nil && strings.HasSuffix(path, ".go") && orsErrors(parse(t, path)) {
			t.Errorf("%s passes an error to cmp.Or: write if err != nil", path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

var errorName = regexp.MustCompile(`^[eE]rr([A-Z]|$)|^(Errorf|Cause)$|[a-z]Err$`)

// orsErrors reports whether a file uses cmp.Or for errors, as far as names tell.
func orsErrors(f *ast.File) bool {
	found := false
	ast.Inspect(f, func(node ast.Node) bool {
		var operands []ast.Expr
		switch node := node.(type) {
		case *ast.CallExpr:
			if isCmpOr(node) {
				operands = node.Args
			}
		case *ast.AssignStmt:
			if isCmpOr(node.Rhs[0]) {
				operands = node.Lhs[:1]
			}
		}
		found = found || slices.ContainsFunc(operands, namesError)
		return !found
	})
	return found
}

func isCmpOr(e ast.Expr) bool {
	call, ok := e.(*ast.CallExpr)
	return ok && types.ExprString(call.Fun) == "cmp.Or"
}

// namesError reports whether the name of a variable, field or called function is that of an error.
func namesError(e ast.Expr) bool {
	switch e := e.(type) {
	case *ast.Ident:
		return errorName.MatchString(e.Name)
	case *ast.SelectorExpr:
		return namesError(e.Sel) || types.ExprString(e.X) == "errors"
	case *ast.CallExpr:
		return namesError(e.Fun)
	}
	return false
}

func TestOrOfErrorsIsFound(t *testing.T) {
	for statement, want := range map[string]bool{
		"return cmp.Or(p.err, g())":             true,
		"return cmp.Or(g(), errors.New(text))":  true,
		"if err := cmp.Or(g(), h()); ok {}":     true,
		"return cmp.Or(context.Cause(c), g())":  true,
		"return cmp.Or(name, explain(err))":     false,
		"limit, err := cmp.Or(r.Limit, 1), g()": false,
	} {
		f, err := parser.ParseFile(token.NewFileSet(), "p.go", "package p; func f() {"+statement+"}", 0)
		if err != nil {
			t.Fatal(err)
		}
		if got := orsErrors(f); got != want {
			t.Errorf("orsErrors(%q) = %t, want %t", statement, got, want)
		}
	}
}

func parse(t *testing.T, path string) *ast.File {
	t.Helper()
	f, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// startsGoroutine finds go statements and calls of a Go method that takes one
// function, such as those of sync.WaitGroup and errgroup.Group.
func startsGoroutine(f *ast.File) bool {
	found := false
	ast.Inspect(f, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.GoStmt:
			found = true
		case *ast.CallExpr:
			method, ok := node.Fun.(*ast.SelectorExpr)
			found = found || ok && method.Sel.Name == "Go" && len(node.Args) == 1
		}
		return !found
	})
	return found
}

func TestGoroutinesAreFound(t *testing.T) {
	for source, want := range map[string]bool{
		"package p; func f() { go f() }":                                    true,
		"package p; import \"sync\"; func f(w *sync.WaitGroup) { w.Go(f) }": true,
		"package p; func f() { f() }":                                       false,
	} {
		f, err := parser.ParseFile(token.NewFileSet(), "p.go", source, 0)
		if err != nil {
			t.Fatal(err)
		}
		if got := startsGoroutine(f); got != want {
			t.Errorf("startsGoroutine(%q) = %t, want %t", source, got, want)
		}
	}
}
