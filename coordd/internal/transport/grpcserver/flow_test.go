package grpcserver

import (
	"context"
	"errors"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/interop/grpc_testing"
)

type duplex = grpc.BidiStreamingServer[grpc_testing.StreamingOutputCallRequest, grpc_testing.StreamingOutputCallResponse]

// TestClientSendsMoreThanTheWindow checks that a client can send any number of messages while the handler reads them.
func TestClientSendsMoreThanTheWindow(t *testing.T) {
	_, address := listen(t, testConfig(), echo{})
	s, err := client(t, address).StreamingInputCall(within(t))
	if err != nil {
		t.Fatal(err)
	}
	const count, size = 2000, 1000
	for range count {
		if err := s.Send(&grpc_testing.StreamingInputCallRequest{Payload: payload(size)}); err != nil {
			t.Fatal(err)
		}
	}
	if m, err := s.CloseAndRecv(); err != nil || m.AggregatedPayloadSize != count*size {
		t.Errorf("CloseAndRecv returned %v, %v; want the size of all messages", m, err)
	}
}

// TestServerKeepsToTheWindows checks that the server never sends more than the client's windows allow, however they
// change, and that it sends everything in the end.
func TestServerKeepsToTheWindows(t *testing.T) {
	_, address := listen(t, testConfig(), echo{})
	r := rand.New(rand.NewPCG(1, 2))
	for _, size := range []int{0, 100, 5000, 100_000} {
		w := dial(t, address, http2.Setting{ID: http2.SettingInitialWindowSize, Val: 0})
		w.lazy = true
		w.WriteWindowUpdate(0, 1<<20)
		calls := []*answer{}
		allowed, most := []int{0, 0, 0}, []int{0, 0, 0} // most: since the last pong
		initial := 0
		for i := range allowed {
			calls = append(calls, w.unary(uint32(2*i+1), &grpc_testing.SimpleRequest{ResponseSize: int32(size)}))
		}
		for open := true; open; {
			open = false
			for i, a := range calls {
				if a.done() {
					continue
				}
				open = true
				more := 1 + r.IntN(size/3+50)
				allowed[i] += more
				most[i] = max(len(a.data), allowed[i])
				w.WriteWindowUpdate(uint32(2*i+1), uint32(more))
			}
			if r.IntN(3) == 0 { // a smaller window can make the current ones negative
				next := r.IntN(1000)
				w.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: uint32(next)})
				for i := range allowed {
					allowed[i] += next - initial
					most[i] = max(most[i], allowed[i])
				}
				initial = next
			}
			fence := [8]byte{byte(r.IntN(256)), 1}
			seen := len(w.pongs)
			w.WritePing(false, fence)
			w.await("the answer to a ping", func() bool { return len(w.pongs) > seen })
			for i, a := range calls {
				if len(a.data) > most[i] {
					t.Fatalf("the server sent %d bytes, but the windows allow %d", len(a.data), most[i])
				}
			}
		}
		for _, a := range calls {
			if all, err := messages(a.data); a.status() != "0" || len(all) != 1 || err != nil {
				t.Errorf("got status %s and %d messages, %v; want status 0 and 1 message", a.status(), len(all), err)
			}
		}
	}
}

// TestOtherCallsGoOn checks that stalled calls do not block other calls on the same connection.
func TestOtherCallsGoOn(t *testing.T) {
	release := make(chan struct{})
	_, address := listen(t, testConfig(), scripted{
		duplex: func(s duplex) error { // does not read
			select {
			case <-release:
			case <-s.Context().Done():
			}
			return nil
		},
		unary: func(_ context.Context, r *grpc_testing.SimpleRequest) (*grpc_testing.SimpleResponse, error) {
			return &grpc_testing.SimpleResponse{Payload: payload(int(r.ResponseSize))}, nil
		},
	})
	w := dial(t, address)
	w.lazy = true
	w.WriteWindowUpdate(0, 1<<20)
	w.await("the server's settings", func() bool { return w.initial > firstWindowBytes })
	unread := w.open(1, false, fieldsOfCall("FullDuplexCall")...)
	for range maxWindowBytes / frameBytes {
		w.WriteData(1, false, prefixed(0, make([]byte, frameBytes-prefixBytes)))
	}
	large := w.unary(3, &grpc_testing.SimpleRequest{ResponseSize: 1_000_000}) // the client does not enlarge its window
	for id := uint32(5); id < 500; id += 2 {
		if got := w.finish(w.unary(id, &grpc_testing.SimpleRequest{ResponseSize: 100})).status(); got != "0" {
			t.Fatalf("a small call ended with status %s, want 0", got)
		}
	}
	if unread.done() || large.done() {
		t.Error("the blocked calls have ended")
	}
	close(release)
	w.WriteWindowUpdate(3, 1_000_000)
	if got := w.finish(large); got.status() != "0" || len(got.data) < 1_000_000 {
		t.Errorf("the large call ended with status %s after %d bytes", got.status(), len(got.data))
	}
	w.finish(unread)
}

// TestHandlersAreCanceled checks that a handler's context ends when the client cancels, at the deadline, and with the
// connection.
func TestHandlersAreCanceled(t *testing.T) {
	began, over := make(chan struct{}), make(chan error)
	wait := func(ctx context.Context) error {
		began <- struct{}{}
		<-ctx.Done()
		over <- ctx.Err()
		return ctx.Err()
	}
	_, address := listen(t, testConfig(), scripted{
		unary: func(ctx context.Context, _ *grpc_testing.SimpleRequest) (*grpc_testing.SimpleResponse, error) {
			return nil, wait(ctx)
		},
		duplex: func(s duplex) error { return wait(s.Context()) },
	})
	for _, method := range []string{"UnaryCall", "FullDuplexCall"} {
		w := dial(t, address)
		w.open(1, false, fieldsOfCall(method)...)
		w.WriteData(1, true, prefixed(0, nil))
		<-began
		w.WriteRSTStream(1, http2.ErrCodeCancel)
		if err := <-over; !errors.Is(err, context.Canceled) {
			t.Errorf("%s: after RST_STREAM, the context ended with %v", method, err)
		}
		w.open(3, false, fieldsOfCall(method, field("grpc-timeout", "10m"))...)
		w.WriteData(3, true, prefixed(0, nil))
		<-began
		if err := <-over; !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%s: at the deadline, the context ended with %v", method, err)
		}
		if got := w.finish(w.responseFrames[3]).status(); got != "4" {
			t.Errorf("%s: at the deadline, the call ended with status %s, want 4", method, got)
		}
		w.open(5, false, fieldsOfCall(method)...)
		w.WriteData(5, true, prefixed(0, nil))
		<-began
		w.conn.Close()
		if err := <-over; !errors.Is(err, context.Canceled) {
			t.Errorf("%s: after a disconnect, the context ended with %v", method, err)
		}
	}
}

// TestWrongMessageEndsHandler checks that an invalid message ends the call and cancels the handler's context.
func TestWrongMessageEndsHandler(t *testing.T) {
	beside := make(chan error)
	_, address := listen(t, testConfig(), scripted{duplex: func(s duplex) error {
		go func() {
			<-s.Context().Done()
			beside <- s.Context().Err()
		}()
		_, err := s.Recv()
		if again := <-beside; !errors.Is(again, context.Canceled) {
			t.Errorf("the context ended with %v", again)
		}
		return err
	}})
	w := dial(t, address)
	w.open(1, false, fieldsOfCall("FullDuplexCall")...)
	w.WriteData(1, false, prefixed(0, []byte{0xff}))
	if got := w.finish(w.responseFrames[1]).status(); got != "13" {
		t.Errorf("the call ended with status %s, want 13", got)
	}
}

// TestResetCallsCount checks that handlers of reset calls count toward the limit of streams until they return.
func TestResetCallsCount(t *testing.T) {
	cfg := testConfig()
	cfg.MaxStreams = 3
	began, release := make(chan struct{}, 1), make(chan struct{})
	_, address := listen(t, cfg, scripted{unary: func(context.Context, *grpc_testing.SimpleRequest) (*grpc_testing.SimpleResponse, error) {
		began <- struct{}{}
		<-release // ignores cancellation
		return &grpc_testing.SimpleResponse{}, nil
	}})
	w := dial(t, address)
	for id := uint32(1); id < 7; id += 2 {
		w.unary(id, &grpc_testing.SimpleRequest{})
		<-began
		w.WriteRSTStream(id, http2.ErrCodeCancel)
	}
	if a := w.finish(w.unary(7, &grpc_testing.SimpleRequest{})); a.reset == nil || *a.reset != http2.ErrCodeRefusedStream {
		t.Errorf("a call above the limit returned %v, want REFUSED_STREAM", a)
	}
	close(release)
	for id := uint32(9); ; id += 2 {
		a := w.finish(w.unary(id, &grpc_testing.SimpleRequest{}))
		if a.reset != nil && *a.reset == http2.ErrCodeRefusedStream { // the handlers have yet to return
			time.Sleep(time.Millisecond)
			continue
		}
		if got := a.status(); got != "0" {
			t.Errorf("after the handlers had returned, a call ended with status %s, want 0", got)
		}
		return
	}
}

// TestRapidResets checks that the limit of streams also holds for calls that are reset before their handlers have
// started.
func TestRapidResets(t *testing.T) {
	cfg := testConfig()
	cfg.MaxStreams = 10
	var running atomic.Int64
	release := make(chan struct{})
	_, address := listen(t, cfg, scripted{unary: func(context.Context, *grpc_testing.SimpleRequest) (*grpc_testing.SimpleResponse, error) {
		running.Add(1)
		<-release
		return &grpc_testing.SimpleResponse{}, nil
	}})
	defer close(release)
	w := dial(t, address)
	flood := newWire(t, &tape{})
	for id := uint32(1); id < 1000; id += 2 {
		flood.unary(id, &grpc_testing.SimpleRequest{})
		flood.WriteRSTStream(id, http2.ErrCodeCancel)
	}
	flood.WritePing(false, [8]byte{})
	_, _ = w.conn.Write(flood.conn.(*tape).written.Bytes()) // the server may close the connection first
	w.await("the answer to a ping", func() bool { return len(w.pongs) > 0 })
	for range 1000 {
		runtime.Gosched() // let waiting handlers start
	}
	if n := running.Load(); n > int64(cfg.MaxStreams) {
		t.Errorf("%d handlers run at a time, but only %d are allowed", n, cfg.MaxStreams)
	}
}

// TestLargeRequestNeedsNoRoundTrip checks that the windows always have room for 1 MB, and that a small budget shrinks them.
func TestLargeRequestNeedsNoRoundTrip(t *testing.T) {
	_, address := listen(t, testConfig(), echo{})
	w := dial(t, address)
	w.await("the server's windows", func() bool { return w.window > firstWindowBytes })
	for i := range 10 {
		id, request := uint32(2*i+1), message(&grpc_testing.SimpleRequest{Payload: payload(1_000_000 - 70_000*i)})
		a := w.open(id, false, fieldsOfCall("EmptyCall")...)
		if room := min(w.window, a.window); room < 1_001_000 {
			t.Fatalf("request %d may send only %d bytes before it must wait for the server", i, room)
		}
		for part := range slices.Chunk(request, frameBytes) {
			w.WriteData(id, false, part)
		}
		w.WriteData(id, true, nil)
		if w.window -= int64(len(request)); w.finish(a).status() != "0" {
			t.Fatalf("request %d ended with %v", i, a)
		}
	}

	cfg := testConfig()
	cfg.MaxPartialRequests = 4 << 20
	_, address = listen(t, cfg, echo{})
	w = dial(t, address)
	w.await("the server's windows", func() bool { return w.window > firstWindowBytes })
	if most := int(w.initial) / prefixBytes * (inbound{}).bytes(); most > cfg.MaxPartialRequests {
		t.Errorf("the empty messages in a window of %d bytes take %d, more than the budget", w.initial, most)
	}
}

// TestLateFramesGetNoAnswer checks that the server resets a stream once, whatever was on its way.
func TestLateFramesGetNoAnswer(t *testing.T) {
	_, address := listen(t, testConfig(), echo{})
	for name, begin := range map[string]func(w *wire, id uint32){
		"too large": func(w *wire, id uint32) {
			w.open(id, false, fieldsOfCall("UnaryCall")...)
			w.WriteData(id, false, []byte{0, 1, 0, 0, 0})
		},
		"unknown method": func(w *wire, id uint32) { w.open(id, false, fieldsOfCall("Unknown")...) },
		"malformed":      func(w *wire, id uint32) { w.open(id, false, without(":scheme")...) },
	} {
		w := dial(t, address)
		for _, id := range []uint32{1, 3} {
			begin(w, id)
			w.await("the reset", func() bool { return w.responseFrames[id].reset != nil })
		}
		late := map[uint32]*answer{}
		for _, id := range []uint32{1, 3} {
			w.WriteData(id, false, []byte("late"))
			late[id] = w.open(id, true, field("x", "trailer"))
		}
		if got := w.finish(w.unary(5, &grpc_testing.SimpleRequest{})).status(); got != "0" {
			t.Errorf("%s: the next call ended with status %s, want 0", name, got)
		}
		for id, a := range late {
			if a.reset != nil {
				t.Errorf("%s: late frames of stream %d got another reset: %v", name, id, *a.reset)
			}
		}
	}
}

// TestStalledCallEndsAtItsDeadline checks calls that wait for the client, not for a handler.
func TestStalledCallEndsAtItsDeadline(t *testing.T) {
	s, address := listen(t, testConfig(), echo{})
	large := message(&grpc_testing.SimpleRequest{ResponseSize: 1_000_000})
	for name, c := range map[string]struct {
		method string
		data   []byte
		ended  bool
	}{
		"no request":            {"UnaryCall", nil, false},
		"a part of the request": {"UnaryCall", large[:prefixBytes+1], false},
		"no end of the request": {"StreamingOutputCall", prefixed(0, nil), false},
		"an unread response":    {"UnaryCall", large, true},
	} {
		w := dial(t, address)
		w.lazy = true
		a := w.open(1, false, fieldsOfCall(c.method, field("grpc-timeout", "30m"))...)
		w.WriteData(1, c.ended, c.data)
		if got := w.finish(a).status(); got != "4" {
			t.Errorf("%s: the call ended with status %s, want 4", name, got)
		}
		if n := s.PartialRequestBytes(); n != 0 {
			t.Errorf("%s: the call still takes %d bytes", name, n)
		}
	}
}
