package rpc

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/coordd/coordd/coordd/clientconn"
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

type slowLog struct {
	count atomic.Uint64
	lines clientconn.Sparse
}

func (c *unaryCall) logSlow(err error, took time.Duration) {
	l, t := &c.server.slow, c.times
	l.count.Add(1)
	skipped, ok := l.lines.Turn(time.Now(), slowLogInterval)
	if !ok {
		return
	}
	attrs := []any{"method", c.method.name, "took", took, "request", summary(c.request), "bytes", proto.Size(c.request)}
	rest := took
	for _, part := range []struct {
		name string
		time time.Duration
	}{
		{"queue", t.Queue}, {"replicate", t.Replicate}, {"apply", t.Apply}, {"read_index", t.ReadIndex}, {"unsettled", t.Unsettled},
	} {
		if part.time > 0 {
			attrs = append(attrs, part.name, part.time)
			rest -= part.time
		}
	}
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
	switch r := req.(type) {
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
