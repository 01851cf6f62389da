package grpcserver

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/protobuf/proto"
)

var (
	differentialSeed  = flag.Uint64("differential-seed", 1, "first seed of the random calls to both servers")
	differentialSeeds = flag.Uint64("differential-seeds", 15, "number of seeds")
)

// request is a call in valid frames.
type request struct {
	fields []hpack.HeaderField
	body   []byte
	ended  bool // END_STREAM is in the last message's frame, else in an extra one
}

// pick returns a random element.
func pick[T any](r *rand.Rand, of ...T) T { return of[r.IntN(len(of))] }

// sometimes returns true with a probability of 1/n.
func sometimes(r *rand.Rand, n int) bool { return r.IntN(n) == 0 }

func randomRequest(r *rand.Rand) request {
	method := pick(r, "UnaryCall", "UnaryCall", "EmptyCall", "StreamingOutputCall", "StreamingInputCall", "FullDuplexCall", "HalfDuplexCall", "Unknown")
	path := "/grpc.testing.TestService/" + method
	if sometimes(r, 20) {
		path = pick(r, "/", "no/slash", "/grpc.testing.TestService", "/grpc.testing.Unknown/UnaryCall", "//", "/a/b/c")
	}
	fields := randomFields(r, path)
	compressed := slices.ContainsFunc(fields, func(f hpack.HeaderField) bool { return f.Name == "grpc-encoding" && f.Value == "gzip" })
	return request{fields: fields, body: randomBody(r, method, compressed), ended: sometimes(r, 2)}
}

func randomFields(r *rand.Rand, path string) []hpack.HeaderField {
	fields := []hpack.HeaderField{field(":method", "POST"), field(":scheme", pick(r, "http", "https")), field(":path", path), field(":authority", "test")}
	if sometimes(r, 20) {
		fields[0].Value = pick(r, "GET", "PUT", "post")
	}
	if sometimes(r, 20) {
		fields = fields[:3]
	}
	if !sometimes(r, 20) {
		fields = append(fields, field("content-type", "application/grpc"))
	}
	if sometimes(r, 10) {
		fields = append(fields, field("content-type", pick(r, "application/grpc+proto", "application/grpc;charset=utf-8", "Application/GRPC", "application/grpcweb", "text/html", "application/grpc+json", "")))
	}
	if sometimes(r, 5) {
		fields = append(fields, field("grpc-timeout", pick(r, "10S", "5M", "99999999H", "60000m", "99999999u", "0S", "", "S", "10", "10x", "-1S", "+1S", " 1S", "123456789S", "1.5S", "0000001M")))
	}
	if sometimes(r, 10) {
		fields = append(fields, field("grpc-encoding", pick(r, "identity", "gzip", "", "unknown")))
	}
	for range r.IntN(4) {
		fields = append(fields, pick(r,
			field("te", "trailers"), field("user-agent", "test"), field("host", "other"), field("grpc-accept-encoding", "gzip"), field("grpc-message-type", "x"),
			field("grpc-status", "1"), field("grpc-previous-rpc-attempts", "2"), field("x", "1"), field("x", "2"), field("x", ""), field("x-bin", "AAE"), field("x-bin", "AAE="),
			field("x-bin", "AA,AE"), field("x-bin", "***"), field("x-bin", ""), field("x-bin", "AAF"), field("cookie", "a=b"), field("large", strings.Repeat("v", r.IntN(4000))),
			field("x-bin", "AAE=="), field("accept", "a, b"), field("odd", "a\tb\x80")))
	}
	for range r.IntN(3) {
		fields = append(fields, field("do", pick(r, "header", "send", "reserved", "trailer", "no trailer", "fail", "details", "plain", "wrapped", "canceled", "late", "strange")))
	}
	for i := range fields {
		fields[i].Sensitive = sometimes(r, 10)
	}
	return fields
}

func randomBody(r *rand.Rand, method string, compressed bool) (body []byte) {
	count := 1
	if strings.HasSuffix(method, "DuplexCall") || method == "StreamingInputCall" {
		count = r.IntN(5)
	} else if sometimes(r, 20) {
		count = pick(r, 0, 2)
	}
	for range count {
		size := r.IntN(pick(r, 1, 100, 20_000, 300_000))
		var m proto.Message = &grpc_testing.SimpleRequest{Payload: payload(size), ResponseSize: int32(r.IntN(pick(r, 1, 100, 20_000, 300_000)))}
		if method == "StreamingOutputCall" {
			m = &grpc_testing.StreamingOutputCallRequest{ResponseParameters: []*grpc_testing.ResponseParameters{{Size: int32(size)}, {Size: 7}}}
		} else if method != "UnaryCall" {
			m = &grpc_testing.StreamingInputCallRequest{Payload: payload(size)}
		}
		encoded := message(m)
		if compressed && !sometimes(r, 3) {
			encoded = zipped(encoded)
		}
		switch r.IntN(60) {
		case 0:
			encoded[0] = byte(1 + r.IntN(3))
		case 1:
			encoded = encoded[:r.IntN(len(encoded))]
		case 2:
			encoded[1] = 1 // larger than allowed
		case 3:
			encoded = prefixed(0, []byte{0xff})
		case 4:
			encoded = prefixed(0, nil)
		}
		body = append(body, encoded...)
	}
	return body
}

// exchange sends calls in parallel, split into random frames.
func (w *wire) exchange(r *rand.Rand, first uint32, calls []request) []string {
	w.Helper()
	streams := make([]*answer, len(calls))
	rest := map[int][]byte{}
	for i, c := range calls {
		id := first + 2*uint32(i)
		streams[i] = &answer{window: w.initial}
		w.responseFrames[id] = streams[i]
		w.begin(r, id, c)
		if rest[i] = c.body; len(c.body) == 0 && c.ended {
			delete(rest, i)
		}
	}
	for len(rest) > 0 {
		i := slices.Sorted(maps.Keys(rest))[r.IntN(len(rest))]
		a, c, body := streams[i], calls[i], rest[i]
		if a.done() {
			delete(rest, i)
			continue
		}
		padding := pick(r, 0, 0, 1, 200)
		n := min(len(body), pick(r, 0, 1, 5, 1000, 16384-256, 16384-256))
		if whole := int64(n + padding + 1); whole > min(w.window, a.window) {
			w.await("a larger window", func() bool { return a.done() || whole <= min(w.window, a.window) })
			continue
		}
		last := n == len(body) && (c.ended || len(body) == 0)
		if id := first + 2*uint32(i); padding > 0 {
			w.WriteDataPadded(id, last, body[:n], make([]byte, padding))
			w.window, a.window = w.window-int64(padding+1), a.window-int64(padding+1)
		} else {
			w.WriteData(id, last, body[:n])
		}
		w.window, a.window = w.window-int64(n), a.window-int64(n)
		if rest[i] = body[n:]; last {
			delete(rest, i)
		}
	}
	results := make([]string, len(calls))
	for i, a := range streams {
		results[i] = w.finish(a).String()
	}
	return results
}

// begin sends the headers of a call in one or more frames.
func (w *wire) begin(r *rand.Rand, id uint32, c request) {
	block := w.encode(c.fields...)
	n := min(len(block), 16000)
	if sometimes(r, 5) {
		n = r.IntN(n)
	}
	w.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: block[:n], EndHeaders: n == len(block), EndStream: len(c.body) == 0 && c.ended, PadLength: uint8(r.IntN(2) * 9)})
	for block = block[n:]; len(block) > 0; block = block[n:] {
		n = min(len(block), 16000)
		w.WriteContinuation(id, n == len(block), block[:n])
	}
}

// String describes a response as the client gets it.
func (a *answer) String() string {
	if a.reset != nil && !a.ended {
		return "reset with " + a.reset.String()
	}
	var b strings.Builder
	for _, fields := range []http.Header{a.header, a.trailer} {
		for _, name := range slices.Sorted(maps.Keys(fields)) {
			fmt.Fprintf(&b, "%s=%q\n", name, fields[name])
		}
		b.WriteString("\n")
	}
	all, err := messages(a.data)
	for _, m := range all {
		fmt.Fprintf(&b, "message of %d bytes: %.200q\n", len(m), m)
	}
	if err != nil {
		b.WriteString(err.Error())
	}
	return b.String()
}

// TestWireDifferential sends the same calls to grpc-go's server and to this one.
func TestWireDifferential(t *testing.T) {
	theirs := grpc.NewServer(grpc.MaxRecvMsgSize(testConfig().MaxRequestBytes), grpc.MaxHeaderListSize(testConfig().MaxHeaderBytes))
	grpc_testing.RegisterTestServiceServer(theirs, echo{})
	their := serve(t, theirs)
	_, our := listen(t, testConfig(), echo{})
	for seed := *differentialSeed; seed < *differentialSeed+*differentialSeeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			one, other := dial(t, their), dial(t, our)
			for id := uint32(1); id < 60; {
				calls := make([]request, 1+r.IntN(4))
				for i := range calls {
					calls[i] = randomRequest(r)
				}
				cuts := r.Uint64()
				want := one.exchange(rand.New(rand.NewPCG(cuts, 0)), id, calls)
				got := other.exchange(rand.New(rand.NewPCG(cuts, 0)), id, calls)
				for i := range calls {
					if want, got := alike(want[i]), alike(got[i]); want != got && !secondMessage(want, got) {
						t.Errorf("%v, %d bytes, ended %v (-differential-seed %d -differential-seeds 1)\ngrpc-go:\n%.3000s\nours:\n%.3000s", calls[i].fields, len(calls[i].body), calls[i].ended, seed, want, got)
					}
				}
				id += 2 * uint32(len(calls))
			}
		})
	}
}

// alike removes intended differences from a response.
func alike(answer string) string {
	for _, d := range []struct{ reason, pattern, replacement string }{
		{"this server omits an empty message", `Grpc-Message=\[""\]\n`, ""},
		{"this server does not compress responses", `Grpc-Encoding=\["gzip"\]\n`, ""},
		{"this server has one encoding of messages, so it does not name it", `(Content-Type=\["application/grpc)[^"]*`, "$1"},
	} {
		answer = regexp.MustCompile(d.pattern).ReplaceAllString(answer, d.replacement)
	}
	return answer
}

// secondMessage reports whether a method that takes one message got a second one. grpc-go then reports other errors
// in the request first.
func secondMessage(want, got string) bool {
	return strings.Contains(got, "received multiple request messages") && regexp.MustCompile(`Grpc-Status=\["(8|13)"\]`).MatchString(want)
}
