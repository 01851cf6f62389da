package mirror

import (
	"bytes"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// span has the keys of the range [from, end), in key order.
type span struct {
	from, end string
	next      string // the keys from here on are not listed yet
	kvs       []*mvccpb.KeyValue
	isUsed    bool // since the last sync
}

func (s *span) find(key []byte) (index int, exists bool) {
	return slices.BinarySearchFunc(s.kvs, key, func(kv *mvccpb.KeyValue, key []byte) int { return bytes.Compare(kv.Key, key) })
}

func (s *span) between(from, end string) []*mvccpb.KeyValue {
	first, _ := s.find([]byte(from))
	last, _ := s.find([]byte(end))
	return s.kvs[first:max(first, last)]
}

func (s *span) apply(e *clientv3.Event) {
	if key := string(e.Kv.Key); key < s.from || key >= s.next {
		return
	}
	i, exists := s.find(e.Kv.Key)
	switch isPut := e.Type == clientv3.EventTypePut; {
	case isPut && exists:
		s.kvs[i] = e.Kv
	case isPut:
		s.kvs = slices.Insert(s.kvs, i, e.Kv)
	case exists:
		s.kvs = slices.Delete(s.kvs, i, i+1)
	}
}
