package httpapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/coordd/coordd/proto/coordv1"
)

// unknownField returns a sentence about the first field of a JSON object that its message does not have, or "". It also
// looks into fields that are messages of the same package.
func unknownField(object json.RawMessage, message protoreflect.MessageDescriptor) string {
	var values map[string]json.RawMessage
	_ = json.Unmarshal(object, &values) // the request was decoded already
	fields := message.Fields()
	for _, name := range slices.Sorted(maps.Keys(values)) {
		field := fields.ByJSONName(name)
		if field == nil {
			field = fields.ByTextName(name)
		}
		if field == nil {
			return fmt.Sprintf("unknown field %+.40q; %s", name, knownFields(fields))
		}
		if field.Message() == nil || field.IsMap() || field.Message().ParentFile().Package() != message.ParentFile().Package() {
			continue
		}
		parts := []json.RawMessage{values[name]}
		if field.IsList() {
			parts = nil
			_ = json.Unmarshal(values[name], &parts)
		}
		for _, part := range parts {
			if unknown := unknownField(part, field.Message()); unknown != "" {
				return unknown
			}
		}
	}
	return ""
}

func knownFields(fields protoreflect.FieldDescriptors) string {
	if fields.Len() == 0 {
		return "the request has no fields"
	}
	var names []string
	for i := range fields.Len() {
		names = append(names, fields.Get(i).TextName())
	}
	return "the fields are " + strings.Join(names, ", ")
}

// storesDefault reports whether a request lacks the field that says what to store, where, or whether at all. If that field
// was misspelled, the call would close a semaphore, erase a leader's value, limit all keys or overwrite them.
func storesDefault(request proto.Message) bool {
	switch r := request.(type) {
	case *coordv1.SetLimitRequest:
		return r.GetLimit() == 0
	case *coordv1.ProclaimRequest:
		return r.GetValue() == ""
	case *coordv1.LimitRequest:
		return len(r.GetPrefix()) == 0
	case *coordv1.RestoreRequest:
		return !r.GetDryRun()
	}
	return false
}

// warningMarshaler adds the member "warning" to the first object of a response, whether that is a result or an error.
type warningMarshaler struct {
	runtime.Marshaler
	warning string // "" if there is none, or it was sent
}

func (m *warningMarshaler) Marshal(v any) ([]byte, error) {
	object, err := m.Marshaler.Marshal(v)
	members, isObject := bytes.CutSuffix(object, []byte("}"))
	if err != nil || m.warning == "" || !isObject {
		return object, err
	}
	if string(members) != "{" {
		members = append(members, ',')
	}
	warning, err := json.Marshal(m.warning)
	m.warning = ""
	return fmt.Appendf(members, `"warning":%s}`, warning), err
}
