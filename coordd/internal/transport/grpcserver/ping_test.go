package grpcserver

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/interop/grpc_testing"
)

// Each ping gets one answer. Only that to a bdpPing waits, and only until the next write.
func TestAnswerToBDPPingWaitsForAWrite(t *testing.T) {
	for name, test := range map[string]struct {
		pings [][8]byte
		call  bool
		want  time.Duration
	}{
		"keepalive":     {pings: [][8]byte{{}}},
		"alone":         {pings: [][8]byte{bdpPing}, want: bdpAckDelay},
		"before a call": {pings: [][8]byte{bdpPing}, call: true},
		"twice":         {pings: [][8]byte{bdpPing, bdpPing}},
	} {
		synctest.Test(t, func(t *testing.T) {
			_, l := listenInMemory(t, testConfig(), echo{})
			w := l.wire(t)
			w.finish(w.unary(1, &grpc_testing.SimpleRequest{}))
			synctest.Wait()
			begin := time.Now()
			for _, data := range test.pings {
				w.WritePing(false, data)
			}
			if test.call {
				w.unary(3, &grpc_testing.SimpleRequest{})
			}
			w.await("the answers", func() bool { return len(w.pongs) == len(test.pings) })
			if took := time.Since(begin); took != test.want {
				t.Errorf("%s: answered after %s, want %s", name, took, test.want)
			}
			time.Sleep(2 * bdpAckDelay)
			w.finish(w.unary(5, &grpc_testing.SimpleRequest{}))
			if !slices.Equal(w.pongs, test.pings) {
				t.Errorf("%s: the answers are %v, want %v", name, w.pongs, test.pings)
			}
		})
	}
}
