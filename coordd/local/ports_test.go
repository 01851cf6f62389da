package local

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"sync"
	"testing"
)

// childVariable marks the second process of TestTakePorts.
const childVariable = "COORDD_PORTS_CHILD"

// TestTakePorts checks that searches from the same offset return different ports, in this process and in another.
func TestTakePorts(t *testing.T) {
	const at = 4321
	if os.Getenv(childVariable) != "" {
		taken, err := takePorts(10, at)
		if err != nil {
			t.Fatal(err)
		}
		if err := json.NewEncoder(os.Stdout).Encode(taken); err != nil {
			t.Fatal(err)
		}
		return
	}
	one, err := takePorts(10, at)
	if err != nil {
		t.Fatal(err)
	}
	two, err := takePorts(10, at)
	if err != nil {
		t.Fatal(err)
	}

	child := exec.Command(os.Args[0], "-test.run=^TestTakePorts$")
	child.Env = append(os.Environ(), childVariable+"=1")
	out, err := child.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	var other []int
	if err := json.NewDecoder(out).Decode(&other); err != nil {
		t.Fatal(err)
	}
	if err := child.Wait(); err != nil {
		t.Fatal(err)
	}
	all := slices.Concat(one, two, other)
	slices.Sort(all)
	if len(slices.Compact(all)) != 30 {
		t.Errorf("take returned a port twice: %d, %d and %d", one, two, other)
	}
	l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", one[0]))
	if err != nil {
		t.Fatalf("a server cannot listen at a taken port: %v", err)
	}
	defer l.Close()
	if isFree(one[0]) {
		t.Error("isFree reports true for a port on which a server listens")
	}
}

// TestTakenPortsAreFreeWhileChildrenStart: a child has copies of all sockets until its exec.
func TestTakenPortsAreFreeWhileChildrenStart(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	var starting sync.WaitGroup
	defer starting.Wait()
	defer stop()
	starting.Go(func() {
		for ctx.Err() == nil {
			if err := exec.Command("true").Run(); err != nil {
				t.Error(err)
				return
			}
		}
	})
	for range 300 {
		ports, err := TakePorts(1)
		if err != nil {
			t.Fatal(err)
		}
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", ports[0]))
		if err != nil {
			t.Fatal(err)
		}
		l.Close()
	}
}
