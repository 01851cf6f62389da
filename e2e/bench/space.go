package main

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/e2e/trial"
	"github.com/coordd/coordd/e2e/wire"
	"github.com/coordd/coordd/proto/coordv1"
)

// spaceRig returns the workloads for limits and for the sizes of folders. etcd has neither.
func spaceRig(keys int, value []byte) rig {
	r := rig{members: 1, keys: keys}
	puts := load{clients: 1000, connections: 100, operation: putOf(keys, value)}
	for _, n := range []int{0, 1, 5} {
		r.workloads = append(r.workloads, workload{
			name: fmt.Sprintf("put below %d limits", n), measure: belowLimits(n, puts), etcd: never, targets: []target{alone(membersRatio, 1.05)},
		})
	}
	du := operation{
		request: always(coordv1.Space_GetUsage_FullMethodName, &coordv1.GetUsageRequest{Depth: 2}),
		check: func(_ *client, answer []byte) error {
			var usage coordv1.GetUsageResponse
			if err := proto.Unmarshal(answer, &usage); err != nil || len(usage.Folders) < 3 || usage.Folders[2].Keys != int64(keys) {
				return fmt.Errorf("the folder of %d keys is not in the answer: %v, %v", keys, &usage, err)
			}
			return nil
		},
	}
	r.workloads = append(r.workloads, workload{
		name: "du of 4,000,000 keys", measure: load{clients: 1, connections: 1, operation: du}.drive, etcd: never, targets: []target{alone(p99, 10)},
	})
	return r
}

// belowLimits measures a load without limits, and then while n nested limits apply to its keys. 0 shows the noise.
func belowLimits(n int, l load) measure {
	set := func(t *trial.T, s *side, most int64) {
		if n > 0 {
			times(n, func(i int) *wire.Request {
				return wire.NewRequest(coordv1.Space_Limit_FullMethodName, &coordv1.LimitRequest{Prefix: keyAt(0)[:i+1], MaxKeys: &most, MaxBytes: &most}, nil)
			}).exhaust(t, s)
		}
	}
	return func(t *trial.T, s *side, d time.Duration) result {
		before := l.drive(t, s, d)
		set(t, s, 4<<30)
		found := l.drive(t, s, d)
		set(t, s, 0)
		found[membersRatio] = found[cpuPerOp] / before[cpuPerOp]
		return found
	}
}
