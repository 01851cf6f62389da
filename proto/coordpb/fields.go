package coordpb

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// Field is one field of an encoded message. Only the value of its wire type is set.
type Field struct {
	Number          protowire.Number
	Varint, Fixed64 uint64
	Bytes           []byte // within the message; not nil even if it is empty
}

// EachField visits the fields of a message without decoding it, until the message ends or is malformed.
func EachField(message []byte, visit func(Field)) error {
	for len(message) > 0 {
		number, kind, size := protowire.ConsumeField(message)
		if size < 0 {
			return protowire.ParseError(size)
		}
		_, _, tag := protowire.ConsumeTag(message)
		f := Field{Number: number}
		switch value := message[tag:]; kind {
		case protowire.VarintType:
			f.Varint, _ = protowire.ConsumeVarint(value)
		case protowire.Fixed64Type:
			f.Fixed64, _ = protowire.ConsumeFixed64(value)
		case protowire.BytesType:
			f.Bytes, _ = protowire.ConsumeBytes(value)
		}
		visit(f)
		message = message[size:]
	}
	return nil
}

// Canonical encodes a message with the same bytes on every member.
func Canonical(m proto.Message) []byte {
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		panic(fmt.Sprintf("coordpb: encode %v: %v", m, err))
	}
	return data
}
