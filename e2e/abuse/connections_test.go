//go:build long

package abuse

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"github.com/coordd/coordd/e2e/testenv"
)

// TestConnections opens many connections that are idle, incomplete or short.
func TestConnections(t *testing.T) {
	n := strength(1000, 10_000)
	s := besiege(t, "--max-connections-per-address", fmt.Sprint(n+100))
	for _, a := range []struct {
		name, begin string
	}{
		{"silent", ""},
		{"half a preface", "PRI * HT"},
		{"half a request", "GET /health HTTP/1.1\r\nX: "},
		{"half a hello", "\x16\x03\x01\x02\x00\x01"},
		{"idle HTTP/2", http2.ClientPreface + "\x00\x00\x00\x04\x00\x00\x00\x00\x00"},
		{"idle HTTP/1", "GET /health HTTP/1.1\r\nHost: x\r\n\r\n"},
		{"body without end", "POST /v3/kv/range HTTP/1.1\r\nHost: x\r\nContent-Length: 100000\r\n\r\n{"},
	} {
		t.Run(a.name, func(t *testing.T) {
			s.endure(t, int64(n)*128<<10, func(t *testing.T) func() {
				var conns []net.Conn
				for range n {
					conn, err := net.DialTimeout("tcp", s.address(), waitTimeout)
					if err != nil {
						t.Fatal(err)
					}
					sendUnchecked(conn, a.begin)
					conns = append(conns, conn)
				}
				return closeAll(conns)
			})
		})
	}
	t.Run("come and go", func(t *testing.T) {
		s.endure(t, 64*mib, func(t *testing.T) func() {
			for range strength(1000, 50_000) {
				conn, err := net.DialTimeout("tcp", s.address(), waitTimeout)
				if err != nil {
					t.Fatal(err)
				}
				sendUnchecked(conn, http2.ClientPreface)
				testenv.Must(t, conn.(*net.TCPConn).SetLinger(0))
				conn.Close()
			}
			return func() {}
		})
	})
}

// TestConnectionsOfOneAddress checks that an address cannot open more connections than its share, and that other
// addresses are served.
func TestConnectionsOfOneAddress(t *testing.T) {
	s := besiege(t, "--max-connections", "100")
	s.endure(t, noise, func(t *testing.T) func() {
		var conns []net.Conn
		for range 200 {
			conn := from(t, 2, s.address())
			sendUnchecked(conn, http2.ClientPreface)
			conns = append(conns, conn)
		}
		refused := 0
		for _, conn := range conns[100:] {
			conn.SetReadDeadline(time.Now().Add(waitTimeout))
			if _, err := io.Copy(io.Discard, conn); !errors.Is(err, os.ErrDeadlineExceeded) {
				refused++
			}
		}
		if refused != 100 {
			t.Errorf("the member refused %d of 100 connections above the limit of an address", refused)
		}
		if !strings.Contains(s.get(t, "/health"), "true") {
			t.Error("the member does not serve another address")
		}
		return closeAll(conns)
	})
}

// TestSlowLoris checks that the member closes connections whose requests arrive one byte at a time.
func TestSlowLoris(t *testing.T) {
	s := besiege(t)
	s.endure(t, noise, func(t *testing.T) func() {
		var conns []net.Conn
		requests := []string{http2.ClientPreface, "GET /health HTTP/1.1\r\nHost: x\r\n" + strings.Repeat("X: y\r\n", 100)}
		if *full { // half a minute is allowed for a body
			requests = append(requests, "POST /v3/kv/range HTTP/1.1\r\nHost: x\r\nContent-Length: 1000\r\n\r\n"+strings.Repeat(" ", 1000))
		}
		var drips sync.WaitGroup
		for _, request := range requests {
			conn := dial(t, s.address())
			conns = append(conns, conn)
			drips.Go(func() { drip(t, conn, request) })
		}
		drips.Wait()
		return closeAll(conns)
	})
}

// drip sends a request one byte at a time, until the server closes the connection.
func drip(t *testing.T, conn net.Conn, request string) {
	gone := make(chan struct{})
	go func() {
		_, _ = io.Copy(io.Discard, conn) // ends with the connection
		close(gone)
	}()
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	deadline := time.After(waitTimeout)
	for at := 0; ; {
		select {
		case <-gone:
			return
		case <-deadline:
			t.Errorf("the member does not close a connection that slowly sends %.20q…", request)
			return
		case <-tick.C:
			if at < len(request) {
				sendUnchecked(conn, request[at:at+1])
				at++
			}
		}
	}
}
