package play

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/recipes/retry"
)

// fault is a fault in one direction of the connection between two members.
type fault string

const (
	intact fault = ""
	slow   fault = "slow"
	cut    fault = "cut"
)

// slowLink is the delay that a slow link adds to each message.
const slowLink = 300 * time.Millisecond

// pair is one direction between two members, by their names. A member sends its messages only on connections that it
// has opened itself, so a direction consists of the requests of one caller.
type pair struct{ from, to string }

// LinkView is one direction of the connection between two members.
type LinkView struct {
	From  string `json:"from"`
	To    string `json:"to"`
	Bytes int    `json:"bytes"` // since the last moment
	Fault fault  `json:"fault,omitempty"`
}

// changeLink changes the fault of one direction.
func (p *Playground) changeLink(from *node, a action) error {
	to, err := p.find(a.To)
	story, known := map[fault]string{
		intact: "Messages from %s reach %s again.",
		slow:   "Messages from %s to %s take " + fmt.Sprint(slowLink.Milliseconds()) + " ms longer.",
		cut:    "Messages from %s do not reach %s now.",
	}[a.Fault]
	switch {
	case err != nil:
		return err
	case to == from:
		return fmt.Errorf("%s has no link to itself", from.Name)
	case !known:
		return fmt.Errorf("a link can be %q or %q, not %q", slow, cut, a.Fault)
	case runtime.GOOS != "linux":
		return errors.New("only on Linux can the playground tell who has opened a connection, and so cut a link")
	}
	p.locked(func() { p.faults[pair{from.Name, to.Name}] = a.Fault })
	p.record.addEvent(act, story, from.Name, to.Name)
	return nil
}

// open starts the proxy through which all others reach a member. It records the Raft messages that pass.
func (p *Playground) open(n *node) (*local.Proxy, error) {
	host := func(url string) string { return strings.TrimPrefix(url, "http://") }
	return local.StartProxyAt(host(n.PeerURL), host(n.PeerListen), func(ctx context.Context, target io.Writer, caller net.Conn) {
		l := &link{p: p, ctx: ctx, pair: pair{to: n.Name}, caller: caller, target: target}
		p.spawn(l.findCaller)

		in := bufio.NewReaderSize(l, 32<<10)
		tap(in, func(m *raftpb.Message) { p.locked(func() { p.traffic.note(n.Name, m) }) })
		_, _ = io.Copy(io.Discard, in) // reading forwards the rest, until the connection ends
	})
}

// link reads the requests of one connection to a member, with the fault of their direction. The member gets them at the
// next Read, so a message is recorded before its answer.
type link struct {
	p      *Playground
	pair                   // from is empty until findCaller has ended; guarded by Playground.mu
	ctx    context.Context // of the connection
	caller net.Conn
	target io.Writer
	unsent []byte
}

func (l *link) Read(b []byte) (int, error) {
	if _, err := l.target.Write(l.unsent); err != nil {
		return 0, err
	}
	n, err := l.caller.Read(b)
	l.unsent = append(l.unsent[:0], b[:n]...)
	for l.fault() == cut && l.ctx.Err() == nil {
		retry.Sleep(l.ctx, pollInterval)
	}
	if l.fault() == slow {
		retry.Sleep(l.ctx, slowLink)
	}
	l.p.locked(func() { l.p.sent[l.pair] += n })
	if err != nil {
		return n, err
	}
	return n, l.ctx.Err()
}

// fault returns the fault of the connection. One whose caller is not known yet counts as cut if it may be so.
func (l *link) fault() fault {
	l.p.mu.Lock()
	defer l.p.mu.Unlock()
	if l.from != "" {
		return l.p.faults[l.pair]
	}

	for direction, f := range l.p.faults {
		if direction.to == l.to && f == cut {
			return cut
		}
	}
	return intact
}

// findCaller sets from. That takes seconds on a busy machine. If the messages waited for it, the members would give up
// and connect again, and never elect a leader.
func (l *link) findCaller() {
	for ; l.ctx.Err() == nil; retry.Sleep(l.ctx, time.Second) {
		if from := l.p.callerOf(l.caller); from != "" {
			l.p.locked(func() { l.from = from })
			return
		}
	}
}

// callerOf returns the name of the member that has opened a connection, or "". The kernel lists sockets by inode, and the
// open files of a process name the inodes; see proc(5).
func (p *Playground) callerOf(conn net.Conn) string {
	sockets, _ := os.ReadFile("/proc/net/tcp") // only Linux has it
	socket := findSocket(string(sockets), conn.RemoteAddr().(*net.TCPAddr).Port, conn.LocalAddr().(*net.TCPAddr).Port)

	for _, m := range p.currentView() {
		files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", m.PID)) // the pattern is well formed
		for _, file := range files {
			if target, err := os.Readlink(file); err == nil && target == socket {
				return m.Name
			}
		}
	}
	return ""
}

// findSocket returns the name of the socket with these ports in the table of /proc/net/tcp, or "".
func findSocket(table string, localPort, remotePort int) string {
	const localColumn, remoteColumn, inodeColumn = 1, 2, 9
	local, remote := fmt.Sprintf(":%04X", localPort), fmt.Sprintf(":%04X", remotePort)

	for line := range strings.Lines(table) {
		if !strings.Contains(line, local) {
			continue // much cheaper than splitting each of many thousand lines
		}
		f := strings.Fields(line)
		isOpen := len(f) > inodeColumn && f[inodeColumn] != "0"
		if isOpen && strings.HasSuffix(f[localColumn], local) && strings.HasSuffix(f[remoteColumn], remote) {
			return "socket:[" + f[inodeColumn] + "]"
		}
	}
	return ""
}

// links returns all directions between members. The caller holds mu.
func (p *Playground) links() []LinkView {
	all := []LinkView{} // not nil, so that JSON has a list even without links
	for _, from := range p.nodes {
		for _, to := range p.nodes {
			if d := (pair{from.Name, to.Name}); from != to {
				all = append(all, LinkView{From: d.from, To: d.to, Bytes: p.sent[d], Fault: p.faults[d]})
			}
		}
	}
	return all
}
