package grpcserver

import (
	"context"
	"errors"
	"io"
	"net/http"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
)

// upload is a call whose request is sent in parts.
type upload struct {
	*wire
	rest []byte
}

// uploadBytes is the size of an upload. Two of them fit into the memory of uploadConfig, but three do not.
const uploadBytes = 380_000

func uploadConfig() Config {
	cfg := testConfig()
	cfg.MaxPartialRequests = 1 << 20
	return cfg
}

// beginUpload sends all of a request but its end, unless the server answers before that.
func beginUpload(w *wire) upload {
	const part = 10_000
	begun(w)
	u, a := upload{w, message(&grpc_testing.SimpleRequest{Payload: payload(uploadBytes)})}, w.responseFrames[1]
	for len(u.rest) > part {
		if w.await("a larger window", func() bool { return min(w.window, a.window) >= part || a.done() }); a.done() {
			break
		}
		w.WriteData(1, false, u.rest[:part])
		u.rest, w.window, a.window = u.rest[part:], w.window-part, a.window-part
	}
	synctest.Wait()
	return u
}

// end sends the rest, and returns the status of the call.
func (u upload) end() string {
	u.WriteData(1, true, u.rest)
	return u.finish(u.responseFrames[1]).status()
}

// TestUnfinishedRequests checks that the server disconnects the client that has stalled longest when unfinished
// requests exceed the limit. It must still serve the others.
func TestUnfinishedRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, l := listenInMemory(t, uploadConfig(), echo{})
		stalled := beginUpload(l.wire(t))
		time.Sleep(stallTime)
		second, third := beginUpload(l.wire(t)), beginUpload(l.wire(t))
		for stalled.read() == nil {
		}
		for _, u := range []upload{second, third} {
			if got := u.end(); got != "0" {
				t.Errorf("a call of another client ended with status %s, want 0", got)
			}
		}
		if synctest.Wait(); s.PartialRequestBytes() != 0 {
			t.Errorf("%d bytes are still counted", s.PartialRequestBytes())
		}
	})
}

// TestBurstOfUploads checks that a call for which there is no memory is refused, and that no connection ends for it.
func TestBurstOfUploads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, l := listenInMemory(t, uploadConfig(), echo{})
		begun(l.wire(t)) // has stalled, but its end would free little
		time.Sleep(stallTime)
		first, second, third := beginUpload(l.wire(t)), beginUpload(l.wire(t)), beginUpload(l.wire(t))
		if got := third.finish(third.responseFrames[1]).status(); got != "8" {
			t.Errorf("the call without memory ended with status %s, want 8", got)
		}
		if got := third.finish(third.unary(3, &grpc_testing.SimpleRequest{})).status(); got != "0" {
			t.Errorf("the next call on its connection ended with status %s, want 0", got)
		}
		for _, u := range []upload{first, second} {
			if got := u.end(); got != "0" {
				t.Errorf("an earlier call ended with status %s, want 0", got)
			}
		}
		if synctest.Wait(); s.PartialRequestBytes() != callBytes {
			t.Errorf("%d bytes are counted, want only the stalled call", s.PartialRequestBytes())
		}
	})
}

// TestBurstOfHTTPUploads checks that a body fails if its handler lags and there is no memory, and that no connection ends for
// it. The body of a stream does not fail.
func TestBurstOfHTTPUploads(t *testing.T) {
	const parts, part = 10, 10_000 // the memory has room for seven such bodies and a stream
	synctest.Test(t, func(t *testing.T) {
		cfg, proceed := uploadConfig(), make(chan struct{})
		cfg.IsStream = func(r *http.Request) bool { return r.URL.Path == "/stream" }
		cfg.HTTP = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			<-proceed
			switch n, err := io.Copy(io.Discard, r.Body); {
			case errors.Is(err, ErrBodyRefused):
				w.WriteHeader(http.StatusTooManyRequests)
			case err != nil || n != parts*part:
				t.Errorf("the handler read %d bytes: %v", n, err)
			}
		})
		s, l := listenInMemory(t, cfg, echo{})
		post := func(path string) *wire {
			w := l.wire(t)
			w.await("the server's windows", func() bool { return w.window > firstWindowBytes })
			w.open(1, false, field(":method", "POST"), field(":scheme", "http"), field(":path", path))
			for i := range parts {
				w.WriteData(1, i == parts-1, make([]byte, part))
			}
			synctest.Wait()
			return w
		}
		var clients []*wire
		for range 20 {
			clients = append(clients, post("/"))
		}
		clients = append(clients, post("/stream"))
		close(proceed)
		for i, w := range clients {
			want := "429"
			if i < 7 || i == 20 {
				want = "200"
			}
			if got := w.finish(w.responseFrames[1]).header.Get(":status"); got != want {
				t.Errorf("request %d got status %s, want %s", i, got, want)
			}
		}
		if synctest.Wait(); s.PartialRequestBytes() != 0 {
			t.Errorf("%d bytes are still counted", s.PartialRequestBytes())
		}
	})
}

// TestMessagesThatWait checks that messages count while they wait for their handler, even empty ones.
func TestMessagesThatWait(t *testing.T) {
	cfg := testConfig()
	cfg.MaxPartialRequests = 200_000
	_, address := listen(t, cfg, echo{})
	w := dial(t, address)
	w.await("the server's settings", func() bool { return w.initial > firstWindowBytes })
	w.open(1, false, fieldsOfCall("FullDuplexCall", field("do", "wait"))...)
	for range 10_000 {
		if w.WriteData(1, false, prefixed(0, nil)) != nil {
			return
		}
	}
	for w.read() == nil {
	}
}

// TestIdleStreamsCountNoMemory checks that an open stream counts no memory when its handler has received all messages.
func TestIdleStreamsCountNoMemory(t *testing.T) {
	s, address := listen(t, testConfig(), echo{})
	stream, err := client(t, address).FullDuplexCall(within(t))
	if err != nil {
		t.Fatal(err)
	}
	for _, size := range []int{100_000, 10, 500_000, 100_000} {
		if err := stream.Send(&grpc_testing.StreamingOutputCallRequest{Payload: payload(size)}); err != nil {
			t.Fatal(err)
		}
		if _, err := stream.Recv(); err != nil {
			t.Fatal(err)
		}
		for s.PartialRequestBytes() != 0 { // the reader updates the count a moment later
			runtime.Gosched()
		}
	}
}

// large returns a response of the requested size, and reserves memory for it first.
func large(ctx context.Context, r *grpc_testing.SimpleRequest) (*grpc_testing.SimpleResponse, error) {
	size := int(r.ResponseSize)
	response := &grpc_testing.SimpleResponse{Payload: payload(size)}
	reply := ReplyOf(ctx)
	err := reply.Reserve(size)
	if !errors.Is(err, ErrNoMemory) {
		return response, err
	}
	return response, reply.InTurn(ctx, func() error { return reply.Reserve(size) })
}

// TestUnreadResponses checks that responses wait for memory while clients do not read, until the server disconnects
// the stalled clients. A slow client that reads must get its response.
func TestUnreadResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := testConfig()
		cfg.MaxUnsent = 8 << 20
		s, l := listenInMemory(t, cfg, scripted{unary: large})
		ask := func(size int) *wire {
			w := l.wire(t)
			w.WriteWindowUpdate(0, 1<<30)
			begun(w)
			w.WriteWindowUpdate(1, 1<<30)
			w.WriteData(1, true, message(&grpc_testing.SimpleRequest{ResponseSize: int32(size)}))
			synctest.Wait()
			return w
		}
		slow := ask(5 << 20)
		stalled := ask(3 << 20)
		if got := s.Unsent(); got < 8<<20 || got > 9<<20 {
			t.Errorf("%d bytes are unsent, want 8 to 9 MiB", got)
		}
		slowDone := make(chan string)
		go func() {
			slow.lazy = true
			for !slow.responseFrames[1].done() {
				if slow.read() != nil {
					break
				}
				time.Sleep(20 * time.Millisecond) // per 16 KiB
			}
			slowDone <- slow.responseFrames[1].status()
		}()
		began := time.Now()
		c := l.client(t, grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30)))
		if _, err := c.UnaryCall(t.Context(), &grpc_testing.SimpleRequest{ResponseSize: 6 << 20}); err != nil {
			t.Error(err)
		}
		if took := time.Since(began); took > 2*readTimeout {
			t.Errorf("a call of another client took %v", took)
		}
		if got := <-slowDone; got != "0" {
			t.Errorf("the slow client got status %q", got)
		}
		if _, err := io.Copy(io.Discard, stalled.conn); err != nil {
			t.Error(err)
		}
		if stalled.responseFrames[1].done() {
			t.Error("the client that does not read got its response")
		}
		synctest.Wait() // frames may still be in transit
		if got := s.Unsent(); got != 0 {
			t.Errorf("%d bytes still count as unsent", got)
		}
	})
}

// TestBuffer checks that a client gets the response that a handler has encoded into a Buffer.
func TestBuffer(t *testing.T) {
	for _, size := range []int{10, 100, 70_000, 1_000_000} {
		want, err := proto.Marshal(&grpc_testing.SimpleResponse{Payload: payload(size)})
		if err != nil {
			t.Fatal(err)
		}
		_, address := listen(t, testConfig(), scripted{unary: func(ctx context.Context, _ *grpc_testing.SimpleRequest) (*grpc_testing.SimpleResponse, error) {
			if !ReplyOf(ctx).Encodes() {
				return nil, errors.New("the response is not encoded")
			}
			b := Buffer(len(want))
			copy(*b, want)
			response := &grpc_testing.SimpleResponse{}
			response.ProtoReflect().SetUnknown(*b)
			return response, nil
		}})
		c := client(t, address, grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30)))
		for range 3 {
			m, err := c.UnaryCall(within(t), &grpc_testing.SimpleRequest{})
			if err != nil || !proto.Equal(m.GetPayload(), payload(size)) {
				t.Errorf("a response of %d bytes failed or was changed: %v", size, err)
			}
		}
	}
}

// TestLongDownload checks that a client that reads fast for a long time is not disconnected while other calls wait
// for memory.
func TestLongDownload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := testConfig()
		cfg.MaxUnsent = 1 << 20
		_, l := listenInMemory(t, cfg, scripted{unary: large, output: func(_ *grpc_testing.StreamingOutputCallRequest, s grpc.ServerStreamingServer[grpc_testing.StreamingOutputCallResponse]) error {
			for began := time.Now(); time.Since(began) < 2*readTimeout; {
				if err := s.Send(&grpc_testing.StreamingOutputCallResponse{Payload: payload(4000)}); err != nil {
					return err
				}
			}
			return nil
		}})
		w := l.wire(t)
		w.await("the server's settings", func() bool { return w.initial > firstWindowBytes }) // later, it only reads
		w.WriteWindowUpdate(0, 1<<30)
		w.open(1, false, fieldsOfCall("StreamingOutputCall")...)
		w.WriteWindowUpdate(1, 1<<30)
		w.WriteData(1, true, prefixed(0, nil))
		done := make(chan string)
		go func() {
			w.lazy = true
			for !w.responseFrames[1].done() && w.read() == nil {
				time.Sleep(10 * time.Millisecond) // per 4 KB
			}
			done <- w.responseFrames[1].status()
		}()
		stalled := l.wire(t)
		begun(stalled)
		stalled.WriteData(1, true, message(&grpc_testing.SimpleRequest{ResponseSize: 1 << 20}))
		synctest.Wait()
		if _, err := l.client(t).UnaryCall(t.Context(), &grpc_testing.SimpleRequest{ResponseSize: 10_000}); err != nil {
			t.Error(err)
		}
		if got := <-done; got != "0" {
			t.Errorf("the download ended with status %q", got)
		}
	})
}

// download starts a call, and reads its response at a rate in bytes per second. The channel gets its status.
func download(w *wire, method string, request []byte, rate int) <-chan string {
	w.await("the server's settings", func() bool { return w.initial > firstWindowBytes }) // later, it only reads
	w.WriteWindowUpdate(0, 1<<30)
	a := w.open(1, false, fieldsOfCall(method)...)
	w.WriteWindowUpdate(1, 1<<30)
	w.WriteData(1, true, request)
	synctest.Wait()
	done := make(chan string, 1)
	go func() {
		for w.lazy = true; !a.done() && w.read() == nil; {
			time.Sleep(time.Second * frameBytes / time.Duration(rate))
		}
		done <- a.status()
	}()
	return done
}

// TestOnlyHarmfulClientsAreDisconnected checks clients that take longer than readTimeout, but keep nobody from memory by
// their own fault.
func TestOnlyHarmfulClientsAreDisconnected(t *testing.T) {
	const bound = 8 << 20
	type call struct {
		method     string
		size, rate int
	}
	for name, calls := range map[string][]call{
		"slow but alone":                   {{"UnaryCall", bound + 1, readRate * 3 / 4}},
		"waiting for an earlier call":      {{"UnaryCall", bound - 1<<20, 2 * readRate}, {"UnaryCall", bound / 2, 8 * readRate}},
		"larger than what it has reserved": {{"StreamingOutputCall", bound, 2 * readRate}, {"UnaryCall", bound / 2, 8 * readRate}},
	} {
		synctest.Test(t, func(t *testing.T) {
			cfg := testConfig()
			cfg.MaxUnsent = bound
			_, l := listenInMemory(t, cfg, scripted{unary: large, output: func(_ *grpc_testing.StreamingOutputCallRequest, s grpc.ServerStreamingServer[grpc_testing.StreamingOutputCallResponse]) error {
				return errors.Join(ReplyOf(s.Context()).Reserve(smallBytes), s.Send(&grpc_testing.StreamingOutputCallResponse{Payload: payload(bound)}))
			}})
			var ends []<-chan string
			for _, c := range calls {
				ends = append(ends, download(l.wire(t), c.method, message(&grpc_testing.SimpleRequest{ResponseSize: int32(c.size)}), c.rate))
			}
			for i, end := range ends {
				if got := <-end; got != "0" {
					t.Errorf("%s: call %d ended with status %q, want 0", name, i, got)
				}
			}
		})
	}
}

// TestPartlyReservedMessages checks that a message counts in full, and that a small reservation does not let it pass the bound.
func TestPartlyReservedMessages(t *testing.T) {
	const size, streams = 1 << 20, 6
	for reserved, sent := range map[int]int{size * 3 / 4: 1, smallBytes: streams} {
		synctest.Test(t, func(t *testing.T) {
			cfg := testConfig()
			cfg.MaxUnsent = 2 * size
			s, l := listenInMemory(t, cfg, scripted{output: func(_ *grpc_testing.StreamingOutputCallRequest, s grpc.ServerStreamingServer[grpc_testing.StreamingOutputCallResponse]) error {
				if err := ReplyOf(s.Context()).Reserve(reserved); err != nil {
					return err
				}
				time.Sleep(time.Second) // until all have reserved
				return s.Send(&grpc_testing.StreamingOutputCallResponse{Payload: payload(size)})
			}})
			for range sent {
				w := l.wire(t)
				w.open(1, false, fieldsOfCall("StreamingOutputCall")...)
				w.WriteData(1, true, prefixed(0, nil))
			}
			time.Sleep(2 * time.Second)
			if got := s.Unsent(); got < size || got > cfg.MaxUnsent*3/2 {
				t.Errorf("%d streams that reserved %d bytes each count %d, want 1 to 3 MiB", sent, reserved, got)
			}
		})
	}
}

// TestStreamsShareMemory checks that only as many streams send large messages as the released memory allows.
func TestStreamsShareMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1 << 20
		cfg := testConfig()
		cfg.MaxUnsent = 2 * size
		s, l := listenInMemory(t, cfg, scripted{output: func(_ *grpc_testing.StreamingOutputCallRequest, s grpc.ServerStreamingServer[grpc_testing.StreamingOutputCallResponse]) error {
			return s.Send(&grpc_testing.StreamingOutputCallResponse{Payload: payload(size)})
		}})
		clients := make([]*wire, 20)
		for i := range clients {
			clients[i] = l.wire(t)
			clients[i].lazy = true
			clients[i].open(1, false, fieldsOfCall("StreamingOutputCall")...)
			clients[i].WriteData(1, true, prefixed(0, nil))
			synctest.Wait()
		}
		w := clients[0]
		w.WriteWindowUpdate(0, 1<<30)
		w.WriteWindowUpdate(1, 1<<30)
		if got := w.finish(w.responseFrames[1]).status(); got != "0" {
			t.Errorf("the client that reads got status %q, want 0", got)
		}
		synctest.Wait()
		if got := s.Unsent(); got < 2*size || got > 3*size {
			t.Errorf("%d bytes are unsent, want 2 to 3 MiB", got)
		}
	})
}

// TestLargeHeaders checks that calls with large metadata are served, and that the metadata count toward MaxPartialRequests
// until the calls end.
func TestLargeHeaders(t *testing.T) {
	cfg := testConfig()
	cfg.MaxHeaderBytes = 8 << 20
	s, address := listen(t, cfg, echo{})
	w := dial(t, address)
	large := field("large", strings.Repeat("x", 2<<20))
	for id := uint32(1); id < 6; id += 2 {
		w.open(id, false, fieldsOfCall("FullDuplexCall", large)...)
	}
	for s.PartialRequestBytes() < 3*2<<20 {
		runtime.Gosched()
	}
	for id := uint32(1); id < 6; id += 2 {
		w.WriteData(id, true, nil)
		if got := w.finish(w.responseFrames[id]).status(); got != "0" {
			t.Errorf("a call with 2 MiB of metadata ended with status %q", got)
		}
	}
	for s.PartialRequestBytes() > 0 {
		runtime.Gosched()
	}
}

// TestClientsShareMemory checks that a client gets its responses at once while another leaves much more unread than the
// server has memory for, on many connections.
func TestClientsShareMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := testConfig()
		cfg.MaxUnsent = 8 << 20
		cfg.ClientID = func(ctx context.Context) string {
			return strings.Join(metadata.ValueFromIncomingContext(ctx, "client"), "")
		}
		_, l := listenInMemory(t, cfg, scripted{unary: large})
		for range 20 {
			w := l.wire(t)
			w.open(1, false, fieldsOfCall("UnaryCall", field("client", "greedy"))...)
			w.WriteData(1, true, message(&grpc_testing.SimpleRequest{ResponseSize: 1 << 20}))
			synctest.Wait()
		}
		began := time.Now()
		c := l.client(t)
		for _, size := range []int32{10, 10_000, 1 << 20, 3 << 20} {
			if _, err := c.UnaryCall(t.Context(), &grpc_testing.SimpleRequest{ResponseSize: size}); err != nil {
				t.Errorf("a response of %d bytes: %v", size, err)
			}
		}
		if time.Since(began) != 0 {
			t.Error("the other client had to wait")
		}
	})
}
