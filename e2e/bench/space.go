package main

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/proto/coordv1"
)

// spaceSetups returns the workloads for limits and for the sizes of prefixes. etcd has neither.
func spaceSetups(keys int) []setup {
	var limits setup
	for _, n := range []int{0, 1, 5} {
		limits.workloads = append(limits.workloads, &workload{
			Name: fmt.Sprintf("put below %d limits", n), measure: belowLimits(n, keys/40), etcd: never, targets: []target{alone(membersRatio, 1.05)},
		})
	}
	du := operation{
		request: always(coordv1.Space_GetUsage_FullMethodName, &coordv1.GetUsageRequest{Depth: 2}),
		check: func(_ *client, answer []byte) error {
			var usage coordv1.GetUsageResponse
			err := proto.Unmarshal(answer, &usage)
			return expect(err == nil && len(usage.Folders) >= 3 && usage.Folders[2].Keys == int64(keys), "the folder with all keys")
		},
	}
	return []setup{limits, {members: 1, keys: keys, workloads: []*workload{
		{Name: "du of 4,000,000 keys", measure: loop(1, 1, du).drive, etcd: never, targets: []target{alone(p99, 10)}},
	}}}
}

// belowLimits measures puts without limits, and then while n nested limits apply to their keys; 0 shows the noise. Each gets a
// new member: otherwise they would meet different phases of its garbage collector.
func belowLimits(n, keys int) measure {
	below := func(n int) measure {
		return fresh(1, func(t *experiment.T, s *system) result {
			space, most := coordv1.NewSpaceClient(s.client(t).ActiveConnection()), int64(4<<30)
			for i := range n {
				must.Get(space.Limit(t, &coordv1.LimitRequest{Prefix: keyAt(0)[:i+1], MaxKeys: &most, MaxBytes: &most}))
			}
			return loop(1000, 100, putOf(keys)).drive(t, s)
		})
	}
	return func(t *experiment.T, s *system) result {
		before := below(0).apart(t, s)
		return result{membersRatio: below(n).apart(t, s)[cpuPerOp] / before[cpuPerOp]}
	}
}
