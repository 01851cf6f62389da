package cluster

import (
	"fmt"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/internal/health"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
)

// explainDiskAlarm says which disks are full, and what to do. The view may be nil.
func explainDiskAlarm(view *coordv1.ObserveMembersResponse, advice string) string {
	var voters []string
	for _, disk := range health.VoterDisks(view) {
		voters = append(voters, "  "+disk+"\n")
	}
	return fmt.Sprintf(`The cluster refuses new data, because no majority of the voters has room on its disk.
%sEnlarge the volumes, or delete files of other programs from them. %s
If that is not enough, delete unneeded keys, and compact at the new revision.
If other programs have filled the disks, do that in small portions: a deletion takes space at first.
The alarm ends by itself when a majority has room.`, strings.Join(voters, ""), advice)
}

// adviseRoom returns the next step that gives room and deletes no key.
func adviseRoom(r cli.Request, revision int64) string {
	_, err := r.Get(r.Ctx, "\x00", clientv3.WithRev(revision-1), clientv3.WithSerializable(), clientv3.WithCountOnly())
	if storeerr.Is(err, rpctypes.ErrCompacted) {
		return "The history is compacted already. If a disk has room for a copy of the data in use, release the free pages:\n  coordctl defrag --cluster"
	}
	return fmt.Sprintf("Or give up the history of all keys:\n  coordctl compaction --physical %d", revision)
}
