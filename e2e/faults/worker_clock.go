package main

import (
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"
)

// now returns the time of a clock that all processes on the machine share.
func now() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		panic("no CLOCK_BOOTTIME: " + err.Error())
	}
	return time.Duration(ts.Nano())
}

// fastStore is a codec that simulates a store whose clock runs fast. A lease that lasts 99 s behaves like a lease of 100 s in
// a store that is one percent fast. So each request asks for a shorter TTL, and the client is told that it got the requested one.
type fastStore struct{ seconds int64 }

func (fastStore) Name() string { return "proto" }

func (s fastStore) Marshal(request any) ([]byte, error) {
	if grant, ok := request.(*pb.LeaseGrantRequest); ok {
		request = &pb.LeaseGrantRequest{ID: grant.ID, TTL: grant.TTL - s.seconds}
	}
	return proto.Marshal(request.(proto.Message))
}

func (s fastStore) Unmarshal(data []byte, reply any) error {
	err := proto.Unmarshal(data, reply.(proto.Message))
	if granted, ok := reply.(*pb.LeaseGrantResponse); ok {
		granted.TTL += s.seconds
	} else if renewed, ok := reply.(*pb.LeaseKeepAliveResponse); ok && renewed.TTL > 0 {
		renewed.TTL += s.seconds
	}
	return err
}
