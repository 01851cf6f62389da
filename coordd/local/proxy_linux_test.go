package local

import (
	"fmt"
	"sync"
	"testing"
)

// A restarted member gets its proxy at the old address, while the end of its last process closes the old proxy too.
func TestClosedProxyFreesItsPort(t *testing.T) {
	ports, err := TakePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	var others sync.WaitGroup
	defer others.Wait()
	for range 100 {
		p, err := StartProxyAt(fmt.Sprintf("127.0.0.1:%d", ports[0]), "", nil)
		if err != nil {
			t.Fatal(err)
		}
		inherited, err := p.listener.File() // as by a child process before its exec
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { inherited.Close() })
		others.Go(p.Close)
		p.Close()
	}
}
