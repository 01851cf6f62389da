package httpapi

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/internal/membertest"
	"github.com/coordd/coordd/proto/coordpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

const self = 0xab

// startMember runs a member and serves its handlers. The other voters of its cluster do not exist.
func startMember(t *testing.T, others ...uint64) (url string) {
	t.Helper()
	return startAfter(t, nil, others...)
}

// startAfter is startMember for a member that has applied some requests.
func startAfter(t *testing.T, requests []proto.Message, others ...uint64) (url string) {
	t.Helper()
	timeout := time.Minute
	if len(others) > 0 { // there is no leader, so reads must time out
		timeout = 100 * time.Millisecond
	}
	m := membertest.Start(t, membertest.Config{
		Self: &coordpb.Member{Id: self}, Others: others, Tick: 10 * time.Millisecond,
		Change: func(c *rpc.Config) { c.RequestTimeout = timeout },
	})
	for _, r := range requests {
		if _, err := m.Node.Propose(t.Context(), r); err != nil {
			t.Fatal(err)
		}
	}
	server := httptest.NewServer(NewHandler(Config{Server: m.Server, MaxLag: timeout, AwaitsVote: func() string { return "" }}))
	t.Cleanup(server.Close)
	return server.URL
}

func get(t *testing.T, url string) (status int, body string) {
	t.Helper()
	response, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	b, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(b)
}

func TestHandlers(t *testing.T) {
	healthy, leaderless := startMember(t), startMember(t, 2, 3)
	full := startAfter(t, []proto.Message{&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: self, Alarm: pb.AlarmType_NOSPACE}})
	corrupt := startAfter(t, []proto.Message{&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 2, Alarm: pb.AlarmType_CORRUPT}})
	for _, c := range []struct {
		url    string
		status int
		body   string
	}{
		{healthy + "/health", 200, `{"health":"true","reason":""}`},
		{healthy + "/health?serializable=true", 200, `{"health":"true","reason":""}`},
		{healthy + "/version", 200, `{"etcdserver":"3.7.3","etcdcluster":"3.7.0","storage":"3.7.0"}`},
		{healthy + "/livez", 200, "ok\n"},
		{healthy + "/livez?verbose", 200, "[+]serializable_read ok\nok\n"},
		{healthy + "/readyz", 200, "ok\n"},
		{healthy + "/readyz?verbose&exclude=linearizable_read", 200, "[+]data_corruption ok\n[+]serializable_read ok\n[+]non_learner ok\nok\n"},
		{healthy + "/readyz?exclude=unheard_of", 200, "ok\n"},
		{healthy + "/readyz/linearizable_read", 200, "ok\n"},
		{healthy + "/readyz/unheard_of", 404, "404 page not found\n"},
		{healthy + "/debug/pprof/", 404, "404 page not found\n"},
		{full + "/health", 503, `{"health":"false","reason":"ALARM NOSPACE"}`},
		{full + "/health?serializable=true", 503, `{"health":"false","reason":"ALARM NOSPACE"}`},
		{full + "/health?exclude=NOSPACE", 200, `{"health":"true","reason":""}`},
		{full + "/readyz", 200, "ok\n"},
		{corrupt + "/health?exclude=NOSPACE", 503, `{"health":"false","reason":"ALARM CORRUPT"}`},
		{corrupt + "/readyz/data_corruption", 503, "[-]data_corruption failed: alarm activated: CORRUPT\n\n"},
		{corrupt + "/livez", 200, "ok\n"},
		{leaderless + "/health", 503, `{"health":"false","reason":"RAFT NO LEADER"}`},
		{leaderless + "/health?serializable=true", 200, `{"health":"true","reason":""}`},
		{leaderless + "/livez", 200, "ok\n"},
		{leaderless + "/readyz?exclude=linearizable_read", 200, "ok\n"},
		{leaderless + "/readyz/linearizable_read", 503, "[-]linearizable_read failed: raftnode: no leader\n\n"},
	} {
		if status, body := get(t, c.url); status != c.status || body != c.body {
			t.Errorf("%s: %d %q, want %d %q", c.url, status, body, c.status, c.body)
		}
	}
}

// TestUnfit: a machine that awaits its vote or finds another cluster is alive, but neither healthy nor ready.
func TestUnfit(t *testing.T) {
	for check, c := range map[string]struct {
		awaits string
		others []string
	}{"non_learner": {awaits: "the reason"}, "one_cluster": {others: []string{"the reason"}}} {
		m := membertest.Start(t, membertest.Config{
			Self: &coordpb.Member{Id: self}, Tick: 10 * time.Millisecond,
			Change: func(c *rpc.Config) { c.Unfit = func() []string { return []string{"the reason"} } },
		})
		if err := m.Node.ReadIndex(t.Context()); err != nil {
			t.Fatal(err)
		}
		server := httptest.NewServer(NewHandler(Config{
			Server: m.Server, MaxLag: time.Minute, AwaitsVote: func() string { return c.awaits }, OtherClusters: func() []string { return c.others },
		}))
		defer server.Close()
		for path, want := range map[string]string{
			"/readyz": "503 [-]" + check + " failed: the reason", "/health": `503 "reason":"the reason"`,
			"/livez": "200 ok", "/health?serializable=true": "200 true",
		} {
			code, text, _ := strings.Cut(want, " ")
			if status, body := get(t, server.URL+path); strconv.Itoa(status) != code || !strings.Contains(body, text) {
				t.Errorf("%s: %d %q, want %s", path, status, body, want)
			}
		}
	}
}

func TestOnlyGet(t *testing.T) {
	url := startMember(t)
	for _, path := range []string{"/health", "/livez", "/readyz", "/readyz/non_learner", "/version"} {
		for _, method := range []string{http.MethodHead, http.MethodPost} {
			request, err := http.NewRequestWithContext(t.Context(), method, url+path, nil)
			if err != nil {
				t.Fatal(err)
			}
			response, err := http.DefaultClient.Do(request)
			if err != nil {
				t.Fatal(err)
			}
			response.Body.Close()
			if response.StatusCode != http.StatusMethodNotAllowed || response.Header.Get("Allow") != http.MethodGet {
				t.Errorf("%s %s returned %s and Allow: %q, want 405 and GET", method, path, response.Status, response.Header.Get("Allow"))
			}
		}
	}
}

func TestHealthIsCounted(t *testing.T) {
	url := startMember(t, 2, 3)
	get(t, url+"/health")
	get(t, url+"/health?serializable=true")
	get(t, url+"/readyz?exclude=serializable_read")
	_, body := get(t, url+"/metrics")
	for _, want := range []string{
		"etcd_server_health_success 1\n",
		"etcd_server_health_failures 1\n",
		`etcd_server_healthcheck{name="linearizable_read",type="readyz"} 0` + "\n",
		`etcd_server_healthchecks_total{name="non_learner",status="success",type="readyz"} 1` + "\n",
	} {
		if !strings.Contains(body, want) {
			t.Errorf("the metrics lack %q", want)
		}
	}
}

func TestMetrics(t *testing.T) {
	_, body := get(t, startMember(t)+"/metrics")
	for _, want := range []string{
		"etcd_server_has_leader 1\n",
		"etcd_server_is_leader 1\n",
		"etcd_debugging_mvcc_current_revision 1\n",
		"etcd_server_id{server_id=\"ab\"} 1\n",
		"etcd_mvcc_db_total_size_in_bytes ",
		"etcd_server_proposals_applied_total ",
		"process_start_time_seconds ",
		"go_goroutines ",
	} {
		if !strings.Contains(body, want) {
			t.Errorf("the metrics lack %q", want)
		}
	}
}

func TestLeasesAreCounted(t *testing.T) {
	url := startAfter(t, []proto.Message{&pb.LeaseGrantRequest{ID: 1, TTL: 3600}, &pb.LeaseGrantRequest{ID: 2, TTL: 3600}, &pb.LeaseRevokeRequest{ID: 1}})
	if _, body := get(t, url+"/metrics"); !strings.Contains(body, "\ncoordd_leases 1\n") {
		t.Error("the metrics lack coordd_leases 1")
	}
}

func TestWaitingIsAliveButNotReady(t *testing.T) {
	for path, want := range map[string]int{
		"/livez": http.StatusOK, "/readyz": http.StatusServiceUnavailable, "/health": http.StatusServiceUnavailable, "/debug/pprof/": http.StatusNotFound,
	} {
		w := httptest.NewRecorder()
		if Waiting().ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil)); w.Code != want {
			t.Errorf("%s: status %d, want %d", path, w.Code, want)
		}
	}
}

// TestGatewayHeader checks that answers have the header that etcd's gateway passes on, and errors do not.
func TestGatewayHeader(t *testing.T) {
	url := startMember(t)
	for _, c := range []struct{ path, body, want string }{
		{"/v3/kv/range", `{"key": "aw=="}`, "application/grpc"},
		{"/v3/kv/range", `{}`, ""},
		{"/v3/watch", `{"create_request": {"key": "aw=="}}`, "application/grpc"},
		{"/coord.v1/locks/acquire", `{"name": "l"}`, "application/grpc"},
		{"/coord.v1/locks/acquire", `{}`, ""},
	} {
		response, err := http.Post(url+c.path, "application/json", strings.NewReader(c.body))
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if got := response.Header.Get("Grpc-Metadata-Content-Type"); got != c.want {
			t.Errorf("%s %s: status %d and header %q, want %q", c.path, c.body, response.StatusCode, got, c.want)
		}
	}
}
