package grpcserver

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// requestHeaders is the content of a request's headers.
type requestHeaders struct {
	method     *method
	ctx        context.Context     // of the connection, with the request's metadata
	timeout    time.Duration       // 0: none
	length     int64               // content-length; negative: unknown
	compressor encoding.Compressor // of the request's messages; nil: none
	large      int                 // size in bytes if it counts toward MaxPartialRequests, else 0
	plain      []hpack.HeaderField // of a request that is not a gRPC call; nil for a call

	refusal error // why the call is refused; nil if it is not
	code    int   // HTTP status for the refusal
}

// headerDecoder decodes the headers of one connection. Only one goroutine may use it.
type headerDecoder struct {
	server  *Server
	ctx     context.Context // of the connection
	decoder *hpack.Decoder
	fields  []hpack.HeaderField // of the current block
	size    int                 // size of fields as in RFC 9113

	// known caches the headers of blocks that only refer to the decoder's table. Such a block does not change the
	// table, so its meaning stays the same until another kind of block arrives.
	known map[string]*requestHeaders
	kept  int // total size of the fields in known

	timed timedHeaders
}

// keptHeaderBytes bounds headerDecoder.kept.
const keptHeaderBytes = 32 << 10

func newHeaderDecoder(ctx context.Context, s *Server) *headerDecoder {
	h := &headerDecoder{server: s, ctx: ctx, known: map[string]*requestHeaders{}}
	h.decoder = hpack.NewDecoder(4096, h.add) // initial table size in HTTP/2
	return h
}

// decode returns the headers of a stream's request, or an error for handleError.
func (h *headerDecoder) decode(id uint32, block []byte) (*requestHeaders, error) {
	if known := h.known[string(block)]; known != nil {
		return known, nil
	}
	if err := h.read(block); err != nil {
		return nil, err
	}
	if h.size > int(h.server.MaxHeaderBytes) {
		return nil, http2.StreamError{StreamID: id, Code: http2.ErrCodeFrameSize}
	}
	if similar := h.timed.find(h.fields); similar != nil {
		return similar, nil
	}
	length, ok := contentLength(h.fields)
	if !ok || !wellFormed(h.fields) {
		return nil, malformed(id)
	}
	var result *requestHeaders
	if h.server.HTTP != nil && isPlainHTTP(h.fields) {
		result = &requestHeaders{ctx: h.ctx, plain: slices.Clone(h.fields)}
	} else {
		result = h.interpret()
	}
	result.length = length
	if h.size > keptHeaderBytes {
		result.large = h.size
	}
	if refersOnly(block) && h.kept+h.size <= keptHeaderBytes {
		h.kept += h.size
		h.known[string(block)] = result
	}
	if result.timeout > 0 && result.refusal == nil && h.size <= timedHeaderBytes {
		h.timed.add(h.fields, result)
	}
	return result, nil
}

// read decodes a block into h.fields. It must also read trailers, because each block may change the table.
func (h *headerDecoder) read(block []byte) error {
	if !refersOnly(block) {
		clear(h.known)
		h.kept = 0
	}
	h.fields, h.size = h.fields[:0], 0
	if _, err := h.decoder.Write(block); err != nil || h.decoder.Close() != nil {
		return http2.ConnectionError(http2.ErrCodeCompression)
	}
	return nil
}

// release drops the fields of a large block, which would otherwise stay in memory until the next one arrives.
func (h *headerDecoder) release() {
	if h.size <= keptHeaderBytes {
		return
	}
	const methodGET = 0x82
	_, _ = h.decoder.Write([]byte{methodGET}) // the decoder keeps a reference to the last block
	_ = h.decoder.Close()
	h.fields, h.size = nil, 0
}

// add stores a field from the decoder, up to MaxHeaderBytes in all: a few bytes can refer to a large field many
// times.
func (h *headerDecoder) add(f hpack.HeaderField) {
	if h.size += int(f.Size()); h.size <= int(h.server.MaxHeaderBytes) {
		h.fields = append(h.fields, f)
	}
}

// refersOnly reports whether each byte of a block is the index of a field (RFC 7541, section 6.1).
func refersOnly(block []byte) bool {
	for _, b := range block {
		if b <= 0x80 || b == 0xff {
			return false
		}
	}
	return true
}

// wellFormed reports whether the fields of a request satisfy RFC 9113.
func wellFormed(fields []hpack.HeaderField) bool {
	var method, scheme, path, authority int
	regular := false
	for _, f := range fields {
		switch f.Name {
		case ":method":
			method++
		case ":scheme":
			scheme++
		case ":path":
			if path++; f.Value == "" {
				return false
			}
		case ":authority":
			authority++
		default:
			regular = true
		}
		if f.IsPseudo() == regular || !wellFormedField(f) {
			return false
		}
	}
	return method == 1 && scheme == 1 && path == 1 && authority <= 1
}

func wellFormedField(f hpack.HeaderField) bool {
	validName := httpguts.ValidHeaderFieldName(f.Name) && f.Name == strings.ToLower(f.Name)
	return httpguts.ValidHeaderFieldValue(f.Value) && (f.IsPseudo() || validName && !isOfConnection(f))
}

// contentLength returns the content-length, or a negative number if there is none. ok is false if it is invalid.
func contentLength(fields []hpack.HeaderField) (length int64, ok bool) {
	length = -1
	for _, f := range fields {
		if f.Name != "content-length" {
			continue
		}
		n, err := strconv.ParseUint(f.Value, 10, 63)
		if err != nil || length >= 0 && length != int64(n) {
			return 0, false
		}
		length = int64(n)
	}
	return length, true
}

// isOfConnection reports whether a field is forbidden in HTTP/2 because it is specific to a connection.
func isOfConnection(f hpack.HeaderField) bool {
	switch f.Name {
	case "connection", "proxy-connection", "keep-alive", "transfer-encoding", "upgrade":
		return true
	case "te":
		return f.Value != "trailers"
	}
	return false
}

// interpret converts h.fields to requestHeaders. It checks for refusals in the same order as grpc-go.
func (h *headerDecoder) interpret() *requestHeaders {
	r := &requestHeaders{}
	md := make(metadata.MD, len(h.fields))
	var verb, path, contentType, compression string
	var isGRPC, timed bool
	var invalid error
	for _, f := range h.fields {
		switch f.Name {
		case ":method":
			verb = f.Value
		case ":path":
			path = f.Value
		case "content-type":
			if contentType = f.Value; isGRPCType(f.Value) {
				isGRPC = true
				md.Append(f.Name, f.Value)
			}
		case "grpc-encoding":
			compression = f.Value
		case timeoutField:
			var err error
			timed = true
			if r.timeout, err = parseTimeout(f.Value); err != nil {
				invalid = fmt.Errorf("malformed grpc-timeout: %w", err)
			}
		default:
			if isReserved(f.Name) && f.Name != ":authority" && f.Name != "user-agent" {
				continue
			}
			value, err := decodeValue(f)
			if err != nil {
				invalid = fmt.Errorf("malformed binary metadata %q in header %q: %w", f.Value, f.Name, err)
				continue
			}
			md[f.Name] = append(md[f.Name], value)
		}
	}
	r.ctx = metadata.NewIncomingContext(h.ctx, md)
	refuse := func(http int, code codes.Code, format string, args ...any) *requestHeaders {
		r.code, r.refusal = http, status.Errorf(code, format, args...)
		return r
	}
	switch {
	case len(md["host"]) > 1:
		return refuse(http.StatusBadRequest, codes.Internal, "num values of :authority: %v, num values of host: %v, both must only have 1 value as per HTTP/2 spec", len(md[":authority"]), len(md["host"]))
	case !isGRPC:
		return refuse(http.StatusUnsupportedMediaType, codes.InvalidArgument, "invalid gRPC request content-type %q", contentType)
	case invalid != nil:
		return refuse(http.StatusBadRequest, codes.Internal, "%v", invalid)
	case len(md[":authority"])+len(md["host"]) == 0:
		return refuse(http.StatusBadRequest, codes.Internal, "no host or :authority header present")
	case verb != http.MethodPost:
		return refuse(http.StatusMethodNotAllowed, codes.Internal, "Received a HEADERS frame with :method %q which should be POST", verb)
	}
	if len(md[":authority"]) == 0 {
		md[":authority"] = md["host"]
	}
	delete(md, "host")
	if timed && r.timeout <= 0 {
		return refuse(http.StatusOK, codes.DeadlineExceeded, "%v", context.DeadlineExceeded)
	}
	r.code = http.StatusOK
	if r.method, r.refusal = h.server.find(path); r.refusal == nil && compression != "" && compression != encoding.Identity {
		if r.compressor = encoding.GetCompressor(compression); r.compressor == nil {
			r.refusal = status.Errorf(codes.Unimplemented, "grpc: Decompressor is not installed for grpc-encoding %q", compression)
		}
	}
	return r
}

// isReserved reports whether a field belongs to the protocol and is not metadata.
func isReserved(name string) bool {
	switch name {
	case "content-type", "user-agent", "grpc-message-type", "grpc-encoding", "grpc-message", "grpc-status", timeoutField, "te":
		return true
	}
	return strings.HasPrefix(name, ":")
}

func isGRPCType(s string) bool {
	rest, ok := strings.CutPrefix(s, "application/grpc")
	return ok && (rest == "" || rest[0] == '+' || rest[0] == ';')
}

// decodeValue returns the value of a field. Binary metadata is in base64, with or without padding.
func decodeValue(f hpack.HeaderField) (string, error) {
	if !strings.HasSuffix(f.Name, "-bin") {
		return f.Value, nil
	}
	base := base64.RawStdEncoding
	if len(f.Value)%4 == 0 {
		base = base64.StdEncoding
	}
	value, err := base.DecodeString(f.Value)
	return string(value), err
}

const timeoutField = "grpc-timeout"

var timeoutUnits = map[byte]time.Duration{
	'H': time.Hour, 'M': time.Minute, 'S': time.Second, 'm': time.Millisecond, 'u': time.Microsecond, 'n': time.Nanosecond,
}

// parseTimeout parses a grpc-timeout: at most eight digits and a unit.
func parseTimeout(s string) (time.Duration, error) {
	const maxDigits = 8
	switch {
	case len(s) < 2:
		return 0, fmt.Errorf("transport: timeout string is too short: %q", s)
	case len(s) > maxDigits+1:
		return 0, fmt.Errorf("transport: timeout string is too long: %q", s)
	}
	unit, ok := timeoutUnits[s[len(s)-1]]
	if !ok {
		return 0, fmt.Errorf("transport: timeout unit is not recognized: %q", s)
	}
	n, err := strconv.ParseUint(s[:len(s)-1], 10, 64)
	if err != nil {
		return 0, err
	}
	if n > uint64(math.MaxInt64/unit) {
		return math.MaxInt64, nil
	}
	return time.Duration(n) * unit, nil
}

// block returns the whole header block that starts with a frame. The framer ensures that only the block's own
// continuation frames follow.
func (c *conn) block(f *http2.HeadersFrame) ([]byte, error) {
	if f.HeadersEnded() {
		return f.HeaderBlockFragment(), nil
	}
	block, taken := bytes.Clone(f.HeaderBlockFragment()), 0 // taken counts empty frames too
	memory := c.server.requests.prepare(c, "")
	defer memory.release()
	for {
		memory.resize(cap(block))
		frame, err := c.frames.ReadFrame()
		if err != nil {
			return nil, err
		}
		more := frame.(*http2.ContinuationFrame)
		block = append(block, more.HeaderBlockFragment()...)
		if taken += frameHeaderBytes; len(block)+taken > 2*int(c.server.MaxHeaderBytes) {
			return nil, http2.ConnectionError(http2.ErrCodeEnhanceYourCalm)
		}
		if more.HeadersEnded() {
			return block, nil
		}
	}
}
