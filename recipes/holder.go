package recipes

import (
	"cmp"
	"os"
	"time"

	"github.com/coordd/coordd/recipes/internal/keys"
)

// Holder is for showing people who holds or waits. It is part of a [Place], and what [Hold.Asker] returns.
type Holder struct {
	Host     string    `json:"host"`
	PID      int       `json:"pid"`
	Identity string    `json:"identity"`
	Reason   string    `json:"reason,omitempty"`
	Since    time.Time `json:"since"`            // when it began to wait, by the wall clock of Host
	Weight   int64     `json:"weight,omitempty"` // semaphores: the requested weight
	Limit    int64     `json:"limit,omitempty"`  // semaphores: the holder's own limit, if it has kept to a lower one than the stored
	Slots    string    `json:"slots,omitempty"`  // semaphores: the slots held, as "0-2,7"
	Item     string    `json:"item,omitempty"`   // queues: the claimed item
	// BothLayouts says that a lock's holder or waiter is also in the queue of etcd's locks, or that a candidate must
	// also win the election in etcd's layout.
	BothLayouts bool `json:"both_layouts,omitempty"`
}

// String returns h as one line of JSON.
func (h Holder) String() string { return keys.JSON(h) }

// holderOf returns the session's owner as the Holder of an attempt that begins now.
func holderOf(s *Session, reason string) keys.Holder {
	return keys.Holder{Host: s.host, PID: os.Getpid(), Identity: s.options.Identity, Reason: reason, Since: time.Now().UTC()}
}

// holder returns the Holder of an acquisition that begins now.
func (o *object) holder() keys.Holder {
	who := holderOf(o.session, o.reason)
	if o.call != nil {
		who.Identity = cmp.Or(o.call.identity, who.Identity)
	}
	return who
}
