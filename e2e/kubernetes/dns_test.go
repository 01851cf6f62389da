//go:build long

package kubernetes

import (
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"
)

// cachedFor is how long the name server repeats an answer, as caches do. So a new name resolves late, and an old address stays.
const cachedFor = 3 * time.Second

// serveDNS runs a name server until the test ends. lookup returns the IPv4 addresses of a name; none if it does not exist.
func serveDNS(t *testing.T, conn net.PacketConn, lookup func(name string) []string) {
	var serving sync.WaitGroup
	t.Cleanup(func() { conn.Close(); serving.Wait() })
	serving.Go(func() {
		cache, asked := map[string][]string{}, map[string]time.Time{}
		for packet := make([]byte, 1500); ; {
			size, from, err := conn.ReadFrom(packet)
			if err != nil {
				return
			}
			var m dnsmessage.Message
			if m.Unpack(packet[:size]) != nil || len(m.Questions) != 1 {
				continue
			}
			name := strings.TrimSuffix(m.Questions[0].Name.String(), ".")
			if time.Since(asked[name]) > cachedFor {
				cache[name], asked[name] = lookup(name), time.Now()
			}
			if reply, err := answer(m.ID, m.Questions[0], cache[name]).Pack(); err == nil {
				_, _ = conn.WriteTo(reply, from) // the client asks again if this fails
			}
		}
	})
}

func answer(id uint16, q dnsmessage.Question, addresses []string) *dnsmessage.Message {
	m := &dnsmessage.Message{
		Header: dnsmessage.Header{ID: id, Response: true, Authoritative: true}, Questions: []dnsmessage.Question{q},
	}
	if len(addresses) == 0 {
		m.RCode = dnsmessage.RCodeNameError
	}
	if q.Type != dnsmessage.TypeA {
		return m
	}
	for _, address := range addresses {
		m.Answers = append(m.Answers, dnsmessage.Resource{
			Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class},
			Body:   &dnsmessage.AResource{A: netip.MustParseAddr(address).As4()},
		})
	}
	return m
}
