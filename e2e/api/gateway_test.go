//go:build long

package api

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// gatewaySteps are requests that coordd and etcd get in this order. Keys and values are base64: Zm9v is foo, YmFy is
// bar, bG9jaw== is lock, ZQ== is e.
var gatewaySteps = []struct{ path, body string }{
	{"/v3/kv/put", `{"key":"Zm9v","value":"YmFy"}`},
	{"/v3/kv/put", `{"key":"Zm9v","value":"YmFyMg==","prev_kv":true}`},
	{"/v3/kv/put", `{"key":"Zm9v","value":"YmFyMw==","prevKv":true}`},
	{"/v3beta/kv/range", `{"key":"Zm9v"}`},
	{"/v3/kv/range", `{"key":"Zm9v","limit":"1","revision":2}`},
	{"/v3/kv/range", `{"key":"AA==","range_end":"AA==","keysOnly":true,"sort_order":"DESCEND","sortTarget":"MOD"}`},
	{"/v3/kv/range", `{"key":"Zm9v","sort_order":1,"nobody_knows":{"this":[1,2]}}`},
	{"/v3/kv/range", `{"key":"Zm9v","revision":"99"}`},
	{"/v3/kv/range", `{"key":"Zm9v"`},
	{"/v3/kv/range", `{"key":"!!"}`},
	{"/v3/kv/range", `{"key":7}`},
	{"/v3/kv/range", `{"sort_order":"SIDEWAYS"}`},
	{"/v3/kv/range", `{}`},
	{"/v3/kv/range", ``},
	{"/v3/kv/range", `[]`},
	{"/v3/kv/range", `null`},
	{"/v3/kv/range", "\x00\xff"},
	{"/v3/kv/txn", `{"compare":[{"key":"Zm9v","target":"VALUE","value":"YmFyMw==","result":"EQUAL"}],
		"success":[{"request_put":{"key":"YQ==","value":"Yg=="}},{"requestRange":{"key":"YQ=="}}],
		"failure":[{"request_delete_range":{"key":"YQ=="}}]}`},
	{"/v3/kv/txn", `{"success":[{"requestDeleteRange":{"key":"YQ==","prev_kv":true}}]}`},
	{"/v3/kv/txn", `{"success":[{"request_put":{"key":"YQ=="}},{"request_put":{"key":"YQ=="}}]}`},
	{"/v3/kv/deleterange", `{"key":"bm9uZQ=="}`},
	{"/v3/kv/compaction", `{"revision":"2","physical":true}`},
	{"/v3/kv/compaction", `{"revision":"2"}`},
	{"/v3/kv/put", `{"key":"Zm9v","lease":"7"}`},
	{"/v3/lease/grant", `{"TTL":"600","ID":77}`},
	{"/v3/lease/grant", `{"TTL":600,"ID":"77"}`},
	{"/v3/kv/put", `{"key":"bGVhc2Vk","value":"eA==","lease":77}`},
	{"/v3/lease/timetolive", `{"ID":"77","keys":true}`},
	{"/v3/kv/lease/timetolive", `{"ID":77}`},
	{"/v3/lease/timetolive", `{"ID":"78"}`},
	{"/v3/lease/timetolive", `{}`},
	{"/v3/lease/leases", `{}`},
	{"/v3/kv/lease/leases", `{}`},
	{"/v3/lease/keepalive", `{"ID":"77"}`},
	{"/v3/lease/keepalive", `{"ID":"78"}`},
	{"/v3/kv/lease/revoke", `{"ID":1}`},
	{"/v3/lock/lock", `{"name":"bG9jaw==","lease":77}`},
	{"/v3/lock/lock", `{"name":"bG9jaw==","lease":"77"}`},
	{"/v3/lock/unlock", `{"key":"bG9jay80ZA=="}`},
	{"/v3/lock/unlock", `{"key":"bG9jay80ZA=="}`},
	{"/v3/election/leader", `{"name":"ZQ=="}`},
	{"/v3/election/campaign", `{"name":"ZQ==","value":"dg==","lease":77}`},
	{"/v3/election/leader", `{"name":"ZQ=="}`},
	{"/v3/election/proclaim", `{"leader":{"name":"ZQ==","key":"ZS80ZA==","rev":"8","lease":"77"},"value":"dw=="}`},
	{"/v3/election/proclaim", `{"leader":{"name":"ZQ==","key":"ZS80ZA==","rev":"10","lease":"77"},"value":"dw=="}`},
	{"/v3/election/proclaim", `{}`},
	{"/v3/election/campaign", `{"name":"ZQ==","value":"eA==","lease":77}`},
	{"/v3/election/resign", `{"leader":{"name":"ZQ==","key":"ZS80ZA==","rev":"1"}}`},
	{"/v3/election/resign", `{}`},
	{"/v3/lease/revoke", `{"ID":77}`},
	{"/v3/cluster/member/list", `{"linearizable":true}`},
	{"/v3/auth/status", `{}`},
	{"/v3/auth/authenticate", `{"name":"root","password":"x"}`},
	{"/v3/nothing", `{}`},
	{"/v3/kv/rangestream", `{"key":"Zm9v"}`},
}

// own matches parts that differ between any two clusters.
var own = regexp.MustCompile(`"(cluster_id|member_id|raft_term|leader)":"\d+"|"members":\[.*\]|"TTL":"(5\d\d|600)"`)

// comparable removes from a response the parts that differ between any two clusters, and the random white space of
// protobuf's JSON.
func comparable(answer string) string {
	var compact bytes.Buffer
	for _, line := range strings.Split(answer, "\n") {
		if json.Compact(&compact, []byte(line)) != nil {
			compact.WriteString(line)
		}
	}
	return own.ReplaceAllString(strings.ReplaceAll(compact.String(), "\u00a0", " "), `"$1":…`)
}

// gatewayStreams follow gatewaySteps. Their responses may be endless, so only the first lines are compared.
var gatewayStreams = []struct {
	path, body string
	lines      int
}{
	{"/v3/kv/put", `{"key":"dw==","value":"YmFy"}`, 1},
	{"/v3/kv/deleterange", `{"key":"dw=="}`, 1},
	{"/v3/watch", `{"create_request":{"key":"dw==","startRevision":"3","prev_kv":true}}`, 2},
	{"/v3/watch", `{"createRequest":{"key":"dw==","start_revision":"-1"}}`, 1},
	{"/v3/watch", `{"create_request":{"key":"dw=="}}{"create_request":{"key":"dw==","watch_id":9}}`, 2},
	{"/v3/lease/grant", `{"TTL":"600","ID":79}`, 1},
	{"/v3/election/campaign", `{"name":"ZQ==","value":"dg==","lease":79}`, 1},
	{"/v3/election/observe", `{"name":"ZQ=="}`, 1},
}

func TestGatewayAnswersAsEtcd(t *testing.T) {
	t.Parallel()
	ours, theirs := harness.StartBoth(t, cluster.Spec{Plain: true}) // with TLS, errors of etcd have the header Grpc-Metadata-Content-Type too
	compare := func(path, body string, lines int) {
		if got, want := post(t, ours+path, body, lines), post(t, theirs+path, body, lines); got != want {
			t.Errorf("%s %s:\ncoordd: %s\netcd:   %s", path, body, got, want)
		}
	}
	for _, step := range gatewaySteps {
		compare(step.path, step.body, 0)
	}
	for _, step := range gatewayStreams {
		compare(step.path, step.body, step.lines)
	}
}

// post sends a request and returns the first lines of the response as text; 0: all of them.
func post(t *testing.T, url, body string, lines int) string {
	t.Helper()
	request, err := http.NewRequestWithContext(harness.Context(t), http.MethodPost, url, strings.NewReader(body))
	testenv.Must(t, err)
	response, err := http.DefaultClient.Do(request)
	testenv.Must(t, err)
	defer response.Body.Close()
	var answer []string
	scanner := bufio.NewScanner(response.Body)
	for (lines == 0 || len(answer) < lines) && scanner.Scan() {
		answer = append(answer, scanner.Text())
	}
	if scanner.Err() != nil || len(answer) < lines {
		t.Fatalf("%s %s: %q, %v; want %d lines", url, body, answer, scanner.Err(), lines)
	}
	return fmt.Sprintf("%d %s %s %s", response.StatusCode, response.Header.Get("Content-Type"),
		response.Header.Get("Grpc-Metadata-Content-Type"), comparable(strings.Join(answer, "\n")))
}
