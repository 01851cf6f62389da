package httpapi

import (
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/internal/api/keysv2"
	"github.com/coordd/coordd/coordd/internal/api/routes"
	"github.com/coordd/coordd/coordd/internal/membertest"
	"github.com/coordd/coordd/proto/coordpb"
)

// TestRoutesAreListed keeps the files true from which e2e/authz learns which routes need a row in its table.
func TestRoutesAreListed(t *testing.T) {
	v2 := keysv2.New(keysv2.Config{Now: time.Now})
	all, ok := NewHandler(Config{
		Server:      membertest.Start(t, membertest.Config{Self: &coordpb.Member{Id: 1}, Tick: 10 * time.Millisecond}).Server,
		EnablePprof: true, EnableConsole: true, KeysV2: v2, Reboots: http.NotFoundHandler(),
	}).(*routes.Mux)
	if !ok {
		t.Fatal("the handler does not list its routes")
	}
	for file, patterns := range map[string][]string{"testdata/routes.txt": all.Patterns(), "testdata/routes_v2.txt": v2.Patterns()} {
		listed, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		slices.Sort(patterns)
		if want := strings.Join(patterns, "\n") + "\n"; string(listed) != want {
			t.Errorf("%s must contain:\n%s", file, want)
		}
	}
}
