package sim

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/coordd/internal/api/etcdapi"
	"github.com/coordd/coordd/coordd/internal/cluster/address"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/proto/coordpb"
)

// naming is how --join names the listed machines.
type naming int

const (
	byAddress naming = iota // whoever has one of the first addresses is listed
	byName                  // each of the first machines has a name in DNS
	byOneName               // one name has the addresses of all of them
)

var errNoAnswer = errors.New("no answer")

func urlOf(host string) string { return "http://" + host + ":2380" }

func (w *joinWorld) freshIP() netip.Addr {
	w.lastIP = w.lastIP.Next()
	return w.lastIP
}

func (h *host) dnsName() string {
	if h.world.naming == byOneName {
		return "fleet.example"
	}
	return fmt.Sprintf("seed%d.example", h.number)
}

func (w *joinWorld) makeList() {
	for _, h := range w.hosts[:listed] {
		if w.naming == byAddress {
			w.list = append(w.list, urlOf(h.ip.String()))
		} else {
			w.list = slices.Compact(append(w.list, urlOf(h.dnsName())))
		}
	}
}

func (h *host) isListed() bool {
	if h.world.naming == byAddress {
		return slices.Contains(h.world.list, urlOf(h.ip.String()))
	}
	return h.number <= listed
}

// publishNames gives DNS the present addresses of the listed machines. Each arrives after its own delay.
func (w *joinWorld) publishNames() {
	for _, h := range w.hosts[:listed] {
		w.after(between(w.random, 0, oneOf(w.random, 0, 30*time.Second)), func() { h.published = h.ip })
	}
}

// lookUp returns the addresses of a name, in an order that changes all the time.
func (w *joinWorld) lookUp(name string) (ips []netip.Addr) {
	for i := range listed {
		if h := w.hosts[(i+int(w.now/time.Millisecond))%listed]; h.dnsName() == name && h.published.IsValid() {
			ips = append(ips, h.published)
		}
	}
	return ips
}

// resolver is the [address.Network] of a machine. Several goroutines may call it, so it draws no random numbers.
type resolver struct {
	address.Network // the other methods find the own address, which a simulated machine knows
	host            *host
}

func (r resolver) Hostname() string       { return r.host.name() }
func (r resolver) Has(ip netip.Addr) bool { return ip == r.host.ip }

func (r resolver) Lookup(_ context.Context, name string) ([]netip.Addr, error) {
	if ips := r.host.world.lookUp(name); len(ips) > 0 {
		return ips, nil
	}
	return nil, errors.New("no such host")
}

// delay returns the time that a message takes.
func (w *joinWorld) delay() time.Duration { return between(w.random, 0, 5*time.Millisecond) }

// travel makes the running task wait for a message.
func (d *daemon) travel() { d.sleep(d.ctx, d.world.delay()) }

// reaches reports whether another process runs on the same side of a partition.
func (d *daemon) reaches(other *daemon) bool {
	return other != nil && !other.ended && other.failure == nil && d.side == other.side
}

// dial returns the process that accepts a connection to a URL, or nil.
func (d *daemon) dial(url string) *daemon {
	name := strings.TrimSuffix(strings.TrimPrefix(url, "http://"), ":2380")
	ips := d.world.lookUp(name)
	if ip, err := netip.ParseAddr(name); err == nil {
		ips = append(ips, ip)
	}
	for _, ip := range ips {
		for _, h := range d.world.hosts {
			if h.ip == ip && d.reaches(h.daemon) {
				return h.daemon
			}
		}
	}
	return nil
}

// call runs a handler in another process, and makes the running task wait for its result.
func (d *daemon) call(other *daemon, handle func() error) error {
	p, err := d.world.current, errNoAnswer
	p.wait(func(resume func()) {
		p.after(2*requestTimeout, resume)
		other.task(func() {
			defer p.after(d.world.delay(), resume) // also if the other process ends
			other.travel()
			if result := handle(); other.reaches(d) {
				err = result
			}
		})
	})
	return err
}

// meet is [peer.Handshake]. A silent machine makes the other answers old.
func (d *daemon) meet(ctx context.Context, urls []string, r *coordpb.MembersRequest) (answers []peer.HandshakeResult) {
	var wait time.Duration
	for _, m := range member.At(urls) {
		d.travel()
		a := peer.HandshakeResult{From: m}
		if a.Response, a.Err = d.dial(m.Name).answer(ctx, r); a.Err != nil {
			wait = storage.AskTimeout
		}
		answers = append(answers, a)
	}
	d.sleep(ctx, wait)
	return answers
}

func (d *daemon) answer(ctx context.Context, r *coordpb.MembersRequest) (*coordpb.MembersResponse, error) {
	switch {
	case d == nil || d.data == nil:
		return nil, errNoAnswer
	case d.search != nil:
		return d.search.Members(ctx, r)
	case d.data.Waits:
		return d.data.Answer(r, false), nil
	}
	return d.presence.AnswerMembers(r), nil
}

// Members is that of [identity.Network].
func (d *daemon) Members(ctx context.Context, urls []string, r *coordpb.MembersRequest) (answers []*coordpb.MembersResponse, _ map[string]string) {
	for _, a := range d.meet(ctx, urls, r) {
		answers = append(answers, a.Response)
	}
	return answers, nil
}

// Replace is that of [identity.Network].
func (d *daemon) Replace(ctx context.Context, urls []string, r *coordpb.MemberReplaceRequest) (*coordpb.MemberReplaceResponse, error) {
	err := errNoAnswer
	for _, url := range urls {
		other := d.dial(url)
		if other == nil || other.node == nil || other.data.ClusterID != r.GetClusterId() || other.data.MemberID == r.GetId() {
			continue
		}
		replacer := etcdapi.Replacer{
			Store: other.data.Store, MemberID: other.data.MemberID, ActiveSince: other.ActiveSince, Now: time.Now,
			ReadIndex: other.node.ReadIndex, ProposeConfChange: other.node.ProposeConfChange, Add: other.addMember,
		}
		var id uint64
		if err = d.call(other, func() (err error) {
			id, err = replacer.Replace(ctx, r.GetId(), r.GetPeerUrls(), r.GetMoved())
			return err
		}); err == nil {
			d.world.counts["members replaced after a move"]++
			return &coordpb.MemberReplaceResponse{Id: id}, nil
		}
	}
	return nil, err
}
