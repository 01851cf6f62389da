package httpapi

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/coordd/coordd/proto/coordv1"
)

// agreeable is a connection to a server that answers each call with an empty message, and each stream with two.
type agreeable struct{}

func (agreeable) Invoke(context.Context, string, any, any, ...grpc.CallOption) error { return nil }

func (agreeable) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return &shortStream{left: 2}, nil
}

type shortStream struct {
	grpc.ClientStream
	left int
}

func (*shortStream) SendMsg(any) error { return nil }
func (*shortStream) CloseSend() error  { return nil }

func (s *shortStream) RecvMsg(any) error {
	if s.left--; s.left < 0 {
		return io.EOF
	}
	return nil
}

func newAgreeable() http.Handler {
	return testLimits(JSONBytes).bound(newGateway(agreeable{}, testRequestBytes, testParts))
}

func TestUnknownFieldsAreNamed(t *testing.T) {
	for _, c := range []struct {
		path, body string
		status     int
		named      string // in the first object
	}{
		{"/coord.v1/locks/acquire", `{"name": "l", "ttl": 5}`, 200, `"warning":"ignored unknown field \"ttl\"; the fields are name, shared, try, ttl_seconds`},
		{"/coord.v1/locks/acquire", `{"name": "l", "ttlSeconds": 5, "wait_ms": 1}`, 200, ""},
		{"/coord.v1/semaphores/setlimit", `{"name": "s", "limit": 5, "why": ""}`, 200, `{"warning":"ignored unknown field \"why\"`},
		{"/coord.v1/semaphores/setlimit", `{"name": "s", "limit": 0}`, 200, ""},
		{"/coord.v1/semaphores/setlimit", `{"name": "s", "limt": 5}`, 400, `unknown field \"limt\"`},
		{"/coord.v1/elections/proclaim", `{"token": "t", "valeu": "v"}`, 400, `unknown field \"valeu\"`},
		{"/coord.v1/space/limit", `{"prefx": "YQ==", "max_keys": 5}`, 400, `unknown field \"prefx\"`},
		{"/coord.v1/recovery/restore", `{"key": "YQ==", "revision": 2, "dryrun": true}`, 400, `unknown field \"dryrun\"`},
		{"/coord.v1/sessions/open", `{"ttl": 5}`, 400, `unknown field \"ttl\"; the fields are ttl_seconds`},
		{"/coord.v1/sessions/open", ``, 200, ""},
		{"/coord.v1/sessions/renew", `{"holds": [{"token": "t"}, {"tokn": "t"}]}`, 400, `unknown field \"tokn\"; the fields are token, name`},
		{"/v3/lock/lock", `{"ttl": 5}`, 200, ""}, // as in etcd
	} {
		w := ask(newAgreeable(), c.path, strings.NewReader(c.body))
		first, rest, _ := strings.Cut(w.Body.String(), "\n")
		if w.Code != c.status || !json.Valid([]byte(first)) || !strings.Contains(first, c.named) ||
			strings.Contains(rest, "unknown") || c.named == "" && strings.Contains(first, "unknown") {
			t.Errorf("%s %s: %d %s", c.path, c.body, w.Code, w.Body)
		}
	}
	if w := ask(newEcho(), "/coord.v1/holds/release", strings.NewReader(`{"tokn": "t"}`)); !strings.Contains(w.Body.String(), `\"tokn\"`) {
		t.Errorf("an error does not name the field: %s", w.Body)
	}
}

func TestStreamsAskNginxNotToBuffer(t *testing.T) {
	if w := ask(newAgreeable(), "/coord.v1/elections/observe", nil); w.Header().Get("X-Accel-Buffering") != "no" {
		t.Errorf("the headers are %v", w.Header())
	}
}

func FuzzUnknownField(f *testing.F) {
	f.Add(`{"holds": [{"tokn": 1}, null, 7], "session": {}}`)
	f.Fuzz(func(t *testing.T, body string) {
		if said := unknownField([]byte(body), new(coordv1.RenewSessionRequest).ProtoReflect().Descriptor()); len(said) > 500 {
			t.Errorf("the sentence has %d bytes", len(said))
		}
	})
}
