package rpc

import (
	"bytes"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// namespace is a prefix that the server adds to the keys in requests and removes from the keys in responses. It covers
// the methods of method.data. Other services name whole keys, as behind etcd's gRPC proxy: permissions of roles,
// backups and hashes.
type namespace string

// add returns a client's message with whole keys.
func (n namespace) add(m proto.Message) proto.Message {
	if n == "" {
		return m
	}
	return n.request(m.ProtoReflect()).Interface()
}

// remove returns a server's message as clients see it.
func (n namespace) remove(m proto.Message) proto.Message {
	if n == "" {
		return m
	}
	return n.response(m.ProtoReflect()).Interface()
}

// copyOf copies the fields of a message, and the messages in it with part. It shares all other contents.
func copyOf(from protoreflect.Message, part func(protoreflect.Message) protoreflect.Message) protoreflect.Message {
	to := from.New()
	from.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch {
		case field.Message() == nil:
			to.Set(field, value)
		case field.IsList():
			list := to.Mutable(field).List()
			for i := range value.List().Len() {
				list.Append(protoreflect.ValueOfMessage(part(value.List().Get(i).Message())))
			}
		default:
			to.Set(field, protoreflect.ValueOfMessage(part(value.Message())))
		}
		return true
	})
	return to
}

// request returns a copy of a client's message with the prefix before every key, range end and name of a lock or
// election. Empty keys stay empty, so that the service refuses them; only in a watch they mean the first key.
func (n namespace) request(m protoreflect.Message) protoreflect.Message {
	to := copyOf(m, n.request)
	fields := m.Descriptor().Fields()
	if f := fields.ByName("name"); f != nil {
		to.Set(f, n.prefixed(m.Get(f).Bytes()))
	}
	if f := fields.ByName("key"); f != nil {
		switch key := m.Get(f).Bytes(); {
		case len(key) > 0:
			to.Set(f, n.prefixed(key))
		case m.Descriptor().Name() == "WatchCreateRequest":
			to.Set(f, n.prefixed([]byte{0}))
		}
	}
	if f := fields.ByName("range_end"); f != nil {
		switch end := m.Get(f).Bytes(); {
		case len(end) == 1 && end[0] == 0: // all keys from the first one on
			to.Set(f, protoreflect.ValueOfBytes([]byte(clientv3.GetPrefixRangeEnd(string(n)))))
		case len(end) > 0:
			to.Set(f, n.prefixed(end))
		}
	}
	return to
}

func (n namespace) prefixed(key []byte) protoreflect.Value {
	return protoreflect.ValueOfBytes(append([]byte(n), key...))
}

// response returns a copy of a server's message without the prefix. It omits keys of a lease that do not have it.
func (n namespace) response(m protoreflect.Message) protoreflect.Message {
	to := copyOf(m, n.response)
	fields := m.Descriptor().Fields()
	for _, name := range []protoreflect.Name{"key", "name"} {
		if f := fields.ByName(name); f != nil {
			to.Set(f, protoreflect.ValueOfBytes(bytes.TrimPrefix(m.Get(f).Bytes(), []byte(n))))
		}
	}
	if f := fields.ByName("keys"); f != nil {
		to.Clear(f) // it shares the list of m
		for i := range m.Get(f).List().Len() {
			if key, ok := bytes.CutPrefix(m.Get(f).List().Get(i).Bytes(), []byte(n)); ok {
				to.Mutable(f).List().Append(protoreflect.ValueOfBytes(key))
			}
		}
	}
	return to
}
