package health

import (
	"context"
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/human"
)

// readReach returns nil after an error: etcd has no such call, and a short history is no problem.
func readReach(ctx context.Context, member Connection) *coordv1.HistoryReach {
	retention, _ := coordv1.NewRetentionClient(member.Conn).Get(ctx, &coordv1.GetRetentionRequest{})
	return retention.GetReach()
}

// DescribeReach says how far back the history goes, as the rest of a sentence that begins with "the history".
func DescribeReach(reach *coordv1.HistoryReach) string {
	if reach.GetAwaitsUpgrade() {
		return describeLength(reach) + ", and is not compacted early until all members and observers are upgraded"
	}
	return describeLength(reach)
}

func describeLength(reach *coordv1.HistoryReach) string {
	if reach.GetCompactRevision() == 0 {
		return "is complete"
	}
	if reach.Seconds == nil {
		return fmt.Sprintf("reaches back to revision %d", reach.GetCompactRevision())
	}

	text := "reaches back " + human.Age(time.Duration(reach.GetSeconds())*time.Second)
	if prefix := reach.GetBusiestPrefix(); len(prefix) > 0 {
		const maxPrefixBytes = 200
		text += ", and the prefix " + line.Of(string(prefix), maxPrefixBytes) + " writes most"
	}
	return text
}
