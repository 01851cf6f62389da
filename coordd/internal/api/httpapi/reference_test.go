package httpapi

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/coordd/coordd/coordd/internal/api/routes"
	"github.com/coordd/coordd/coordd/internal/membertest"
	"github.com/coordd/coordd/e2e/doctable"
	"github.com/coordd/coordd/proto/coordpb"
)

const referencePage = "../../../../docs/reference/http.md"

// purposes explains each pattern of the handler, in Markdown.
var purposes = map[string]string{
	"/metrics":   "Returns the [metrics](metrics.md).",
	"/version":   "Returns the version of etcd's API that the member serves.",
	"/peer-urls": "Returns the member's own peer URLs, which a gRPC proxy needs to start.",

	"/status/v1": "Says [whether all is well](#the-status-of-the-cluster), and what to do if not.",

	"/health":                   "Fails if there is any alarm or no leader, or if a linearizable read fails. See [health checks](#health-checks).",
	"/livez":                    "Runs the check below `/livez/`. If it fails, restart the member.",
	"/livez/serializable_read":  "Fails if the member cannot read its own store.",
	"/readyz":                   "Runs all checks below `/readyz/`. If one fails, send requests elsewhere.",
	"/readyz/data_corruption":   "Fails while there is an alarm CORRUPT.",
	"/readyz/serializable_read": "Fails if the member cannot read its own store.",
	"/readyz/linearizable_read": "Fails if the member cannot complete a linearizable read, or if an observer's copy is further behind than `--observe-max-lag`.",
	"/readyz/non_learner":       "Fails on a learner, and on a new machine that still waits for its vote.",
	"/readyz/one_cluster":       "Exists with `--join`. Fails while another cluster serves at a listed address.",

	"/v3/":        "Serves etcd's v3 API [as JSON](#etcds-api-and-coordv1-as-json).",
	"/v3beta/":    "Is an older name of `/v3/`.",
	"/coord.v1/":  "Serves locks, elections and coordd's other calls [as JSON](#etcds-api-and-coordv1-as-json).",
	"/v2/":        "Serves [etcd's v2 API](compatibility.md#the-v2-api), unless `--enable-v2` is false.",
	"/locksmith/": "Shows and changes [reboots and rollouts](#reboots-and-rollouts).",

	"GET /console/":          "Serves the [console](../guides/monitoring.md), unless `--enable-console` is false.",
	"GET /console/status":    "Tells the console whether the member reaches a majority, and whether authentication is disabled. Only the console uses it.",
	"POST /console/sign-out": "Ends the token in the header `Authorization` on all members. After status 503, repeat it at the same member. Only the console uses it.",
	"POST /console/parse":    "Reads a time, a size or another value that was typed in the console. Only the console uses it.",
	"/{$}":                   "Sends a browser to the console.",

	"/debug/pprof/":        "Lists and serves Go's profiles. This route and those below it exist with `--enable-pprof`, for everyone who reaches the port.",
	"/debug/pprof/cmdline": "Returns the member's command line.",
	"/debug/pprof/profile": "Records a CPU profile.",
	"/debug/pprof/symbol":  "Names the functions at some addresses.",
	"/debug/pprof/trace":   "Records an execution trace.",
}

func TestReferenceOfRoutes(t *testing.T) {
	mux, ok := NewHandler(Config{
		Server:      membertest.Start(t, membertest.Config{Self: &coordpb.Member{Id: 1}, Tick: 10 * time.Millisecond}).Server,
		EnablePprof: true, EnableConsole: true, KeysV2: http.NotFoundHandler(), Reboots: http.NotFoundHandler(),
		Status: http.NotFoundHandler(), OtherClusters: func() []string { return nil },
	}).(*routes.Mux)
	if !ok {
		t.Fatal("the handler does not list its routes")
	}
	rows := doctable.Header("Route", "What it does")
	for _, pattern := range mux.Patterns() {
		if purposes[pattern] == "" {
			t.Errorf("purposes does not explain %s", pattern)
		}
		rows = append(rows, doctable.Row(doctable.Code(strings.TrimSuffix(pattern, "{$}")), purposes[pattern]))
	}
	doctable.Check(t, referencePage, "routes of a member", rows)
}

func TestReferenceOfTheGateway(t *testing.T) {
	var rows []string
	for pkg := range ownPackages {
		for _, m := range methodsOf(pkg) {
			rows = append(rows, gatewayRow(m, ownPath(m)))
		}
	}
	for _, m := range methodsOf("etcdserverpb") { // etcd's generated gateway follows these options
		rule, _ := proto.GetExtension(m.Options(), annotations.E_Http).(*annotations.HttpRule)
		if rule.GetPost() == "" {
			continue // only gRPC serves it
		}
		paths := []string{rule.GetPost()}
		for _, other := range rule.GetAdditionalBindings() {
			paths = append(paths, other.GetPost())
		}
		rows = append(rows, gatewayRow(m, paths...))
	}
	slices.Sort(rows)
	doctable.Check(t, referencePage, "routes of the gateway", append(doctable.Header("Route", "gRPC method", "Answer"), rows...))
}

func gatewayRow(m protoreflect.MethodDescriptor, paths ...string) string {
	answer := "one object"
	if m.IsStreamingServer() {
		answer = "stream"
	}
	return doctable.Row("`"+strings.Join(paths, "`, `")+"`", doctable.Code(string(m.FullName())), answer)
}
