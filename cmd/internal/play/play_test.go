package play

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
)

// TestMain also runs the workers of the playgrounds that the tests start.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "work" {
		if err := Work(context.Background(), os.Args[2], os.Args[3:]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	_ = flag.Set("test.parallel", "4") // the tests mostly wait; a flag on the command line still counts
	os.Exit(m.Run())
}

// user acts like a person who has the page open.
type user struct {
	testing.TB
	*Playground
	moments *bufio.Scanner
	events  []Event // all events so far
	giveUp  func()  // ends moments
}

func startPlayground(t testing.TB, members int) *user {
	t.Helper()
	coordd := testenv.Program(t, "coordd")
	p, err := Start(Config{Coordd: coordd, Worker: []string{os.Args[0], "work"}, Members: members})
	if err != nil {
		t.Fatal(err)
	}
	u := &user{TB: t, Playground: p}
	t.Cleanup(func() {
		if t.Failed() {
			for _, e := range u.events {
				t.Logf("%6d ms: %s", e.At, e.Text)
			}
		}
		if err := p.Stop(); err != nil {
			t.Error(err)
		}
	})
	ctx, cancel := context.WithCancel(t.Context())
	u.giveUp = cancel
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, p.URL+"moments", nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { response.Body.Close() })
	u.moments = bufio.NewScanner(response.Body)
	u.moments.Buffer(nil, 1<<20)
	return u
}

// timeout limits the wait for one event. It is long, because machines can be slow.
const testTimeout = 2 * time.Minute

// await returns the first moment for which wanted returns true.
func (u *user) await(what string, wanted func(Moment) bool) Moment {
	u.Helper()
	defer time.AfterFunc(testTimeout, u.giveUp).Stop()
	for u.moments.Scan() {
		data, ok := strings.CutPrefix(u.moments.Text(), "data: ")
		if !ok {
			continue
		}
		var m Moment
		if err := json.Unmarshal([]byte(data), &m); err != nil {
			u.Fatal(err)
		}
		u.events = append(u.events, m.Events...)
		if wanted(m) {
			return m
		}
	}
	u.Fatalf("the page did not show %s: %v", what, u.moments.Err())
	return Moment{}
}

// awaitText waits for an event with this text.
func (u *user) awaitText(text string) {
	u.Helper()
	u.await(text, func(Moment) bool { return u.told(text) })
}

func (u *user) told(text string) bool {
	for _, e := range u.events {
		if strings.Contains(e.Text, text) {
			return true
		}
	}
	return false
}

func (u *user) do(a action) {
	u.Helper()
	if status, text := u.try(a); status != http.StatusNoContent {
		u.Fatalf("action %+v: status %d %s", a, status, text)
	}
}

// insist repeats an action while the playground refuses it with this text: on a busy machine, members answer late.
func (u *user) insist(a action, refusal string) {
	u.Helper()
	for end := time.Now().Add(testTimeout); ; u.await("the next moment", func(Moment) bool { return true }) {
		status, text := u.try(a)
		if status == http.StatusNoContent {
			return
		}
		if !strings.Contains(text, refusal) || time.Now().After(end) {
			u.Fatalf("action %+v: status %d %s", a, status, text)
		}
	}
}

func (u *user) try(a action) (status int, text string) {
	u.Helper()
	body, err := json.Marshal(a)
	if err != nil {
		u.Fatal(err)
	}
	response, err := http.Post(u.URL+"do", "application/json", strings.NewReader(string(body)))
	if err != nil {
		u.Fatal(err)
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if err != nil {
		u.Fatal(err)
	}
	return response.StatusCode, string(answer)
}

// healthy says that one member leads, all others follow it, and writes succeed.
func healthy(members int) func(Moment) bool {
	return func(m Moment) bool {
		roles := map[role]int{}
		for _, one := range m.Members {
			roles[one.Role]++
		}
		return roles[leader] == 1 && roles[follower] == members-1 && m.Writes.Now[acknowledged] > 0
	}
}

// TestMembers checks that the page shows every action on members, and that the cluster recovers.
func TestMembers(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	u := startPlayground(t, 3)
	u.await("the first election", func(m Moment) bool { return m.Election != nil })
	first := view(u.await("a leader", healthy(3)).Members).leader()

	u.do(action{Do: "kill", Member: first.Name})
	checkElection(t, u.await("the next election", func(m Moment) bool { return m.Election != nil && m.Election.Term > first.Term }).Election)
	second := view(u.await("another leader, and writes", func(m Moment) bool {
		now := view(m.Members).leader()
		return now.Name != first.Name && now.Term > first.Term && m.Writes.Now[acknowledged] > 0
	}).Members).leader()
	u.do(action{Do: "start", Member: first.Name})
	u.await("three members", healthy(3))

	u.do(action{Do: "freeze", Member: second.Name})
	third := view(u.await("a leader after the frozen one", func(m Moment) bool {
		frozenOne := view(m.Members).find(second.Name)
		return frozenOne.Process == frozen && view(m.Members).leader().Term > second.Term && m.Writes.Now[acknowledged] > 0
	}).Members).leader()
	u.do(action{Do: "start", Member: second.Name})
	u.await("three members", healthy(3))

	u.do(action{Do: "wipe", Member: second.Name})
	u.await("a member without data", func(m Moment) bool {
		lost := view(m.Members).find(second.Name)
		return lost.Process == wiped
	})
	u.do(action{Do: "start", Member: second.Name})
	u.await("three members after the loss of a disk", healthy(3))

	u.do(action{Do: "restart", Member: third.Name})
	u.await("three members after a restart", healthy(3))
}

// checkElection checks that the record of an election has the messages that Raft needs, in their order.
func checkElection(t *testing.T, e *Election) {
	t.Helper()
	missing := []string{"MsgVote", "MsgVoteResp", "MsgApp MsgHeartbeat"}
	for _, m := range e.Messages {
		if m.From == "" || m.To == "" || m.From == m.To {
			t.Errorf("the message %+v is not between two members", m)
		}
		if len(missing) > 0 && m.Term == e.Term && !m.Reject && slices.Contains(strings.Fields(missing[0]), m.Type) &&
			(m.From == e.Leader) != (m.Type == "MsgVoteResp") {
			missing = missing[1:]
		}
	}
	if len(missing) > 0 {
		t.Errorf("the election of %s lacks %q: %+v", e.Leader, missing, e.Messages)
	}
}

// TestSpareMachine destroys the leader permanently. The spare machine must get its vote, and the destroyed machine must
// return as an observer.
func TestSpareMachine(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	u := startPlayground(t, 3)
	lost := view(u.await("a leader", healthy(3)).Members).leader().Name
	has := func(m Moment, name string, s memberKind, roles ...role) bool {
		one := view(m.Members).find(name)
		return one.Seat == s && slices.Contains(roles, one.Role)
	}
	u.insist(action{Do: "spare"}, "all members must answer")
	u.await("an observer and a plan", func(m Moment) bool { return has(m, "n4", spare, observer) && m.Plan.Reason != "" })
	if status, text := u.try(action{Do: "add"}); status != http.StatusConflict || !strings.Contains(text, "add a spare machine") {
		t.Errorf("add a voter by hand: status %d %s, want 409 with advice", status, text)
	}
	u.do(action{Do: "wipe", Member: lost})
	u.await("the spare machine as a voter, and writes", func(m Moment) bool {
		return has(m, "n4", votes, follower, leader) && has(m, lost, spare, down) && m.Writes.Now[acknowledged] > 0
	})
	u.awaitText("n4 votes now")
	u.do(action{Do: "start", Member: lost})
	u.await("the lost machine as an observer", func(m Moment) bool { return has(m, lost, spare, observer) })
}

// TestOnlyMember does everything to the only member. It must come back, and the story must not speak of other members.
func TestOnlyMember(t *testing.T) {
	t.Parallel()
	u := startPlayground(t, 1)
	for _, do := range []string{"freeze", "kill", "wipe"} {
		u.await("a leader", healthy(1))
		u.do(action{Do: do, Member: "n1"})
		u.await("a member that does not run", func(m Moment) bool { return m.Members[0].Process != running })
		u.do(action{Do: "start", Member: "n1"})
	}
	u.await("a leader with an empty disk", healthy(1))
	u.do(action{Do: "restart", Member: "n1"})
	u.awaitText("You restart")
	for _, e := range u.events {
		if strings.Contains(e.Text, "other") || strings.Contains(e.Text, "majority") || strings.Contains(e.Text, "the leader sends") {
			t.Errorf("with one member, the story says %q", e.Text)
		}
	}
}

// TestMembership checks that a new member gets all data, and that the leader can be removed.
func TestMembership(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	u := startPlayground(t, 3)
	u.await("a leader", healthy(3))
	u.insist(action{Do: "add"}, "unhealthy cluster")
	first := view(u.await("four members", healthy(4)).Members).leader()
	u.insist(action{Do: "remove", Member: first.Name}, "unhealthy cluster")
	u.await("three members without the removed one", func(m Moment) bool {
		shown := view(m.Members).find(first.Name).Name != ""
		return !shown && healthy(3)(m)
	})
}

// TestDisksOfAGrownCluster checks that the first member comes back without its data, and that the playground keeps the
// data of a majority.
func TestDisksOfAGrownCluster(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	u := startPlayground(t, 1)
	for members := 1; members < 3; members++ {
		u.await("all members", healthy(members))
		u.insist(action{Do: "add"}, "unhealthy cluster")
	}
	u.await("three members", healthy(3))

	u.do(action{Do: "wipe", Member: "n1"})
	u.await("a member without data", func(m Moment) bool { return m.Members[0].Process == wiped })
	if _, text := u.try(action{Do: "wipe", Member: "n2"}); !strings.Contains(text, "no majority would have data") {
		t.Fatalf("the answer to the loss of a second disk is %q", text)
	}

	u.do(action{Do: "start", Member: "n1"})
	u.await("three members after the loss of a disk", healthy(3))
}

// TestMinority checks that no write is acknowledged without a majority. Writes that reached no member count as refused;
// the others stay unknown until the members are back.
func TestMinority(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	u := startPlayground(t, 3)
	all := view(u.await("a leader", healthy(3)).Members)
	for _, m := range all[:2] {
		u.do(action{Do: "kill", Member: m.Name})
	}
	u.await("refused and unknown writes", func(m Moment) bool {
		return m.Writes.Since > 2000 && m.Writes.Total[refused] > 0 && m.Writes.Total[unknown] > 0
	})
	u.do(action{Do: "start", Member: all[0].Name})
	u.await("the fate of unknown writes", func(m Moment) bool {
		return m.Writes.Now[acknowledged] > 0 && m.Writes.Found+m.Writes.Lost > 0
	})
}

// TestLinksAndDisks checks that a follower behind a cut link lags and catches up, and that a slow disk is really slow.
func TestLinksAndDisks(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	u := startPlayground(t, 3)
	now := view(u.await("a leader", healthy(3)).Members)
	leads := now.leader().Name
	var follows string
	for _, m := range now {
		if m.Name != leads {
			follows = m.Name
		}
	}
	u.await("messages", func(m Moment) bool {
		for _, l := range m.Links {
			if l.From == view(m.Members).leader().Name && l.Bytes > 0 {
				return true
			}
		}
		return false
	})
	for _, m := range now { // on a busy machine, another member may lead by now
		if m.Name != follows {
			u.do(action{Do: "link", Member: m.Name, To: follows, Fault: cut})
		}
	}
	u.await("a member that is behind", func(m Moment) bool {
		behind := view(m.Members).find(follows)
		return behind.Index+2*farBehind < view(m.Members).newest()
	})
	u.do(action{Do: "heal"})
	u.await("a member that has caught up", func(m Moment) bool {
		behind := view(m.Members).find(follows)
		return healthy(3)(m) && behind.Index+farBehind > view(m.Members).newest()
	})

	for _, m := range now {
		u.do(action{Do: "disk", Member: m.Name, Delay: 400})
	}
	u.await("no write for a flush", func(m Moment) bool { return m.Writes.Gap >= 400 })
	if status, text := u.try(action{Do: "disk", Member: leads, Delay: -1}); status != http.StatusConflict {
		t.Errorf("a negative delay: status %d %s, want 409", status, text)
	}
}

// TestPausedWorker checks that the ledger refuses a worker that was paused for longer than its lease lasts. Without
// tokens, the same situation loses bookings.
func TestPausedWorker(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	u := startPlayground(t, 1)
	u.await("a leader", healthy(1))
	if status, text := u.try(action{Do: "pause-worker"}); status != http.StatusConflict {
		t.Errorf("pause-worker without workers: status %d %s, want 409", status, text)
	}
	for _, c := range []struct {
		tokens        bool
		kind, verdict string
	}{{true, good, "The ledger refuses"}, {false, bad, "are lost"}} {
		u.do(action{Do: "work", Tokens: c.tokens})
		u.do(action{Do: "pause-worker"})
		u.events = nil
		u.awaitText("wakes up now")
		m := u.await("the verdict "+c.verdict, func(m Moment) bool {
			return m.Ledger != nil && m.Ledger.Verdict != nil && m.Ledger.Verdict.Kind == c.kind && strings.Contains(m.Ledger.Verdict.Text, c.verdict)
		})
		if lost := m.Ledger.Booked - m.Ledger.Total; (lost > 0) == c.tokens {
			t.Errorf("with tokens %t, the ledger lost %d bookings", c.tokens, lost)
		}
	}
	u.do(action{Do: "rest"})
	u.await("no workers", func(m Moment) bool { return m.Ledger == nil })
}

// TestKilledWorker checks that the page reports a worker that something else has killed, and none that the user stops.
func TestKilledWorker(t *testing.T) {
	t.Parallel()
	u := startPlayground(t, 1)
	u.do(action{Do: "work"})
	u.do(action{Do: "rest"})
	u.do(action{Do: "work"})
	u.locked(func() { u.now.Ledger.Workers[1].process.Kill() })
	u.awaitText("w2 has ended (signal: killed)")
	u.await("a booking of another worker", func(m Moment) bool { return m.Ledger != nil && m.Ledger.Booked > 0 })
	if u.told("w1 has ended") {
		t.Error("the page reports a worker that the user has stopped")
	}
}

// TestPausedMachine checks that a machine whose slot was freed stays up. If it does not compare the fence, the service
// goes down.
func TestPausedMachine(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	for _, fences := range []bool{true, false} {
		t.Run(fmt.Sprint("fences ", fences), func(t *testing.T) {
			t.Parallel()
			u := startPlayground(t, 1)
			u.await("a leader", healthy(1))
			u.do(action{Do: "pause-machine", Tokens: fences})
			if status, text := u.try(action{Do: "reboot"}); status != http.StatusConflict {
				t.Errorf("a second round of reboots: status %d %s, want 409", status, text)
			}
			m := u.await("the verdict", func(m Moment) bool {
				return m.Fleet != nil && m.Fleet.Verdict != nil && (m.Fleet.Verdict.Kind == good || m.Fleet.Verdict.Kind == bad)
			})
			if (m.Fleet.Outages == 0) != fences || strings.Contains(m.Fleet.Verdict.Text, "it stays up") != fences {
				t.Errorf("the service had %d outages, and the verdict is %q", m.Fleet.Outages, m.Fleet.Verdict.Text)
			}
		})
	}
}

// TestStop checks that Stop leaves no processes and no data behind.
func TestStop(t *testing.T) {
	t.Parallel()
	coordd := testenv.Program(t, "coordd")
	p, err := Start(Config{Coordd: coordd, Worker: []string{os.Args[0], "work"}, Members: 3})
	if err != nil {
		t.Fatal(err)
	}
	if err := p.startLedger(true); err != nil {
		t.Fatal(err)
	}
	var pids []int
	for _, n := range p.nodes {
		pids = append(pids, n.PID())
	}
	for _, w := range p.now.Ledger.Workers {
		pids = append(pids, w.process.Pid)
	}
	if err := p.Stop(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(p.dir.Name()); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("%s still exists: %v", p.dir.Name(), err)
	}
	for _, pid := range pids {
		if err := syscall.Kill(pid, 0); !errors.Is(err, syscall.ESRCH) {
			t.Errorf("process %d still exists: %v", pid, err)
		}
	}
}
