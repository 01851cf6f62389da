package rpc

import (
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

const (
	// slowLogInterval is the shortest time between two log lines about slow requests. If all requests are slow,
	// logging must not slow them down further.
	slowLogInterval = 100 * time.Millisecond
	// shownKeyBytes is how much of a key is logged.
	shownKeyBytes = 128
)

func (c *unaryCall) logSlow(err error, took time.Duration) {
	c.server.slowCalls.Add(1)
	skipped, ok := c.server.slowLines.Allow(time.Now(), slowLogInterval)
	if !ok {
		return
	}
	attrs := []any{"method", c.method.name, "took", took, "request", summary(c.request), "bytes", proto.Size(c.request)}
	rest := took
	part := func(name string, d time.Duration) {
		if d > 0 {
			attrs = append(attrs, name, d)
			rest -= d
		}
	}
	part("queue", c.times.Queue)
	part("replicate", c.times.Replicate)
	part("apply", c.times.Apply)
	part("read_index", c.times.ReadIndex)
	part("unsettled", c.times.Unsettled)
	attrs = append(attrs, "rest", rest)
	if err != nil {
		attrs = append(attrs, "error", err)
	}
	if skipped > 0 {
		attrs = append(attrs, "more_not_shown", skipped)
	}
	c.server.Logger.Warn("slow request", attrs...)
}

// summary describes a request by its keys, without values and passwords.
func summary(req proto.Message) string {
	switch r := payloadOf(req).(type) {
	case *pb.RangeRequest:
		return fmt.Sprintf("%s limit %d", keys(r.GetKey(), r.GetRangeEnd()), r.GetLimit())
	case *pb.PutRequest:
		return fmt.Sprintf("%s value of %d bytes", keys(r.GetKey(), nil), len(r.GetValue()))
	case *pb.DeleteRangeRequest:
		return keys(r.GetKey(), r.GetRangeEnd())
	case *pb.TxnRequest:
		first := ""
		if len(r.GetCompare()) > 0 {
			first = ", the first of " + keys(r.GetCompare()[0].GetKey(), r.GetCompare()[0].GetRangeEnd())
		}
		return fmt.Sprintf("%d compares%s, %d and %d operations", len(r.GetCompare()), first, len(r.GetSuccess()), len(r.GetFailure()))
	case *pb.CompactionRequest:
		return fmt.Sprintf("revision %d, physical %t", r.GetRevision(), r.GetPhysical())
	case interface{ GetID() int64 }:
		return fmt.Sprintf("lease %x", r.GetID())
	case interface{ GetName() string }:
		return fmt.Sprintf("name %q", shown([]byte(r.GetName())))
	default:
		return ""
	}
}

func keys(key, end []byte) string {
	switch {
	case len(end) == 0:
		return fmt.Sprintf("key %q", shown(key))
	case len(end) == 1 && end[0] == 0:
		return fmt.Sprintf("keys from %q", shown(key))
	default:
		return fmt.Sprintf("keys %q to %q", shown(key), shown(end))
	}
}

func shown(key []byte) []byte { return key[:min(len(key), shownKeyBytes)] }
