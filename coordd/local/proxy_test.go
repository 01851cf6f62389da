package local

import (
	"bufio"
	"io"
	"net"
	"testing"
	"time"
)

// echo starts a server that returns every line, and reports each received line.
func echo(t *testing.T) (address string, arrived <-chan string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	lines := make(chan string, 100)
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				for r := bufio.NewReader(c); ; {
					line, err := r.ReadString('\n')
					if err != nil {
						return
					}
					lines <- line
					_, _ = io.WriteString(c, line) // the caller checks it
				}
			}()
		}
	}()
	return l.Addr().String(), lines
}

type caller struct {
	*testing.T
	conn net.Conn
	read *bufio.Reader
}

func call(t *testing.T, p *Proxy) *caller {
	t.Helper()
	c, err := net.Dial("tcp", p.Address())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(time.Minute))
	return &caller{t, c, bufio.NewReader(c)}
}

func (c *caller) say(line string) {
	c.Helper()
	if _, err := io.WriteString(c.conn, line); err != nil {
		c.Fatal(err)
	}
}

func (c *caller) hear(want string) {
	c.Helper()
	if got, err := c.read.ReadString('\n'); got != want || err != nil {
		c.Fatalf("the caller got %q, %v; want %q", got, err, want)
	}
}

func start(t *testing.T) (*Proxy, <-chan string) {
	t.Helper()
	address, arrived := echo(t)
	p, err := StartProxy(address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	return p, arrived
}

func TestProxyPass(t *testing.T) {
	p, _ := start(t)
	c := call(t, p)
	c.say("a\n")
	c.hear("a\n")
}

// TestHold checks that held bytes arrive after the hold has ended.
func TestProxyHold(t *testing.T) {
	p, arrived := start(t)
	c, other := call(t, p), call(t, p)
	c.say("a\n")
	c.hear("a\n")
	<-arrived
	p.Hold(Requests)
	c.say("b\n")
	other.say("c\n")
	p.Hold(Replies) // the requests arrive now, and nothing comes back
	got := map[string]bool{<-arrived: true, <-arrived: true}
	if !got["b\n"] || !got["c\n"] {
		t.Errorf("the server got %v, want b and c", got)
	}
	p.Heal()
	c.hear("b\n")
	other.hear("c\n")
}

func TestProxyReset(t *testing.T) {
	p, _ := start(t)
	c := call(t, p)
	c.say("a\n")
	c.hear("a\n")
	p.Reset()
	if _, err := c.read.ReadString('\n'); err == nil {
		t.Error("the connection is still open")
	}
}

func TestProxyClose(t *testing.T) {
	p, _ := start(t)
	p.Hold(Requests)
	c := call(t, p)
	c.say("a\n")
	p.Close()
	if _, err := c.read.ReadString('\n'); err == nil {
		t.Error("the connection is still open")
	}
}
