package interop

import (
	"slices"
	"testing"
	"time"

	"github.com/summerwind/h2spec/config"
	"github.com/summerwind/h2spec/generic"
	"github.com/summerwind/h2spec/hpack"
	"github.com/summerwind/h2spec/http2"
	"github.com/summerwind/h2spec/spec"
)

// needsCall lists the cases in which the server must serve a call. h2spec sends GET, and gRPC refuses that at once and
// without a body. It then resets the stream, and must ignore its late frames.
// The tests of coordd/internal/transport/grpcserver do the same with calls, for example TestRules.
var needsCall = []string{
	"generic/2 Sends a WINDOW_UPDATE frame on half-closed (remote) stream",
	"generic/2 Sends a PRIORITY frame on half-closed (remote) stream",
	"http2/5.1 closed: Sends a DATA frame after sending RST_STREAM frame",
	"http2/6.9 Sends a WINDOW_UPDATE frame with a flow control window increment of 0 on a stream",
	"http2/8.1 Sends a second HEADERS frame without the END_STREAM flag",
	"http2/5.1.2 Sends HEADERS frames that causes their advertised concurrent stream limit to be exceeded",
	"http2/6.5.3 Sends multiple values of SETTINGS_INITIAL_WINDOW_SIZE",
	"http2/6.9.1 Sends SETTINGS frame to set the initial window size to 1 and sends HEADERS frame",
	"http2/6.9.1 Sends multiple WINDOW_UPDATE frames increasing the flow control window to above 2^31-1 on a stream",
	"http2/6.9.2 Changes SETTINGS_INITIAL_WINDOW_SIZE after sending HEADERS frame",
	"http2/6.9.2 Sends a SETTINGS frame for window size to be negative",
	`http2/8.1.2.6 Sends a HEADERS frame with the "content-length" header field which does not equal the DATA frame payload length`,
	`http2/8.1.2.6 Sends a HEADERS frame with the "content-length" header field which does not equal the sum of the multiple DATA frames payload length`,
}

// TestH2spec sends the valid and invalid frames of h2spec, github.com/summerwind/h2spec.
func TestH2spec(t *testing.T) {
	address := serve(t)
	c := &config.Config{
		Host: address.IP.String(), Port: address.Port, Path: "/grpc.testing.TestService/EmptyCall",
		Timeout: 10 * time.Second, MaxHeaderLen: 4000, Strict: true,
	}
	for _, group := range []*spec.TestGroup{generic.Spec(), http2.Spec(), hpack.Spec()} {
		runGroup(t, c, group)
	}
}

func runGroup(t *testing.T, c *config.Config, group *spec.TestGroup) {
	for _, one := range slices.Concat(group.Tests, group.StrictTests) {
		name := group.ID() + " " + one.Desc
		if slices.Contains(needsCall, name) {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			conn, err := spec.Dial(c)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			if err := one.Run(c, conn); err != nil {
				t.Error(err)
			}
		})
	}
	for _, g := range group.Groups {
		runGroup(t, c, g)
	}
}
