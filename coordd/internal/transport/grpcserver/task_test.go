package grpcserver

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/interop/grpc_testing"
)

// taskStreams serves streams whose tasks call run. It passes each task to the test.
func taskStreams(run func(s duplex) error) (_ scripted, tasks chan *Task) {
	tasks = make(chan *Task)
	return scripted{duplex: func(s duplex) error {
		ctx, end := context.WithCancelCause(s.Context())
		tasks <- ReplyOf(ctx).NewTask(func() {
			if err := run(s); err != nil {
				end(err)
			}
		})
		<-ctx.Done()
		return context.Cause(ctx)
	}}, tasks
}

// TestTaskRunsAfterEachWake checks that a task runs after the last call of Wake, and never twice at a time.
func TestTaskRunsAfterEachWake(t *testing.T) {
	var running, woken, seen atomic.Int64
	service, tasks := taskStreams(func(duplex) error {
		if running.Add(1) > 1 {
			t.Error("the task runs twice at a time")
		}
		now := woken.Load()
		running.Add(-1)
		seen.Store(now)
		return nil
	})
	server, address := listen(t, testConfig(), service)
	ctx := within(t)
	for _, c := range []grpc_testing.TestServiceClient{client(t, address), grpc_testing.NewTestServiceClient(server.InProcess(nil, nil))} {
		if _, err := c.FullDuplexCall(ctx); err != nil {
			t.Fatal(err)
		}
		task := <-tasks
		for range 10_000 {
			n := woken.Add(1)
			task.Wake()
			for n%100 == 0 && seen.Load() < n {
				if ctx.Err() != nil {
					t.Fatal("the task did not run after Wake")
				}
				runtime.Gosched()
			}
		}
	}
}

// TestTasksGoOn checks that a task that waits, for its client or for something else, does not delay the tasks of other
// streams on the same connection.
func TestTasksGoOn(t *testing.T) {
	stuck, release := make(chan struct{}, 1), make(chan struct{})
	var waits atomic.Bool
	service, tasks := taskStreams(func(s duplex) error {
		if waits.CompareAndSwap(true, false) {
			ReplyOf(s.Context()).MayWait()
			stuck <- struct{}{}
			<-release
		}
		return s.Send(&grpc_testing.StreamingOutputCallResponse{Payload: payload(1000)})
	})
	_, address := listen(t, testConfig(), service)
	w := dial(t, address, http2.Setting{ID: http2.SettingInitialWindowSize, Val: 0})
	w.lazy = true
	calls := map[uint32]*Task{}
	for id := uint32(1); id <= 5; id += 2 {
		w.open(id, false, fieldsOfCall("FullDuplexCall")...)
		calls[id] = <-tasks
	}
	w.WriteWindowUpdate(3, 1<<20)
	w.WriteWindowUpdate(5, 1<<20)
	waits.Store(true)
	calls[3].Wake()
	<-stuck
	calls[1].Wake() // the client does not let it send
	for n := 1; n <= 50; n++ {
		calls[5].Wake()
		w.await("a message of the third stream", func() bool {
			all, err := messages(w.responseFrames[5].data)
			return err == nil && len(all) == n
		})
	}
	if len(w.responseFrames[1].data)+len(w.responseFrames[3].data) > 0 {
		t.Error("a stream that must wait sent a message")
	}
	close(release)
	w.WriteWindowUpdate(1, 1<<20)
	w.await("the messages of the others", func() bool { return len(w.responseFrames[1].data) > 1000 && len(w.responseFrames[3].data) > 1000 })
}
