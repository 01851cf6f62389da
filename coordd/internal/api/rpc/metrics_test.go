package rpc

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/coordd/internal/transport/clientconn"
)

// slowHarness logs every unary call as slow.
func slowHarness(t *testing.T) (*harness, *bytes.Buffer) {
	t.Helper()
	var log bytes.Buffer
	return newHarness(t, func(c *Config) {
		c.SlowRequest = 1
		c.Logger = slog.New(slog.NewJSONHandler(&log, nil))
	}), &log
}

// lastSlow returns the last line of the log, and allows the next line at once.
func (r *harness) lastSlow(t *testing.T, log *bytes.Buffer) map[string]any {
	t.Helper()
	r.server.slowLines = clientconn.LogLimiter{}
	defer r.changed()
	lines := strings.Split(strings.TrimSpace(log.String()), "\n")
	line := map[string]any{}
	if err := json.Unmarshal([]byte(lines[len(lines)-1]), &line); err != nil {
		t.Fatalf("%v in the log %q", err, log)
	}
	if line["msg"] != "slow request" {
		t.Fatalf("the last log line is %v, want a slow request", line)
	}
	return line
}

func TestSlowRequestsLogTheirPhases(t *testing.T) {
	r, log := slowHarness(t)
	kv, ctx := pb.NewKVClient(r.Conn), t.Context()
	for _, c := range []struct {
		call    func() error
		method  string
		request string
		times   []string // times that must be logged
	}{
		{func() error {
			_, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("key"), Value: []byte("secret")})
			return err
		}, "/etcdserverpb.KV/Put", `key "key" value of 6 bytes`, []string{"queue", "replicate", "apply"}},
		{func() error {
			_, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("z"), Limit: 3})
			return err
		}, "/etcdserverpb.KV/Range", `keys "a" to "z" limit 3`, []string{"read_index"}},
		{func() error {
			_, err := r.Client.Txn(ctx).If(clientv3.Compare(clientv3.CreateRevision("key"), "=", 0)).
				Then(clientv3.OpPut("key", "secret")).Commit()
			return err
		}, "/etcdserverpb.KV/Txn", `1 compares, the first of key "key", 1 and 0 operations`, []string{"queue", "replicate", "apply"}},
		{func() error {
			_, err := r.Client.Grant(ctx, 60)
			return err
		}, "/etcdserverpb.Lease/LeaseGrant", "lease ", []string{"queue", "replicate", "apply"}},
	} {
		if err := c.call(); err != nil {
			t.Fatal(err)
		}
		line := r.lastSlow(t, log)
		if request, _ := line["request"].(string); line["method"] != c.method || !strings.HasPrefix(request, c.request) {
			t.Errorf("logged %v, want %s %s", line, c.method, c.request)
		}
		sum := line["rest"].(float64)
		for _, name := range []string{"queue", "replicate", "apply", "read_index", "unsettled"} {
			part, _ := line[name].(float64)
			sum += part
		}
		if sum != line["took"].(float64) {
			t.Errorf("the times in %v do not add up", line)
		}
		for _, name := range c.times {
			if part, _ := line[name].(float64); part <= 0 {
				t.Errorf("the log line of %s has no time for %s: %v", c.method, name, line)
			}
		}
	}
	if strings.Contains(log.String(), "secret") {
		t.Error("a value was logged")
	}
}

func TestPasswordsAreNotLogged(t *testing.T) {
	for _, r := range []proto.Message{
		&pb.AuthenticateRequest{Name: "root", Password: "secret"},
		&pb.AuthUserAddRequest{Name: "user", Password: "secret", HashedPassword: "secret"},
		&pb.AuthUserChangePasswordRequest{Name: "user", Password: "secret", HashedPassword: "secret"},
	} {
		if s := summary(r); strings.Contains(s, "secret") || !strings.HasPrefix(s, "name ") {
			t.Errorf("%T is logged as %q", r, s)
		}
	}
}

// TestVersionsOfClientsAreBounded checks that clients cannot create an unlimited number of version labels.
func TestVersionsOfClientsAreBounded(t *testing.T) {
	s := newHarness(t, nil).server
	v := &s.clients
	v.count(t.Context(), "unary")
	v.count(apitest.Incoming("", "client-api-version", "\xff"), "unary")
	for i := range 2 * maxVersions {
		v.count(apitest.Incoming("", "client-api-version", fmt.Sprint("3.", i)), "stream")
	}
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(collector{s})
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for families[0].GetName() != "etcd_server_client_requests_total" {
		families = families[1:]
	}
	counts, series := map[string]float64{}, families[0].Metric
	for _, m := range series {
		counts[m.Label[0].GetValue()+" "+m.Label[1].GetValue()] = m.Counter.GetValue()
	}
	if len(series) != maxVersions+1 || counts["unknown unary"] != 2 || counts["3.0 stream"] != 1 || counts["unknown stream"] != maxVersions+1 {
		t.Errorf("the version labels have %d series: %v", len(series), counts)
	}
}

func TestMethodsAreCounted(t *testing.T) {
	r := newHarness(t, func(c *Config) { c.Extensive = true })
	r.Put(t, "k", "v")
	if _, err := r.Client.Put(t.Context(), "", "v"); err == nil {
		t.Fatal("a put without a key succeeded")
	}
	s := r.Watch(t)
	s.Create(&pb.WatchCreateRequest{Key: []byte("k")})
	s.Next()
	ctx, done := context.WithTimeout(t.Context(), time.Minute)
	defer done()
	// A stream counts a message after sending it.
	apitest.Eventually(ctx, t, func() bool { return r.server.methods[pb.Watch_Watch_FullMethodName].sent.Load() > 0 })
	body := exposition(t, r.server.Metrics)
	const put = `grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"`
	const watch = `grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"`
	for _, want := range []string{
		"grpc_server_started_total{" + put + "} 2\n",
		`grpc_server_handled_total{grpc_code="OK",` + put + "} 1\n",
		`grpc_server_handled_total{grpc_code="InvalidArgument",` + put + "} 1\n",
		"grpc_server_handling_seconds_count{" + put + "} 2\n",
		"grpc_server_started_total{" + watch + "} 1\n",
		"grpc_server_msg_received_total{" + watch + "} 1\n",
		"grpc_server_msg_sent_total{" + watch + "} 1\n",
		"etcd_debugging_mvcc_watch_stream_total 1\n",
	} {
		if !strings.Contains(body, want) {
			t.Errorf("the metrics lack %q", want)
		}
	}
}

// exposition returns the registry's metrics as text.
func exposition(t *testing.T, registry *prometheus.Registry) string {
	t.Helper()
	w := httptest.NewRecorder()
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
	if w.Code != 200 {
		t.Fatalf("GET /metrics returned %d %s", w.Code, w.Body)
	}
	return w.Body.String()
}
