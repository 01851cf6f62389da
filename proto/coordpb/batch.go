package coordpb

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// ErrMalformed reports bytes that are not a Batch, or a request of an unknown kind.
var ErrMalformed = errors.New("coordpb: malformed batch")

// Field numbers of Batch and Command.
const (
	batchOrigin   protowire.Number = 1
	batchSequence protowire.Number = 2
	batchCommands protowire.Number = 3
	batchTime     protowire.Number = 4

	commandKind    protowire.Number = 1
	commandRequest protowire.Number = 2
)

// timeBytes is the size of Batch.time_millis with its tag.
const timeBytes = 1 + 8

// AppendBatch appends the encoding of a whole Batch, without a time, to dst. It returns ErrMalformed if no command
// can carry the type of a request.
func AppendBatch(dst []byte, origin, sequence uint64, reqs []proto.Message) ([]byte, error) {
	dst = appendID(dst, origin, sequence)
	for _, req := range reqs {
		command, err := EncodeCommand(req)
		if err != nil {
			return nil, err
		}
		dst = append(dst, command...)
	}
	return dst, nil
}

// AppendHeader appends the fields of a Batch that precede its commands. The results of
// EncodeCommand follow them directly.
func AppendHeader(dst []byte, origin, sequence uint64, timeMillis int64) []byte {
	return appendTime(appendID(dst, origin, sequence), timeMillis)
}

func appendTime(dst []byte, timeMillis int64) []byte {
	return protowire.AppendFixed64(protowire.AppendTag(dst, batchTime, protowire.Fixed64Type), uint64(timeMillis))
}

func appendID(dst []byte, origin, sequence uint64) []byte {
	dst = protowire.AppendTag(dst, batchOrigin, protowire.Fixed64Type)
	dst = protowire.AppendFixed64(dst, origin)
	dst = protowire.AppendTag(dst, batchSequence, protowire.VarintType)
	return protowire.AppendVarint(dst, sequence)
}

// EncodeCommand encodes a request as one element of Batch.commands, including its tag, so that a
// batch is a simple concatenation.
func EncodeCommand(req proto.Message) ([]byte, error) { return AppendCommand(nil, req) }

// AppendCommand appends the result of EncodeCommand to dst. It allocates at most once.
func AppendCommand(dst []byte, req proto.Message) ([]byte, error) {
	kind := kindOf(req)
	if kind == Kind_KIND_UNSPECIFIED {
		return nil, fmt.Errorf("%w: no command carries a %T", ErrMalformed, req)
	}
	size := proto.Size(req)
	inner := protowire.SizeTag(commandKind) + protowire.SizeVarint(uint64(kind)) +
		protowire.SizeTag(commandRequest) + protowire.SizeBytes(size)
	b := slices.Grow(dst, protowire.SizeTag(batchCommands)+protowire.SizeBytes(inner))
	b = protowire.AppendTag(b, batchCommands, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(inner))
	b = protowire.AppendTag(b, commandKind, protowire.VarintType)
	b = protowire.AppendVarint(b, uint64(kind))
	b = protowire.AppendTag(b, commandRequest, protowire.BytesType)
	b = protowire.AppendVarint(b, uint64(size))
	return proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(b, req)
}

// Header is what precedes the commands of a Batch.
type Header struct {
	Origin, Sequence uint64
	TimeMillis       int64 // 0: a release that knows no times has proposed the batch
}

// BatchHeader returns the header of a batch without decoding its commands.
func BatchHeader(data []byte) (Header, error) {
	h, _, err := parseHeader(data)
	return h, err
}

// parseHeader also returns where the time is, or belongs.
func parseHeader(data []byte) (h Header, timeAt int, err error) {
	const originLen = 1 + 8
	if len(data) < originLen+2 ||
		data[0] != byte(protowire.EncodeTag(batchOrigin, protowire.Fixed64Type)) ||
		data[originLen] != byte(protowire.EncodeTag(batchSequence, protowire.VarintType)) {
		return h, 0, fmt.Errorf("%w: no header", ErrMalformed)
	}
	sequence, n := protowire.ConsumeVarint(data[originLen+1:])
	if n < 0 {
		return h, 0, fmt.Errorf("%w: %w", ErrMalformed, protowire.ParseError(n))
	}
	h.Origin, h.Sequence, timeAt = binary.LittleEndian.Uint64(data[1:originLen]), sequence, originLen+1+n
	if rest := data[timeAt:]; len(rest) >= timeBytes && rest[0] == byte(protowire.EncodeTag(batchTime, protowire.Fixed64Type)) {
		h.TimeMillis = int64(binary.LittleEndian.Uint64(rest[1:]))
	}
	return h, timeAt, nil
}

// SetTime returns a batch with another time. It changes data, unless that has no time yet.
func SetTime(data []byte, timeMillis int64) []byte {
	h, at, err := parseHeader(data)
	switch {
	case err != nil:
		return data // whoever applies it reports the error
	case h.TimeMillis == 0:
		return slices.Concat(data[:at], appendTime(nil, timeMillis), data[at:])
	}
	binary.LittleEndian.PutUint64(data[at+1:], uint64(timeMillis))
	return data
}

// DecodeBatch returns the requests of a batch in order. They may alias data.
func DecodeBatch(data []byte) ([]proto.Message, error) {
	var batch Batch
	if err := proto.Unmarshal(data, &batch); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	reqs := make([]proto.Message, len(batch.Commands))
	for i, command := range batch.Commands {
		req, err := DecodeCommand(command)
		if err != nil {
			return nil, err
		}
		reqs[i] = req
	}
	return reqs, nil
}

// OnBehalf wraps a request with the user who makes it, and with the auth revision at which the user
// was authenticated.
func OnBehalf(user string, authRevision uint64, req proto.Message) (*UserRequest, error) {
	kind := kindOf(req)
	if kind == Kind_KIND_UNSPECIFIED || kind == Kind_KIND_USER_REQUEST || kind == Kind_KIND_LIMIT || kind == Kind_KIND_RESERVE { // see LimitRequest
		return nil, fmt.Errorf("%w: no user's command carries a %T", ErrMalformed, req)
	}
	data, err := proto.Marshal(req)
	if err != nil {
		return nil, fmt.Errorf("coordpb: encode %s: %w", kind, err)
	}
	return &UserRequest{User: user, AuthRevision: authRevision, Command: &Command{Kind: kind, Request: data}}, nil
}

// Decoded is a UserRequest together with the request in it. The member that proposes it need not decode its own command.
type Decoded struct {
	*UserRequest
	Request proto.Message
}

// DecodeCommand returns the request in a command. It may alias the command's bytes.
func DecodeCommand(command *Command) (proto.Message, error) {
	newRequest := requests[command.GetKind()]
	if newRequest == nil {
		return nil, fmt.Errorf("%w: command of kind %d", ErrMalformed, command.GetKind())
	}
	req := newRequest()
	if err := proto.Unmarshal(command.GetRequest(), req); err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrMalformed, command.GetKind(), err)
	}
	return req, nil
}
