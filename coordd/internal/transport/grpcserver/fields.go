package grpcserver

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
)

// noTable starts each header block of a response. It sets the size of the client's table to 0 (RFC 7541, section
// 6.3). So blocks do not depend on each other or on the table size that the client allows.
const noTable = 0x20

// appendResponseHeaders appends the first fields of a response. code is the HTTP status.
func appendResponseHeaders(block []byte, code int) []byte {
	if code == http.StatusOK {
		block = append(block, 0x88) // index of ":status: 200"
	} else {
		block = appendField(block, ":status", strconv.Itoa(code))
	}
	return appendField(block, "content-type", "application/grpc")
}

// appendField appends a literal field.
func appendField(block []byte, name, value string) []byte {
	return appendString(appendString(append(block, 0), name), value)
}

// appendString appends a string as in RFC 7541, section 5.2, without Huffman coding.
func appendString(block []byte, s string) []byte {
	const most = 1<<7 - 1 // largest length in the first byte
	if block = append(block, byte(min(len(s), most))); len(s) >= most {
		block = binary.AppendUvarint(block, uint64(len(s)-most))
	}
	return append(block, s...)
}

// appendMetadata appends metadata as fields.
func appendMetadata(block []byte, md metadata.MD) []byte {
	if len(md) == 0 {
		return block // avoids the allocations for sorting
	}
	for _, name := range slices.Sorted(maps.Keys(md)) {
		if isReserved(name) {
			continue
		}
		for _, value := range md[name] {
			if strings.HasSuffix(name, "-bin") {
				value = base64.RawStdEncoding.EncodeToString([]byte(value))
			}
			block = appendField(block, name, value)
		}
	}
	return block
}

// appendEnd appends the last fields of a response: the status of err, and the handler's trailers.
func appendEnd(block []byte, err error, trailer metadata.MD) []byte {
	if err == nil {
		return appendMetadata(appendField(block, "grpc-status", "0"), trailer)
	}
	s := statusOf(err)
	block = appendField(block, "grpc-status", strconv.Itoa(int(s.Code())))
	block = appendField(block, "grpc-message", escape(s.Message()))
	if details := s.Proto(); len(details.GetDetails()) > 0 {
		if encoded, err := proto.Marshal(details); err == nil {
			trailer = metadata.Join(trailer)
			trailer.Set("grpc-status-details-bin", string(encoded)) // replaces the handler's value
		}
	}
	return appendMetadata(block, trailer)
}

// escape encodes a message for grpc-message: it percent-encodes the UTF-8 bytes of everything except printable ASCII.
func escape(message string) string {
	var b strings.Builder
	for _, c := range []byte(string([]rune(message))) { // the conversion replaces invalid UTF-8
		if c >= ' ' && c <= '~' && c != '%' {
			b.WriteByte(c)
		} else {
			fmt.Fprintf(&b, "%%%02X", c)
		}
	}
	return b.String()
}
