package testenv

import (
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/proto/coordv1"
)

// KeepAlarms turns the retention off. With one, the leader soon ends an alarm NOSPACE that a test has raised, because the store
// has room. The server may be etcd, which ends no alarm.
func KeepAlarms(tb testing.TB, conn grpc.ClientConnInterface) {
	tb.Helper()
	_, err := coordv1.NewRetentionClient(conn).Set(tb.Context(), &coordv1.SetRetentionRequest{Seconds: new(uint32(0))})
	if err != nil && status.Code(err) != codes.Unimplemented {
		tb.Fatal(err)
	}
}
