package maintenance

import (
	"bytes"
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore"
)

// leader is member 1 of a cluster that has committed entry 100.
type leader struct {
	Node      // nil: the other methods are not used
	status    raftnode.Status
	all       map[uint64]raftnode.Progress
	applied   map[uint64]uint64 // by the other members; a member that has applied less does not respond
	unfit     map[uint64]bool
	failures  int  // of the next transfers
	hang      bool // of all other disks: nothing is committed
	slow      bool // it applies one entry in each interval
	keepsUp   bool // it applies entries between all checks
	asked     []uint64
	meanwhile func() // happens while others are asked
}

func newLeader() *leader {
	return &leader{
		status:    raftnode.Status{ID: 1, Leader: 1, Committed: 100, Applied: 50},
		all:       map[uint64]raftnode.Progress{1: {Match: 50}, 2: {Match: 90}, 3: {Match: 100}, 4: {Match: 100, Learner: true}},
		applied:   map[uint64]uint64{2: 200, 3: 200, 4: 200},
		unfit:     map[uint64]bool{},
		meanwhile: func() {},
	}
}

func (l *leader) Status() raftnode.Status { return l.status }

func (l *leader) Propose(ctx context.Context, _ proto.Message) (proto.Message, error) {
	if !l.hang {
		l.status.Committed++
	}
	if l.slow {
		l.status.Applied++
	}
	<-ctx.Done()
	return nil, ctx.Err()
}

func (l *leader) Progress(context.Context) (map[uint64]raftnode.Progress, error) {
	if !l.status.IsLeader() {
		return nil, raftnode.ErrNotLeader
	}
	return l.all, nil
}

func (l *leader) TransferLeader(_ context.Context, to uint64) error {
	if l.failures > 0 {
		l.failures--
		return raftnode.ErrTransferFailed
	}
	l.status.Leader = to
	return nil
}

func (l *leader) askApplied(_ context.Context, member, index uint64) (kvcore.Link, error) {
	l.asked = append(l.asked, member)
	l.meanwhile()
	if l.applied[member] < index {
		return kvcore.Link{}, context.DeadlineExceeded
	}
	return kvcore.Link{}, nil
}

// drive runs a yielder for a number of checks, and calls each before every one.
func (l *leader) drive(looks int, each func(look int)) (yielded uint64, log string) {
	var text bytes.Buffer
	look := 0
	y := &StallTransfer{
		Member:  NewMember(l, nil, slog.New(slog.NewTextHandler(&text, nil))),
		MayLead: func(member uint64) bool { return !l.unfit[member] }, Link: l.askApplied, Interval: time.Millisecond,
	}
	y.Sleep = func(context.Context, time.Duration) bool {
		look++
		each(look)
		if l.keepsUp {
			l.status.Applied++
		}
		return look <= looks
	}
	y.Run(context.Background())
	return y.yielded.Load(), text.String()
}

// TestStalledLeaderTransfers checks the transfer to a voter that is fit and has applied
// everything committed in the meantime.
func TestStalledLeaderTransfers(t *testing.T) {
	for name, test := range map[string]struct {
		set   func(l *leader)
		to    uint64
		asked []uint64
	}{
		"the voter with the longest log is asked first":   {func(*leader) {}, 3, []uint64{3}},
		"the voter with the longest log has stalled":      {func(l *leader) { l.applied[3] = 100 }, 2, []uint64{3, 2}},
		"the voter with the longest log is not connected": {func(l *leader) { l.unfit[3] = true }, 2, []uint64{2}},
	} {
		l := newLeader()
		test.set(l)
		yielded, _ := l.drive(5, func(int) {})
		if l.status.Leader != test.to || !slices.Equal(l.asked, test.asked) || yielded != 1 {
			t.Errorf("%s: member %d leads, asked %v, %d transfers counted; want %d, %v, 1",
				name, l.status.Leader, l.asked, yielded, test.to, test.asked)
		}
	}
}

// TestLeadershipStays checks that there is no transfer if the leader makes progress, or if no voter
// is known to be fitter.
func TestLeadershipStays(t *testing.T) {
	for name, test := range map[string]struct {
		set  func(l *leader)
		asks bool
	}{
		"keeps up":                     {set: func(l *leader) { l.keepsUp = true }},
		"idle":                         {set: func(l *leader) { l.status.Applied = 100 }},
		"behind, but makes progress":   {set: func(l *leader) { l.slow = true }},
		"does not lead":                {set: func(l *leader) { l.status.Leader = 0 }},
		"alone":                        {set: func(l *leader) { l.all = map[uint64]raftnode.Progress{1: {}} }},
		"most disks hang":              {set: func(l *leader) { l.hang = true }},
		"all members have stalled":     {set: func(l *leader) { l.applied = nil }, asks: true},
		"makes progress while it asks": {set: func(l *leader) { l.meanwhile = func() { l.status.Applied++ } }, asks: true},
		"the others may not lead":      {set: func(l *leader) { l.unfit[2], l.unfit[3] = true, true }},
		"only a learner is further":    {set: func(l *leader) { l.applied[2], l.applied[3] = 0, 0 }, asks: true},
	} {
		l := newLeader()
		test.set(l)
		before := l.status.Leader
		yielded, _ := l.drive(20, func(int) {})
		if l.status.Leader != before || yielded != 0 {
			t.Errorf("%s: member %d leads, want %d", name, l.status.Leader, before)
		}
		if asked := l.asked != nil; asked != test.asks || slices.Contains(l.asked, 4) {
			t.Errorf("%s: wrong set of asked members: %v", name, l.asked)
		}
	}
}

// TestTransferIsTriedAgain checks that the task tries again when a voter becomes fitter, and after a
// failed transfer. It must log only once that no voter is fitter.
func TestTransferIsTriedAgain(t *testing.T) {
	l := newLeader()
	l.applied, l.failures = map[uint64]uint64{}, 1
	yielded, log := l.drive(10, func(look int) {
		if look == 6 {
			l.applied[2] = 200
		}
	})
	if n := strings.Count(log, "remains leader"); n != 1 {
		t.Errorf("logged %d times that no voter is fitter, want once: %s", n, log)
	}
	if l.status.Leader != 2 || yielded != 1 {
		t.Errorf("member %d leads, %d transfers counted; want 2, 1: %s", l.status.Leader, yielded, log)
	}
	if !strings.Contains(log, "cannot transfer leadership") {
		t.Errorf("the log does not report the failed transfer: %s", log)
	}
}
