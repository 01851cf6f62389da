// Package arch tests the structure of the code: which packages may import which,
// that each package has a comment, and which files may start goroutines.
package arch

import (
	"encoding/json"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/coordd/coordd/"

// mayImport lists which other parts of the tree the packages of a part may
// import. The longest matching prefix counts.
var mayImport = map[string][]string{
	"proto":                                {},
	"kvcore":                               {"proto"},
	"coordd/internal/storage/disk":         {},
	"coordd/internal/storage/wal":          {"coordd/internal/storage/disk"},
	"coordd/internal/storage/snap":         {"proto", "kvcore", "coordd/internal/storage/disk", "coordd/internal/storage/wal", "coordd/internal/cluster/member"},
	"coordd/internal/storage/etcdlog":      {"proto"},
	"coordd/internal/storage/datadir":      {"coordd/internal/storage/disk", "coordd/internal/storage/wal", "coordd/internal/storage/etcdlog"},
	"coordd/internal/cluster/member":       {"proto"},
	"coordd/internal/cluster/raftnode":     {"proto", "kvcore", "coordd/internal/storage/wal"},
	"coordd/internal/api/routes":           {},
	"coordd/internal/transport/tlsconfig":  {"coordd/certs"},
	"coordd/internal/transport/clientconn": {},
	"coordd/internal/transport/grpcserver": {"coordd/internal/transport/clientconn"},
	"coordd/internal/transport/peer":       {"proto", "kvcore", "coordd/internal/cluster/raftnode", "coordd/internal/storage/snap", "coordd/internal/cluster/member", "coordd/internal/transport/clientconn", "coordd/internal/storage/wal", "coordd/internal/retry"},
	"coordd/internal/cluster/bootstrap":    {"proto", "coordd/internal/cluster/address", "coordd/internal/cluster/identity", "coordd/internal/transport/peer", "coordd/internal/cluster/member", "coordd/internal/retry"},
	"coordd/internal/api/token":            {"kvcore"},
	"coordd/internal/api/admission":        {"coordd/internal/cluster/raftnode", "coordd/internal/retry", "coordd/internal/transport/clientconn", "kvcore", "proto"},
	"coordd/internal/api/rpc":              {"coordd/internal/api/admission", "coordd/internal/api/token", "coordd/internal/cluster/maintenance", "coordd/internal/cluster/raftnode", "coordd/internal/cluster/roster", "coordd/internal/retry", "coordd/internal/transport/clientconn", "coordd/internal/transport/grpcserver", "kvcore", "proto", "recipes"},
	"coordd/internal/api/etcdapi":          {"coordd/internal/api/admission", "coordd/internal/api/rpc", "coordd/internal/api/token", "coordd/internal/cluster/member", "coordd/internal/cluster/raftnode", "coordd/internal/retry", "coordd/internal/transport/clientconn", "coordd/internal/transport/grpcserver", "kvcore", "proto", "recipes"},
	"coordd/internal/api/coordapi":         {"coordd/internal/api/admission", "coordd/internal/api/etcdapi", "coordd/internal/api/rpc", "coordd/internal/cluster/raftnode", "coordd/internal/cluster/roster", "coordd/internal/retry", "coordd/internal/storage/backup", "kvcore", "proto", "recipes"},
	"coordd/internal/api":                  {"coordd/internal/api/coordapi", "coordd/internal/api/etcdapi", "coordd/internal/api/rpc"},
	"coordd/internal/api/keysv2":           {"kvcore", "coordd/internal/cluster/raftnode", "coordd/internal/api/routes"},
	"coordd/internal/api/console":          {},
	"coordd/internal/api/httpapi":          {"proto", "kvcore", "coordd/internal/cluster/raftnode", "coordd/internal/api/routes", "coordd/internal/api/rpc", "coordd/internal/transport/clientconn", "coordd/internal/api/console"},
	"coordd/internal/storage/damage":       {"proto", "kvcore", "coordd/internal/storage/disk", "coordd/internal/storage/wal", "coordd/internal/storage/snap", "coordd/internal/storage/datadir", "coordd/internal/cluster/member"},
	"coordd/internal/storage/backup":       {"proto", "kvcore", "coordd/internal/storage/disk", "coordd/internal/cluster/raftnode", "coordd/internal/retry"},
	"coordd/internal/storage/restore":      {"proto", "kvcore", "coordd/internal/storage/backup", "coordd/internal/storage/disk", "coordd/internal/storage/wal", "coordd/internal/cluster/member", "coordd/internal/storage/datadir", "coordd/internal/storage/etcdlog"},
	"coordd/internal/cluster/autopilot":    {},
	"coordd/internal/cluster/maintenance":  {"proto", "kvcore", "coordd/internal/cluster/roster", "coordd/internal/cluster/raftnode", "coordd/internal/cluster/autopilot", "coordd/internal/retry", "coordd/internal/cluster/member"},
	"coordd/internal/retry":                {},
	"coordd/internal/storage":              {"proto", "kvcore", "coordd/internal/storage/damage", "coordd/internal/storage/datadir", "coordd/internal/storage/disk", "coordd/internal/storage/hugepages", "coordd/internal/cluster/address", "coordd/internal/cluster/identity", "coordd/internal/cluster/member", "coordd/internal/transport/peer", "coordd/internal/retry", "coordd/internal/storage/snap", "coordd/internal/storage/wal"},
	"coordd/internal/cluster/replica":      {"proto", "kvcore", "coordd/internal/storage/damage", "coordd/internal/storage/datadir", "coordd/internal/cluster/identity", "coordd/internal/cluster/roster", "coordd/internal/cluster/member", "coordd/internal/transport/peer", "coordd/internal/cluster/raftnode", "coordd/internal/retry", "coordd/internal/api", "coordd/internal/storage", "coordd/internal/cluster/maintenance"},
	"coordd/local":                         {},
	"coordd/certs":                         {},
	"coordd":                               {"proto", "kvcore", "coordd"},
	"recipes":                              {"proto/coordv1"},
	"recipes/fence":                        {},
	"locksmith":                            {"proto/coordv1", "recipes"},
	"cmd/internal/locksmith":               {"proto/coordv1", "recipes", "locksmith"},
	"cmd/internal/build":                   {},
	"cmd/internal/environment":             {"locksmith/setting"},
	"cmd/internal/tlssecrets":              {"coordd/certs"},
	"cmd/internal/logging":                 {},
	"cmd/internal/manpages":                {},
	"cmd/internal/diagnose":                {},
	"cmd/internal/play":                    {"recipes", "proto", "locksmith/slots", "coordd/local"},
	"cmd/coordd":                           {"coordd", "cmd/internal/build", "cmd/internal/environment", "cmd/internal/logging", "cmd/internal/manpages", "cmd/internal/diagnose", "locksmith/fleetlock", "locksmith/setting", "locksmith/slots", "cmd/internal/locksmith/webapi"},
	"cmd/coordctl":                         {"recipes", "locksmith/fetch", "locksmith/setting", "cmd/internal/build", "cmd/internal/environment", "cmd/internal/logging", "cmd/internal/manpages", "cmd/internal/play", "cmd/internal/diagnose", "cmd/internal/tlssecrets", "proto", "kvcore", "coordd/datatool"},
	"cmd/locksmithd":                       {"cmd/internal/locksmith", "locksmith", "recipes", "cmd/internal/build", "cmd/internal/environment", "cmd/internal/logging", "cmd/internal/manpages", "cmd/internal/diagnose"},
	"cmd/locksmithctl":                     {"cmd/internal/locksmith", "proto/coordv1", "locksmith", "recipes", "cmd/internal/build", "cmd/internal/environment", "cmd/internal/logging", "cmd/internal/manpages", "cmd/internal/diagnose"},
	"e2e":                                  {"coordd/local", "coordd/certs"},
	"e2e/bench":                            {"proto/coordv1", "recipes", "e2e/internal/cluster", "coordd/local", "e2e/internal/experiment", "e2e/internal/wire"},
	"e2e/demo":                             {"coordd/local", "proto/coordv1", "locksmith/slots", "e2e/internal/cluster", "e2e/internal/history", "e2e/internal/machines", "e2e/internal/experiment"},
	"e2e/internal/disks":                   {"e2e/internal/isolate", "e2e/internal/experiment"},
	"e2e/faults":                           {"proto/coordv1", "recipes", "e2e/internal/cluster", "e2e/internal/disks", "e2e/internal/history", "e2e/internal/network", "e2e/internal/experiment"},
	"e2e/internal/history":                 {"e2e/internal/experiment"},
	"e2e/mutants":                          {"e2e/internal/experiment"},
	"e2e/prove":                            {"recipes", "e2e/internal/cluster", "coordd/local", "e2e/internal/experiment"},

	"coordd/internal/cluster/address":  {"coordd/internal/cluster/member"},
	"coordd/internal/cluster/identity": {"proto", "coordd/internal/cluster/member"},
	"coordd/internal/cluster/roster":   {"proto", "coordd/internal/cluster/member"},
}

// startsGoroutines lists the only files that may start goroutines. The goroutines of kvcore end
// before the call returns that started them.
var startsGoroutines = []string{
	"cmd/coordctl/check.go",
	"cmd/coordctl/child.go",
	"cmd/coordctl/endpoint.go",
	"cmd/coordctl/lease.go",
	"cmd/coordctl/locks.go",
	"cmd/coordctl/make_mirror.go",
	"cmd/coordctl/watch.go",
	"cmd/coordd/main.go",
	"coordd/local/proxy.go",
	"coordd/local/server.go",
	"cmd/locksmithd/run.go",
	"cmd/coordd/gateway.go",
	"cmd/internal/play/play.go",
	"cmd/internal/diagnose/probe.go",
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
	"coordd/internal/api/coordapi/hold.go",
	"coordd/internal/api/rpc/probe.go",
	"coordd/internal/api/rpc/members.go",
	"coordd/internal/api/etcdapi/lock.go",
	"coordd/internal/api/etcdapi/localclient.go",
	"coordd/internal/api/etcdapi/keepalive.go",
	"coordd/internal/api/rpc/server.go",
	"coordd/internal/api/etcdapi/watch.go",
	"coordd/server.go",
	"coordd/waiting.go",
	"coordd/internal/cluster/maintenance/compare.go",
	"coordd/internal/cluster/maintenance/expire.go",
	"coordd/internal/storage/wal/segment.go",
	"kvcore/backend/verify.go",
	"kvcore/index/loader.go",
	"kvcore/load_keys.go",
	"cmd/internal/locksmith/host/probe.go",
	"cmd/internal/locksmith/host/quorum.go",
	"locksmith/slots/watch.go",
	"recipes/hedge.go",
	"recipes/list.go",
	"recipes/session.go",
}

type goPackage struct {
	Name       string
	Dir        string
	ImportPath string
	GoFiles    []string
	Imports    []string
}

func listPackages(t *testing.T) []goPackage {
	t.Helper()
	// With a profile, go list would change the import paths of a program's packages.
	out, err := exec.Command("go", "list", "-pgo=off", "-json=Name,Dir,ImportPath,GoFiles,Imports", "./...").Output()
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

// partOf returns the longest prefix of pkg that mayImport contains.
func partOf(pkg string) (part string, ok bool) {
	for candidate := range mayImport {
		if within(pkg, candidate) && len(candidate) > len(part) {
			part, ok = candidate, true
		}
	}
	return part, ok
}

func within(pkg, part string) bool { return pkg == part || strings.HasPrefix(pkg, part+"/") }

// forbidden returns why pkg may not import the package imported, or "".
func forbidden(pkg, imported string) string {
	part, ok := partOf(pkg)
	if !ok {
		return pkg + " is missing in the import table"
	}
	if within(imported, part) || slices.ContainsFunc(mayImport[part], func(p string) bool { return within(imported, p) }) {
		return ""
	}
	return pkg + " imports " + imported + "; " + part + " may import only " + strings.Join(mayImport[part], ", ")
}

func TestImports(t *testing.T) {
	for _, p := range listPackages(t) {
		pkg, ours := strings.CutPrefix(p.ImportPath, module)
		if !ours || isTestSupport(pkg) {
			continue
		}
		for _, path := range p.Imports {
			if imported, ours := strings.CutPrefix(path, module); ours {
				if why := forbidden(pkg, imported); why != "" {
					t.Error(why)
				}
			}
		}
	}
}

// isTestSupport reports whether only tests may import a package.
func isTestSupport(pkg string) bool {
	return strings.HasSuffix(pkg, "test") || strings.HasSuffix(pkg, "coordd/internal/sim") || strings.HasSuffix(pkg, "e2e/internal/harness")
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

// TestShippedCodeImportsNothingFromE2E checks that only tests use e2e, whatever mayImport says.
func TestShippedCodeImportsNothingFromE2E(t *testing.T) {
	for _, p := range listPackages(t) {
		if within(p.ImportPath, module+"e2e") || isTestSupport(p.ImportPath) {
			continue
		}
		for _, path := range p.Imports {
			if within(path, module+"e2e") {
				t.Errorf("%s imports %s: move what a program needs out of e2e", p.ImportPath, path)
			}
		}
	}
}

// TestOnlyE2EImportsPorcupine checks that programs do not contain the checker of linearizability.
func TestOnlyE2EImportsPorcupine(t *testing.T) {
	for _, p := range listPackages(t) {
		if !within(p.ImportPath, module+"e2e") && slices.Contains(p.Imports, "github.com/anishathalye/porcupine") {
			t.Errorf("%s imports Porcupine, which is only for tests", p.ImportPath)
		}
	}
}

func TestImportsAreChecked(t *testing.T) {
	for _, c := range [][2]string{
		{"kvcore/index", "coordd/internal/storage/wal"},
		{"recipes/fence", "coordd"},
		{"recipes/fence/fencehttp", "recipes"},
		{"locksmith/slots", "coordd/internal/api/rpc"},
		{"coordd/internal/storage/wal", "coordd/internal/cluster/raftnode"},
		{"util", "proto/coordpb"},
	} {
		if forbidden(c[0], c[1]) == "" {
			t.Errorf("mayImport allows that %s imports %s", c[0], c[1])
		}
	}
}

// TestOnlyResourcesImportFencingKits checks that package recipes does not import the packages that check tokens.
func TestOnlyResourcesImportFencingKits(t *testing.T) {
	for _, p := range listPackages(t) {
		pkg := strings.TrimPrefix(p.ImportPath, module)
		for _, path := range p.Imports {
			if kit, ok := strings.CutPrefix(path, module+"recipes/fence/"); ok && within(pkg, "recipes") && !within(pkg, "recipes/examples") {
				t.Errorf("%s imports recipes/fence/%s", pkg, kit)
			}
		}
	}
}

// TestStateMachineIsPure checks that kvcore uses no clock, no network and no log.
func TestStateMachineIsPure(t *testing.T) {
	for _, p := range listPackages(t) {
		pkg := strings.TrimPrefix(p.ImportPath, module)
		if !within(pkg, "kvcore") || isTestSupport(pkg) {
			continue
		}
		for _, path := range p.Imports {
			if path == "net" || strings.HasPrefix(path, "net/") || path == "log" || strings.HasPrefix(path, "log/") {
				t.Errorf("%s imports %s", pkg, path)
			}
		}
		for _, name := range p.GoFiles {
			if readsClock(parse(t, filepath.Join(p.Dir, name), 0)) {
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

func TestEveryPackageHasAComment(t *testing.T) {
	for _, p := range listPackages(t) {
		documented := slices.ContainsFunc(p.GoFiles, func(name string) bool {
			f := parse(t, filepath.Join(p.Dir, name), parser.PackageClauseOnly|parser.ParseComments)
			return f.Doc != nil
		})
		if !documented {
			t.Errorf("%s has no package comment", p.ImportPath)
		}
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
			if !startsGoroutine(parse(t, path, 0)) {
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

func parse(t *testing.T, path string, mode parser.Mode) *ast.File {
	t.Helper()
	f, err := parser.ParseFile(token.NewFileSet(), path, nil, mode)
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
