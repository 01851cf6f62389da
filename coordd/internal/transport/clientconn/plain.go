package clientconn

import (
	"maps"
	"net"
	"slices"
	"sync"
	"time"
)

// maxPlainHosts bounds what PlainHosts remembers: anybody can connect.
const maxPlainHosts = 32

// PlainHosts are hosts that connect without TLS. The zero value is ready, and its methods may be called concurrently.
type PlainHosts struct {
	mu   sync.Mutex
	open map[net.Conn]string  // has the host
	seen map[string]time.Time // when a host last had a connection
}

// add does nothing for nil.
func (p *PlainHosts) add(conn net.Conn) {
	if p == nil {
		return
	}
	host, _, err := net.SplitHostPort(conn.RemoteAddr().String())
	if err != nil {
		host = "a local socket"
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.open == nil {
		p.open, p.seen = map[net.Conn]string{}, map[string]time.Time{}
	}
	p.open[conn] = host
}

// Update notes the hosts that have had a connection since the last call, and forgets those that have had none for
// a while. It must be called regularly.
func (p *PlainHosts) Update(now time.Time, forgetAfter time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.seen, func(_ string, at time.Time) bool { return now.Sub(at) > forgetAfter })
	for conn, host := range p.open {
		if _, known := p.seen[host]; known || len(p.seen) < maxPlainHosts {
			p.seen[host] = now
		}
		if IsClosed(conn) {
			delete(p.open, conn)
		}
	}
}

// List returns the hosts in order. Of many, it returns some.
func (p *PlainHosts) List() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Sorted(maps.Keys(p.seen))
}

// Connected is List for the hosts that have a connection now.
func (p *PlainHosts) Connected() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	hosts := map[string]bool{}
	for conn, host := range p.open {
		if len(hosts) < maxPlainHosts && !hosts[host] && !IsClosed(conn) {
			hosts[host] = true
		}
	}
	return slices.Sorted(maps.Keys(hosts))
}
