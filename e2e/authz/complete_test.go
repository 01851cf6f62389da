//go:build long

package authz

import (
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"

	_ "github.com/coordd/coordd/coordd" // registers all services of a member
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/coordd/coordd/e2e/internal/harness"
)

// notAsked maps the services and routes without a row to the reason.
var notAsked = map[string]string{
	"coordpb.Peer":           "it is for members, on the peer port",
	"/debug/pprof/profile":   "it takes a second, for one caller at a time; it is served as /debug/pprof/ is",
	"/{$}":                   "it has no content, and shows browsers the way to /console/",
	"POST /console/sign-out": "it ends the tokens that the other rows need; see TestSignOut",
	"/debug/pprof/trace":     "as /debug/pprof/profile",
}

// routeFiles list the patterns of the HTTP handlers of a member. TestRoutesAreListed of each package keeps its file true.
var routeFiles = []string{
	"../../coordd/internal/api/httpapi/testdata/routes.txt",
	"../../coordd/internal/api/httpapi/testdata/routes_v2.txt",
	"../../locksmith/operator/webapi/testdata/routes.txt",
}

// TestEveryMethodHasARow fails for a new gRPC method until the table says who may call it.
func TestEveryMethodHasARow(t *testing.T) {
	protoregistry.GlobalFiles.RangeFiles(func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for j := range service.Methods().Len() {
				name := string(service.FullName()) + "/" + string(service.Methods().Get(j).Name())
				if notAsked[string(service.FullName())] == "" && !slices.ContainsFunc(table, func(r row) bool { return r.method == name }) {
					t.Errorf("the table has no row for %s", name)
				}
			}
		}
		return true
	})
}

// TestEveryRouteHasARow fails for a new HTTP route until the table says who may call it. If a route lists its methods,
// each of them needs a row.
func TestEveryRouteHasARow(t *testing.T) {
	r := start(t, 1)
	for _, file := range routeFiles {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		patterns := strings.Split(strings.TrimSpace(string(text)), "\n")
		asked := askedOf(t, patterns)
		for _, pattern := range patterns {
			if notAsked[pattern] == "" && len(asked[pattern]) == 0 {
				t.Errorf("the table has no row for %s", pattern)
			}
			if _, _, one := strings.Cut(pattern, " "); one || len(asked[pattern]) == 0 {
				continue
			}
			base := strings.TrimSuffix(pattern, "/") // /v2/members and the paths below it share their methods
			requests := slices.Concat(asked[base], asked[base+"/"])
			for _, method := range r.methodsOf(t, requests[0].URL.Path) {
				if !slices.ContainsFunc(requests, func(r *http.Request) bool { return r.Method == method }) {
					t.Errorf("the table has no row for %s %s", method, pattern)
				}
			}
		}
	}
}

// askedOf returns the table's requests by the pattern that serves them.
func askedOf(t *testing.T, patterns []string) map[string][]*http.Request {
	t.Helper()
	mux, asked := http.NewServeMux(), map[string][]*http.Request{}
	for _, pattern := range patterns {
		mux.Handle(pattern, http.NotFoundHandler())
	}
	for _, row := range table {
		ways, err := row.ways()
		if err != nil {
			t.Fatalf("%s: %v", row.method, err)
		}
		for _, way := range ways {
			if method, path, ok := strings.Cut(way, " "); ok {
				r := httptest.NewRequest(method, path, nil)
				_, pattern := mux.Handler(r)
				asked[pattern] = append(asked[pattern], r)
			}
		}
	}
	return asked
}

// methodsOf returns the methods that a member lists when it refuses another one.
func (r *fixture) methodsOf(t *testing.T, path string) []string {
	t.Helper()
	request, err := http.NewRequestWithContext(harness.WithTimeout(t, waitTimeout), http.MethodPatch, r.leader.ClientURL+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	answer, err := r.web.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusMethodNotAllowed {
		return nil
	}
	return strings.FieldsFunc(answer.Header.Get("Allow"), func(r rune) bool { return r == ',' || r == ' ' })
}
