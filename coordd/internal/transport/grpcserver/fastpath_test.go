package grpcserver

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// TestFastHandler checks the three ways of a FastHandler: it answers at once, leaves the answer to a task, or runs a handler that
// waits. The client must see no difference.
func TestFastHandler(t *testing.T) {
	s := New(testConfig())
	grpc_testing.RegisterTestServiceServer(s, echo{})
	later := make(chan func(), 100)
	s.SetFastHandler(grpc_testing.TestService_UnaryCall_FullMethodName, func(c *Call, request []byte) {
		r := new(grpc_testing.SimpleRequest)
		if err := s.Decode(request, r); err != nil {
			c.Respond(nil, err)
			return
		}
		response := &grpc_testing.SimpleResponse{Payload: payload(int(r.ResponseSize)), Username: string(r.Payload.GetBody())}
		switch r.ResponseStatus.GetMessage() {
		case "later":
			later <- c.NewTask(func() { c.Respond(response, nil) }).Wake
		case "wait":
			c.Run(func(ctx context.Context) (any, error) {
				<-ctx.Done()
				return nil, ctx.Err()
			})
		case "fail":
			c.Respond(nil, status.Error(codes.NotFound, "nothing"))
		default:
			c.Respond(response, nil)
		}
	})
	address := serve(t, s)
	go func() {
		for f := range later {
			f()
		}
	}()
	t.Cleanup(func() { close(later) })

	c := client(t, address)
	for _, how := range []string{"", "later"} {
		for _, size := range []int{0, 10, 10_000, 1_000_000} {
			m, err := c.UnaryCall(within(t), &grpc_testing.SimpleRequest{ResponseSize: int32(size), Payload: payload(size), ResponseStatus: &grpc_testing.EchoStatus{Message: how}})
			if err != nil || len(m.Payload.GetBody()) != size || len(m.Username) != size {
				t.Errorf("a call %q with %d bytes failed or was changed: %v", how, size, err)
			}
		}
	}
	_, err := c.UnaryCall(within(t), &grpc_testing.SimpleRequest{ResponseStatus: &grpc_testing.EchoStatus{Message: "fail"}})
	if status.Code(err) != codes.NotFound {
		t.Errorf("a failing call returned %v, want NotFound", err)
	}
	w := dial(t, address)
	w.open(1, false, fieldsOfCall("UnaryCall", field("grpc-timeout", "1m"))...)
	w.WriteData(1, true, message(&grpc_testing.SimpleRequest{ResponseStatus: &grpc_testing.EchoStatus{Message: "wait"}}))
	if got := w.finish(w.responseFrames[1]).status(); got != "4" {
		t.Errorf("at the deadline, the call ended with status %s, want 4", got)
	}
	w.open(3, false, fieldsOfCall("UnaryCall")...)
	w.WriteData(3, true, prefixed(0, []byte{0xff}))
	if got := w.finish(w.responseFrames[3]).status(); got != "13" {
		t.Errorf("an invalid request ended with status %s, want 13", got)
	}
}

// TestFastReceiver checks that each message of a stream is answered once and in order, by the FastReceiver or the
// handler, even if the handler also sends large messages from another goroutine.
func TestFastReceiver(t *testing.T) {
	const count = 5000
	var quicks atomic.Int64
	_, address := listen(t, testConfig(), scripted{duplex: func(s duplex) error {
		large := make(chan struct{}, 1)
		ReplyOf(s.Context()).SetFastReceiver(func(message []byte) proto.Message {
			r := new(grpc_testing.StreamingOutputCallRequest)
			if err := proto.Unmarshal(message, r); err != nil || r.ResponseStatus != nil {
				return nil // the handler answers
			}
			if quicks.Add(1)%100 == 0 {
				select {
				case large <- struct{}{}:
				default:
				}
			}
			return &grpc_testing.StreamingOutputCallResponse{Payload: r.Payload}
		})
		var sends sync.Mutex
		send := func(m *grpc_testing.StreamingOutputCallResponse) error {
			sends.Lock()
			defer sends.Unlock()
			return s.Send(m)
		}
		over := make(chan error)
		go func() {
			var err error
			for range large {
				err = errors.Join(err, send(&grpc_testing.StreamingOutputCallResponse{PeerSocketAddress: string(make([]byte, 100_000))}))
			}
			over <- err
		}()
		for {
			r, err := s.Recv()
			if err == nil {
				err = send(&grpc_testing.StreamingOutputCallResponse{Payload: r.Payload})
			}
			if err != nil {
				close(large)
				return errors.Join(<-over, notEOF(err))
			}
		}
	}})
	s, err := client(t, address).FullDuplexCall(within(t))
	if err != nil {
		t.Fatal(err)
	}
	ahead := make(chan struct{}, 10) // unanswered messages; the limit lets the handler catch up
	go func() {
		for i := range count {
			ahead <- struct{}{}
			r := &grpc_testing.StreamingOutputCallRequest{Payload: payload(1 + i%100)}
			if i%10 == 0 {
				r.ResponseStatus = &grpc_testing.EchoStatus{}
			}
			if s.Send(r) != nil {
				return // Recv returns the reason
			}
		}
		s.CloseSend()
	}()
	got := 0
	for {
		m, err := s.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatalf("after %d answers: %v", got, err)
		}
		if m.Payload == nil {
			continue
		}
		if size := len(m.Payload.Body); size != 1+got%100 {
			t.Fatalf("answer %d belongs to another message: %d bytes", got, size)
		}
		got++
		<-ahead
	}
	if n := quicks.Load(); got != count || n > count*9/10 {
		t.Errorf("%d of %d messages were answered, %d of them quickly", got, count, n)
	}
}

func notEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}
