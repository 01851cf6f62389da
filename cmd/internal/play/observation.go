package play

import (
	"bytes"
	"context"
	"io"
	"os"
	"regexp"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/recipes/retry"
)

const (
	pollInterval = 150 * time.Millisecond
	// silentAfter is how long a member may give no response before the page shows it as silent.
	silentAfter = 700 * time.Millisecond
)

// role is a member's role in its term.
type role string

const (
	leader    role = "leader"
	follower  role = "follower"
	candidate role = "candidate"
	learner   role = "learner"
	observer  role = "observer" // a machine that is no member
	alone     role = "alone"    // a follower without a known leader
	silent    role = "silent"   // it runs but does not respond
	down      role = "down"
)

// observation is the last known state of a member, from Maintenance.Status and from its log.
type observation struct {
	at                time.Time // time of the last response; zero before the first
	id, leader        uint64
	learner, campaign bool
	listed            uint64 // ID of the member with its PeerURL; known only while the cluster keeps its voters
}

// Limits for the part of a member's log that the page shows. Each moment contains a copy.
const (
	logLines     = 6
	logLineBytes = 160
)

// role returns the role of a machine.
func (s *observation) role(m MemberView) role {
	switch {
	case !m.Process.exists():
		return down
	case time.Since(s.at) > silentAfter:
		return silent
	case s.leader == s.id:
		return leader
	case m.Seat == spare, s.listed != 0 && s.listed != s.id: // or the machine runs without the data of its member
		return observer
	case s.learner:
		return learner
	case s.leader != 0:
		return follower
	case s.campaign:
		return candidate
	}
	return alone
}

// watch polls a member's state and reads its log until the member is removed.
func (p *Playground) watch(n *node) {
	log := tail{name: n.LogFile}
	client, err := newClient(n.ClientURL)
	if err != nil {
		p.record.addEvent(bad, "%v", err)
		return
	}
	defer client.Close()
	conn := client.ActiveConnection()
	for ; n.ctx.Err() == nil; retry.Sleep(n.ctx, pollInterval) {
		lines := log.read()
		ctx, cancel := context.WithTimeout(n.ctx, time.Second)
		status, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
		cancel()
		p.mu.Lock()
		if err != nil {
			conn.ResetConnectBackoff() // a restarted member must become visible at once
		} else {
			n.observed = observation{time.Now(), status.Header.MemberId, status.Leader, status.IsLearner, n.observed.campaign, n.observed.listed}
			n.view.Term, n.view.Index = status.RaftTerm, status.RaftIndex
			p.traffic.names[n.observed.id] = n.Name // it may never get a message
		}
		for _, line := range lines {
			if strings.Contains(line, `"raft state"`) {
				n.observed.campaign = strings.Contains(line, "Candidate ")
			}
		}
		n.view.Log = appendLatest(n.view.Log, logLines, lines...)
		p.mu.Unlock()
	}
}

// tail reads new lines of a log file.
type tail struct {
	name   string
	offset int64
}

// read returns the complete lines that were appended since the last call.
func (t *tail) read() (lines []string) {
	file, err := os.Open(t.name)
	if err != nil {
		return nil // the log does not exist before the first start
	}
	defer file.Close()
	data, _ := io.ReadAll(io.NewSectionReader(file, t.offset, 1<<20)) // the next call reads the rest
	data = data[:bytes.LastIndexByte(data, '\n')+1]
	t.offset += int64(len(data))
	for line := range strings.Lines(string(data)) {
		lines = append(lines, shorten(line))
	}
	return lines
}

var lineStart = regexp.MustCompile(`^time=\S+T(\d\d:\d\d:\d\d\.\d+)\S* level=\S+ msg=`)

// shorten replaces the beginning of a line of coordd's log by the time of day, and cuts off its end.
func shorten(line string) string {
	line = lineStart.ReplaceAllString(strings.TrimSpace(line), "$1 ")
	if len(line) <= logLineBytes {
		return line
	}
	return strings.ToValidUTF8(line[:logLineBytes], "") + "…"
}
