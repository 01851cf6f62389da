//go:build long

package main

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

func encode(t *testing.T, m proto.Message) []byte {
	t.Helper()
	b, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

var header = &pb.ResponseHeader{ClusterId: 1 << 63, MemberId: 7, Revision: 300, RaftTerm: 2}

func TestWritesMustRise(t *testing.T) {
	answer := encode(t, &pb.PutResponse{Header: header})
	for revision, good := range map[int64]bool{0: true, 299: true, 300: false, 301: false} {
		if err := rises(&client{revision: revision}, answer); (err == nil) != good {
			t.Errorf("rises for revision %d, then 300: %v", revision, err)
		}
	}
	for _, bad := range [][]byte{nil, {0xff}, answer[:4], encode(t, &pb.PutResponse{Header: &pb.ResponseHeader{MemberId: 7}})} {
		if err := rises(new(client), bad); err == nil {
			t.Errorf("rises accepts %x, which has no revision", bad)
		}
	}
}

func TestRangesAreChecked(t *testing.T) {
	c := &client{key: keyAt(5)}
	kv := func(key []byte, value string) *pb.RangeResponse {
		return &pb.RangeResponse{Header: header, Count: 1, Kvs: []*mvccpb.KeyValue{{Key: key, Value: []byte(value)}}}
	}
	check := rangeOf(10, false).check
	if err := check(c, encode(t, kv(keyAt(5), string(value)))); err != nil {
		t.Error(err)
	}
	for what, r := range map[string]*pb.RangeResponse{
		"no key": {Header: header}, "another key": kv(keyAt(6), string(value)), "only a count": {Header: header, Count: 1},
	} {
		if check(c, encode(t, r)) == nil {
			t.Errorf("check accepts a response with %s", what)
		}
	}
}

func TestComparisonsMustHold(t *testing.T) {
	check := compareAndPutOf(10).check
	if err := check(new(client), encode(t, &pb.TxnResponse{Header: header, Succeeded: true})); err != nil {
		t.Error(err)
	}
	if check(new(client), encode(t, &pb.TxnResponse{Header: header})) == nil {
		t.Error("check accepts a failed comparison")
	}
}

func TestWatchResponsesAreRead(t *testing.T) {
	event := &mvccpb.Event{Kv: &mvccpb.KeyValue{Key: []byte("k"), Value: []byte{11 << 3, 3 << 3}}}
	for _, c := range []struct {
		response *pb.WatchResponse
		created  bool
		events   int
	}{
		{&pb.WatchResponse{Header: header, WatchId: 3, Created: true}, true, 0},
		{&pb.WatchResponse{Header: header, WatchId: 3, Events: []*mvccpb.Event{event, event, event}}, false, 3},
		{&pb.WatchResponse{Header: header}, false, 0},
	} {
		if created, events := readWatch(encode(t, c.response)); created != c.created || events != c.events {
			t.Errorf("readWatch(%v) = %t, %d", c.response, created, events)
		}
	}
}
