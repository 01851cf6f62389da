package main

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/trial"
	"github.com/coordd/coordd/e2e/wire"
	"github.com/coordd/coordd/proto/coordv1"
)

// spaceRigs returns the workloads for limits and for the sizes of folders. etcd has neither.
func spaceRigs(keys int, value []byte) []rig {
	var limits rig
	for _, n := range []int{0, 1, 5} {
		limits.workloads = append(limits.workloads, workload{
			name: fmt.Sprintf("put below %d limits", n), measure: belowLimits(n, keys/40, value), etcd: never, targets: []target{alone(membersRatio, 1.05)},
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
	return []rig{limits, {members: 1, keys: keys, workloads: []workload{
		{name: "du of 4,000,000 keys", measure: load{clients: 1, connections: 1, operation: du}.drive, etcd: never, targets: []target{alone(p99, 10)}},
	}}}
}

// belowLimits measures puts without limits, and then while n nested limits apply to their keys; 0 shows the noise. Each gets a
// new member: otherwise they would meet different phases of its garbage collector.
func belowLimits(n, keys int, value []byte) measure {
	below := func(t *trial.T, s *side, d time.Duration, n int) result {
		defer s.end()
		s.start(t, cluster.Spec{Size: 1, Plain: true})
		if most := int64(4 << 30); n > 0 {
			times(n, func(i int) *wire.Request {
				return wire.NewRequest(coordv1.Space_Limit_FullMethodName, &coordv1.LimitRequest{Prefix: keyAt(0)[:i+1], MaxKeys: &most, MaxBytes: &most}, nil)
			}).exhaust(t, s)
		}
		return load{clients: 1000, connections: 100, operation: putOf(keys, value)}.drive(t, s, d)
	}
	return func(t *trial.T, s *side, d time.Duration) result {
		before, found := below(t, s, d, 0), below(t, s, d, n)
		found[membersRatio] = found[cpuPerOp] / before[cpuPerOp]
		return found
	}
}
