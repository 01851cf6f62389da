package continuity

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/coordtest"
)

func TestStamp(t *testing.T) {
	client := coordtest.Start(t).NewClient(t)
	reads := StampReads(clientv3.OpGet("key"), clientv3.OpGet("dir/", clientv3.WithPrefix()))
	var tracker Tracker
	var last Stamp
	put := func(key string) clientv3.Op { return clientv3.OpPut(key, "") }
	for _, step := range []struct {
		name    string
		writes  []clientv3.Op
		alter   func(*pb.ResponseHeader)
		changed bool
	}{
		{"the first read", nil, nil, true},
		{"nothing", nil, nil, false},
		{"a new key", []clientv3.Op{put("key")}, nil, true},
		{"another value", []clientv3.Op{put("key")}, nil, true},
		{"other keys", []clientv3.Op{put("key2"), put("dir")}, nil, false},
		{"new keys in the range", []clientv3.Op{put("dir/a"), put("dir/b")}, nil, true},
		{"one for another", []clientv3.Op{clientv3.OpDelete("dir/a"), put("dir/c")}, nil, true},
		{"a deletion in the range", []clientv3.Op{clientv3.OpDelete("dir/b")}, nil, true},
		{"a deletion of the key", []clientv3.Op{clientv3.OpDelete("key")}, nil, true},
		{"an earlier revision", nil, func(h *pb.ResponseHeader) { h.Revision-- }, true},
		{"nothing again", nil, nil, false},
		{"a failed read", nil, func(*pb.ResponseHeader) { last = Stamp{} }, true},
		{"another cluster", nil, func(h *pb.ResponseHeader) { h.ClusterId++ }, true},
		{"the first cluster", nil, nil, true},
		{"a raised revision", nil, func(h *pb.ResponseHeader) { h.Revision += 1_000_000_000 }, true},
	} {
		_, err := client.Txn(t.Context()).Then(step.writes...).Commit()
		testenv.Must(t, err)
		resp, err := client.Txn(t.Context()).Then(reads...).Commit()
		testenv.Must(t, err)
		if step.alter != nil {
			step.alter(resp.Header)
		}
		tracker.Observe(time.Now().Add(time.Second), resp, nil) // sent after the last answer, also by a coarse clock
		stamp := tracker.Stamp(resp.Responses)
		if got := !stamp.Matches(last); got != step.changed {
			t.Errorf("after %s, the stamp shows a change: %t", step.name, got)
		}
		last = stamp
	}
}
