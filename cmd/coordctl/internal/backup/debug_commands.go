package backup

import (
	"fmt"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/proto/coordpb"
)

// describeEntry describes each command in a log entry.
func describeEntry(e *raftpb.Entry) []string {
	switch {
	case e.GetType() == raftpb.EntryConfChange:
		return describeChange(e.GetData(), new(raftpb.ConfChange))
	case e.GetType() == raftpb.EntryConfChangeV2:
		return describeChange(e.GetData(), new(raftpb.ConfChangeV2))
	case len(e.GetData()) == 0:
		return []string{"nothing: a leader's first entry"}
	}
	return describeBatch(e.GetData())
}

// describeChange decodes data into change, and describes it and the commands that it carries.
func describeChange(data []byte, change raftpb.ConfChangeI) (list []string) {
	if err := proto.Unmarshal(data, change.(proto.Message)); err != nil {
		return []string{fmt.Sprintf("no change of the configuration: %v", err)}
	}
	for _, c := range change.AsV2().GetChanges() {
		what := map[raftpb.ConfChangeType]string{
			raftpb.ConfChangeAddNode:        "voter",
			raftpb.ConfChangeRemoveNode:     "no member any more",
			raftpb.ConfChangeAddLearnerNode: "learner",
			raftpb.ConfChangeUpdateNode:     "updated",
		}[c.GetType()]
		list = append(list, fmt.Sprintf("%s becomes %s", output.HexID(c.GetNodeId()), what))
	}
	return append(list, describeBatch(change.AsV2().GetContext())...)
}

func describeBatch(data []byte) (list []string) {
	if len(data) == 0 {
		return nil
	}
	requests, err := coordpb.DecodeBatch(data)
	if err != nil {
		return []string{fmt.Sprintf("not decodable: %v", err)}
	}
	for _, r := range requests {
		list = append(list, describeRequest(r))
	}
	return list
}

// describeRequest summarizes a request. It shows the size of values, and omits passwords.
func describeRequest(request proto.Message) string {
	switch r := request.(type) {
	case *pb.PutRequest:
		text := fmt.Sprintf("put %s, %d bytes", shortened(r.Key), len(r.Value))
		if r.Lease != 0 {
			text += fmt.Sprintf(", lease %016x", r.Lease)
		}
		return text
	case *pb.DeleteRangeRequest:
		return "delete " + describeRange(r.Key, r.RangeEnd)
	case *pb.RangeRequest:
		return "range " + describeRange(r.Key, r.RangeEnd)
	case *pb.TxnRequest:
		return describeTxn(r)
	case *coordpb.ReserveRequest:
		return "from the reserve, " + describeRequest(r.GetRequest())
	case *coordpb.UserRequest:
		inner, err := coordpb.DecodeCommand(r.GetCommand())
		if err != nil {
			return fmt.Sprintf("by %s: not decodable: %v", r.GetUser(), err)
		}
		return fmt.Sprintf("by %s: %s", r.User, describeRequest(inner))
	}
	return describeFields(request.ProtoReflect())
}

func describeRange(from, to []byte) string {
	switch {
	case len(to) == 0:
		return shortened(from)
	case len(to) == 1 && to[0] == 0:
		return shortened(from) + " and all behind"
	}
	return shortened(from) + " to " + shortened(to)
}

func describeTxn(r *pb.TxnRequest) string {
	branch := func(ops []*pb.RequestOp) string {
		list := make([]string, len(ops))
		for i, op := range ops {
			for _, request := range op.ProtoReflect().Range { // its only field
				list[i] = describeRequest(request.Message().Interface())
			}
		}
		return "{" + strings.Join(list, ", ") + "}"
	}
	return fmt.Sprintf("txn of %d compares %s else %s", len(r.Compare), branch(r.Success), branch(r.Failure))
}

// describeFields formats any other message: its name and its fields, without passwords.
func describeFields(m protoreflect.Message) string {
	text := strings.TrimSuffix(string(m.Descriptor().Name()), "Request")
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		if f := fields.Get(i); m.Has(f) && !strings.Contains(strings.ToLower(string(f.Name())), "password") {
			text += fmt.Sprintf(" %s=%s", f.Name(), describeValue(f, m.Get(f)))
		}
	}
	return text
}

func describeValue(f protoreflect.FieldDescriptor, v protoreflect.Value) string {
	isID := strings.HasSuffix(strings.ToLower(string(f.Name())), "id")
	switch {
	case f.IsList():
		list, separator := make([]string, v.List().Len()), " "
		for i := range list {
			list[i] = v.List().Get(i).String()
			if f.Message() != nil {
				list[i], separator = describeFields(v.List().Get(i).Message()), ", "
			}
		}
		return "[" + strings.Join(list, separator) + "]"
	case f.Message() != nil:
		return "(" + describeFields(v.Message()) + ")"
	case f.Kind() == protoreflect.BytesKind:
		return shortened(v.Bytes())
	case f.Kind() == protoreflect.EnumKind:
		if value := f.Enum().Values().ByNumber(v.Enum()); value != nil {
			return string(value.Name())
		}
	case isID && f.Kind() == protoreflect.Uint64Kind:
		return output.HexID(v.Uint())
	case isID && f.Kind() == protoreflect.Int64Kind:
		return fmt.Sprintf("%016x", v.Int())
	}
	return v.String()
}
