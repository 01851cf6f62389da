package httpapi

import (
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/coordd/internal/transport/grpcserver"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// answering answers each message of a stream with an empty one.
type answering struct {
	pb.UnimplementedLeaseServer
	pb.UnimplementedWatchServer
}

func (answering) LeaseKeepAlive(s pb.Lease_LeaseKeepAliveServer) error {
	return answerEach[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse](s)
}

func (answering) Watch(s pb.Watch_WatchServer) error {
	return answerEach[pb.WatchRequest, pb.WatchResponse](s)
}

func answerEach[Request, Response any](s grpc.ServerStream) error {
	for s.RecvMsg(new(Request)) == nil {
		if err := s.SendMsg(new(Response)); err != nil {
			return err
		}
	}
	<-s.Context().Done() // like a watch
	return s.Context().Err()
}

// duplex is a request over HTTP/2 whose body stays open.
type duplex struct {
	*httptest.ResponseRecorder
	body     *io.PipeWriter
	deadline *time.Timer
	ended    bool
}

func (d *duplex) SetReadDeadline(t time.Time) error {
	if d.deadline.Stop(); !t.IsZero() {
		d.deadline.Reset(time.Until(t))
	}
	return nil
}

func openDuplex(t *testing.T, path string) *duplex {
	s := grpcserver.New(grpcserver.Config{Logger: slog.New(slog.DiscardHandler), MaxUnsent: 1 << 20})
	pb.RegisterLeaseServer(s, answering{})
	pb.RegisterWatchServer(s, answering{})
	h := testLimits(JSONBytes).bound(newGateway(s.InProcess(nil, nil), testRequestBytes, testParts))
	from, to := io.Pipe()
	d := &duplex{ResponseRecorder: httptest.NewRecorder(), body: to}
	d.deadline = time.AfterFunc(1000*time.Hour, func() { to.CloseWithError(os.ErrDeadlineExceeded) })
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, path, from)
	r.ProtoMajor = 2
	go func() {
		h.ServeHTTP(d, r)
		d.ended = true
	}()
	t.Cleanup(func() { to.Close() })
	return d
}

// send returns when the server has done all that it can with the text.
func (d *duplex) send(text string) {
	go func() { _, _ = io.WriteString(d.body, text) }() // the test checks the answer
	synctest.Wait()
}

// A stream as a whole has no limit of time, size or objects.
func TestStreamLasts(t *testing.T) {
	for _, path := range []string{"/v3/lease/keepalive", "/v3/watch", "/v3beta/lease/keepalive", "/v3beta/watch"} {
		synctest.Test(t, func(t *testing.T) {
			d := openDuplex(t, path)
			const rounds = 2 * testParts
			for range rounds {
				time.Sleep(10 * bodyTimeout)
				d.send(`{"ID": 7} {"ID":`)
				time.Sleep(bodyTimeout - time.Second)
				d.send(`7, "x": "\"{["}` + "\n")
			}
			if got := strings.Count(d.Body.String(), `"result"`); got != 2*rounds || d.ended {
				t.Errorf("%s: %d of %d messages were answered; ended: %v", path, got, 2*rounds, d.ended)
			}
		})
	}
}

func TestMessageBeyondALimitEndsItsStream(t *testing.T) {
	for name, c := range map[string]struct{ text, want string }{
		"large":            {`{"x":"` + strings.Repeat("}", 2*testRequestBytes), "request is too large"},
		"white space":      {strings.Repeat(" ", 2*testRequestBytes+1), "request is too large"},
		"many objects":     {`{"x":[` + strings.Repeat("{},", testParts), "too many objects"},
		"an endless array": {`[` + strings.Repeat("{},", testParts+1), "too many objects"},
		"not JSON":         {`nonsense`, "invalid message"},
		"a wrong field":    {`{"create_request":{"key":"!!"}}`, "invalid message"},
		"slow":             {`{"x":`, "incomplete after 30s"},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := openDuplex(t, "/v3/watch")
			d.send(`{}`)
			d.send(c.text)
			time.Sleep(bodyTimeout)
			synctest.Wait()
			if got := d.Body.String(); !d.ended || !strings.Contains(got, `"result"`) || !strings.Contains(got, c.want) {
				t.Errorf("%s: got %s, want a result and %q; ended: %v", name, got, c.want, d.ended)
			}
		})
	}
}

// FuzzStreamBody: the decoder gets no message beyond the limit, and an object within it is never refused.
func FuzzStreamBody(f *testing.F) {
	for _, seed := range []string{`{} {"a":"}\\"}{"b":[{}]}`, `[{},{},{},{},{},{},{},{}]`, `"{}{}{}{}{}{}{}{}{}{}{}"`, `}{`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		const limit = 16
		body := &streamBody{
			ReadCloser: io.NopCloser(iotest.HalfReader(strings.NewReader(text))), maxBytes: limit, maxParts: limit, fail: func(error) {},
		}
		limited, free := json.NewDecoder(body), json.NewDecoder(strings.NewReader(text))
		for {
			var got, want json.RawMessage
			before := free.InputOffset()
			if free.Decode(&want) != nil {
				return
			}
			err := limited.Decode(&got)
			if fits := free.InputOffset()-before <= limit; fits != (err == nil) && (want[0] == '{' || len(got) > limit) {
				t.Fatalf("%q of %q: %v", want, text, err)
			}
			if err != nil || want[0] != '{' { // the gateway stops there
				return
			}
		}
	})
}
