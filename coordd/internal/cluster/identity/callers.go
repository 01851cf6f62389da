package identity

import (
	"slices"
	"sync"
	"time"

	"github.com/coordd/coordd/proto/coordpb"
)

const (
	// maxCallers bounds the URLs that a machine remembers, and those that it follows in one probe.
	maxCallers = 32
	// callerLifetime is how long a URL is remembered. A member that looks for the others calls much more often.
	callerLifetime = 30 * time.Second
)

// Callers remembers where the members are that have called a machine. Members that have moved may know no address of each
// other, but they all call the listed ones. The zero value is ready, and safe for concurrent use.
type Callers struct {
	mu     sync.Mutex
	recent []call // the newest is last
}

type call struct {
	url string
	at  time.Time
}

// Exchange notes a caller, which may be nil, and returns the URLs of all recent ones.
func (c *Callers) Exchange(now time.Time, caller *coordpb.Machine) (urls []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if caller.GetLogId() != 0 && len(caller.GetPeerUrls()) > 0 {
		url := caller.GetPeerUrls()[0]
		c.recent = slices.DeleteFunc(c.recent, func(old call) bool { return old.url == url })
		c.recent = append(c.recent, call{url, now})
	}
	c.recent = slices.DeleteFunc(c.recent, func(old call) bool { return now.Sub(old.at) > callerLifetime })
	c.recent = c.recent[max(0, len(c.recent)-maxCallers):]
	for _, one := range c.recent {
		urls = append(urls, one.url)
	}
	return urls
}
