package httpapi

import (
	"context"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// refusingConn is a connection, and a stream of it, whose calls all fail with one error.
type refusingConn struct {
	grpc.ClientStream
	err error
}

func (c refusingConn) Invoke(context.Context, string, any, any, ...grpc.CallOption) error {
	return c.err
}

func (c refusingConn) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return c, nil
}

func (refusingConn) Header() (metadata.MD, error) { return metadata.MD{}, nil }
func (refusingConn) SendMsg(any) error            { return nil }
func (refusingConn) CloseSend() error             { return nil }
func (c refusingConn) RecvMsg(any) error          { return c.err }

func TestOnlyPatroniGetsErrorsInItsForm(t *testing.T) {
	for _, c := range []struct {
		url    string
		err    error
		status int
		body   string
	}{
		{"/v3/auth/authenticate", rpctypes.ErrGRPCAuthNotEnabled, 400, `{"code":9,"error":"etcdserver: authentication is not enabled"`},
		{"/v3/kv/range", rpctypes.ErrGRPCUserEmpty, 400, `{"code":3,"error":"etcdserver: user name is empty"`},
		{"/v3/lease/keepalive", rpctypes.ErrGRPCNoLeader, 503, `{"code":14,"error":"etcdserver: no leader"`},
		{"/v3/lease/keepalive", rpctypes.ErrGRPCPermissionDenied, 403, `{"code":7,"error":"`},
		{"/v3/lease/keepalive", rpctypes.ErrGRPCUserEmpty, 200, `{"code":3,"error":"`},
		{"/v3/lease/keepalive", rpctypes.ErrGRPCInvalidAuthToken, 200, `{"code":16,"error":"`},
		{"https://store:1/v3/cluster/member/list", rpctypes.ErrGRPCUserEmpty, 200, `{"members":[{"clientURLs":["https://store:1"]}]}`},
		{"http://store:1/v3/cluster/member/list", rpctypes.ErrGRPCInvalidAuthToken, 200, `{"members":[{"clientURLs":["http://store:1"]}]}`},
	} {
		h := adaptToPatroni(testLimits(JSONBytes).bound(newGateway(refusingConn{err: c.err}, testRequestBytes, testParts)))
		if w := ask(h, c.url, strings.NewReader("{}"), "User-Agent", "Patroni/3.0.2"); w.Code != c.status || !strings.HasPrefix(w.Body.String(), c.body) {
			t.Errorf("%s, %v: Patroni gets %d %s, want %d %s", c.url, c.err, w.Code, w.Body, c.status, c.body)
		}
		if w := ask(h, c.url, strings.NewReader("{}")); w.Code < 400 || strings.Contains(w.Body.String(), `"error":"`) {
			t.Errorf("%s, %v: another client gets %d %s", c.url, c.err, w.Code, w.Body)
		}
	}
}
