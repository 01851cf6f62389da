package main

import (
	"context"
	"net"
	"os"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/coordd/coorddtest"
)

// startStuckMember returns the endpoint of a server that accepts connections and answers no call, like a member that
// waits for its disk.
func startStuckMember(t *testing.T) (endpoint string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		<-stream.Context().Done()
		return context.Cause(stream.Context())
	}))
	go server.Serve(l)
	t.Cleanup(server.Stop)
	return "http://" + l.Addr().String()
}

// TestLockCommandsBesideAStuckMember checks that an operator can see and break locks, and use brakes, while the first
// endpoint answers nothing.
func TestLockCommandsBesideAStuckMember(t *testing.T) {
	t.Parallel()
	x := &tool{coordctl(t), startStuckMember(t) + "," + coorddtest.Start(t)}
	holder := x.start(t, "lock", "report", "--etcd-layout=false")
	holder.line(t)
	for _, args := range [][]string{
		{"locks"},
		{"locks", "break", "report", "--force", "--reason", "it hangs"},
		{"semaphore", "limit", "builders", "0"},
		{"barrier", "hold", "schema"},
	} {
		if b := x.start(t, append([]string{"--command-timeout", "30s"}, args...)...); b.end(t) != 0 {
			t.Errorf("coordctl %q fails: %s", args, b.stderr.String())
		}
	}
	if code := holder.end(t); code != 1 {
		t.Errorf("the holder of the broken lock exits with %d, want 1: %s", code, holder.stderr.String())
	}
}

func TestListenerBesideAStuckMember(t *testing.T) {
	t.Parallel()
	healthy := &tool{coordctl(t), coorddtest.Start(t)}
	listener := (&tool{healthy.program, startStuckMember(t) + "," + healthy.endpoint}).start(t, "elect", "--listen", "scheduler")
	for _, proposal := range []string{"first", "second"} {
		leader := healthy.start(t, "elect", "scheduler", proposal)
		if key, value := listener.line(t), listener.line(t); value != proposal {
			t.Errorf("the listener printed %q and %q, want the proposal %q", key, value, proposal)
		}
		leader.line(t)
		if err := leader.Process.Signal(os.Interrupt); err != nil {
			t.Fatal(err)
		}
		leader.end(t)
	}
}

// TestBrakesOnAFullEtcd checks the commands that need no space, although etcd grants them no lease.
func TestBrakesOnAFullEtcd(t *testing.T) {
	t.Parallel()
	x, _, c := locker(t)
	holder := x.start(t, "lock", "report", "--etcd-layout=false")
	holder.line(t)
	if b := x.start(t, "barrier", "hold", "schema"); b.end(t) != 0 {
		t.Fatal(b.stderr.String())
	}
	full := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: 1}
	if _, err := pb.NewMaintenanceClient(c.ActiveConnection()).Alarm(t.Context(), full); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{
		{"locks", "break", "report", "--force", "--reason", "it hangs"}, {"barrier", "release", "schema"}, {"barrier", "wait", "schema"},
	} {
		if b := x.start(t, args...); b.end(t) != 0 {
			t.Errorf("coordctl %q fails: %s", args, b.stderr.String())
		}
	}
	if code := holder.end(t); code != 1 {
		t.Errorf("the holder of the broken lock exits with %d, want 1", code)
	}
}
