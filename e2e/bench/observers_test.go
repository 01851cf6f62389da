//go:build long

package main

import "testing"

func TestSegmentsOfOtherProcessesDoNotCount(t *testing.T) {
	const sockets = `State Recv-Q Send-Q Local Address:Port Peer Address:Port Process
ESTAB 0 0 127.0.0.1:40000 127.0.0.1:2380 users:(("coordd",pid=12,fd=9)) cubic segs_out:20 segs_in:10 data_segs_out:7 data_segs_in:6
ESTAB 0 0 127.0.0.1:2380 127.0.0.1:40000 users:(("coordd",pid=123,fd=9)) cubic segs_out:10 segs_in:20 data_segs_out:6 data_segs_in:7
ESTAB 0 0 127.0.0.1:40001 127.0.0.1:2380 users:(("coordd",pid=13,fd=9)) cubic segs_out:2 segs_in:1
`
	if got := countSegments(sockets, []int{12, 13}); got != 33 {
		t.Errorf("got %d segments, want 33", got)
	}
}
