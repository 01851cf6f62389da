package quorum

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/connection"
)

// member is a member of the store with its status, or with the reason why it has none.
type member struct {
	*pb.Member
	status *pb.StatusResponse
	err    error
}

func (m member) view() *coordv1.MemberView {
	view := &coordv1.MemberView{Id: m.ID, Name: m.Name, IsLearner: m.IsLearner}
	if m.err != nil {
		view.Error = m.err.Error()
	} else {
		view.Answered, view.State = true, &coordv1.MemberState{Status: m.status}
	}
	return view
}

// TestRepeatedName: a reboot slot names one member, also if all machines have the same host name.
func TestRepeatedName(t *testing.T) {
	all := []*pb.Member{{ID: 0xa1, Name: "localhost"}, {ID: 0xb2, Name: "localhost"}, {ID: 0xc3, Name: "c"}, {ID: 0xd4}}
	for i, want := range []string{"a1", "b2", "c", "d4"} {
		if got := nameOf(all[i], all); got != want {
			t.Errorf("member %x is called %q, want %q", all[i].ID, got, want)
		}
	}
}

func TestQuorumReasons(t *testing.T) {
	status := func(term, applied, committed uint64, errs ...string) *pb.StatusResponse {
		return &pb.StatusResponse{Leader: 1, RaftTerm: term, RaftAppliedIndex: applied, RaftIndex: committed, Errors: errs}
	}
	well := func(id uint64) member {
		return member{Member: &pb.Member{ID: id, Name: fmt.Sprint("n", id)}, status: status(2, 99_990, 100_000)}
	}
	down := func(id uint64) member {
		return member{Member: &pb.Member{ID: id, Name: fmt.Sprint("n", id)}, err: errors.New("no answer in 5s")}
	}
	with := func(m member, change func(*member)) member { change(&m); return m }
	learner := func(m *member) { m.IsLearner = true }
	leaderless := func(m *member) { m.status = status(2, 100_000, 100_000, "etcdserver: no leader"); m.status.Leader = 0 }
	behind := func(m *member) { m.status = status(2, 1, 100_000) }
	oldTerm := func(m *member) { m.status = status(1, 100_000, 100_000) }
	full := func(m *member) { m.status = status(2, 100_000, 100_000, "memberID:2 alarm:NOSPACE ") }
	for name, c := range map[string]struct {
		members []member
		local   []uint64
		want    []string
	}{
		"one of three":                  {members: []member{well(1), well(2), well(3)}, local: []uint64{1}},
		"one of three, one is down":     {members: []member{well(1), well(2), down(3)}, local: []uint64{1}, want: []string{"without this machine only 1 of 3 members of the store would be healthy; a quorum needs 2", "n3: no answer in 5s"}},
		"this machine's member is down": {members: []member{down(1), well(2), well(3)}, local: []uint64{1}},
		"one of five, one is down":      {members: []member{well(1), well(2), down(3), well(4), well(5)}, local: []uint64{1}},
		"one of five, two are down":     {members: []member{well(1), well(2), down(3), well(4), down(5)}, local: []uint64{1}, want: []string{"without this machine only 2 of 5 members of the store would be healthy; a quorum needs 3", "n3: no answer in 5s", "n5: no answer in 5s"}},
		"one of four":                   {members: []member{well(1), well(2), well(3), well(4)}, local: []uint64{1}},
		"one of four, one is down":      {members: []member{well(1), well(2), well(3), down(4)}, local: []uint64{1}, want: []string{"without this machine only 2 of 4 members of the store would be healthy; a quorum needs 3", "n4: no answer in 5s"}},
		"one of two":                    {members: []member{well(1), well(2)}, local: []uint64{1}, want: []string{"without this machine only 1 of 2 members of the store would remain: no quorum"}},
		"the only one":                  {members: []member{well(1)}, local: []uint64{1}, want: []string{"without this machine only 0 of 1 members of the store would remain: no quorum"}},
		"two on this machine":           {members: []member{well(1), well(2), well(3)}, local: []uint64{1, 2}, want: []string{"without this machine only 1 of 3 members of the store would remain: no quorum"}},
		"a learner does not count":      {members: []member{well(1), well(2), down(3), with(well(4), learner)}, local: []uint64{1}, want: []string{"without this machine only 1 of 3 members of the store would be healthy; a quorum needs 2", "n3: no answer in 5s"}},
		"a learner that is down":        {members: []member{well(1), well(2), well(3), with(down(4), learner)}, local: []uint64{1}},
		"this machine runs a learner":   {members: []member{with(well(1), learner), well(2), well(3)}, local: []uint64{1}},
		"one without a leader":          {members: []member{well(1), well(2), with(well(3), leaderless)}, local: []uint64{1}, want: []string{"without this machine only 1 of 3 members of the store would be healthy; a quorum needs 2", "n3: has no leader"}},
		"one of five without a leader":  {members: []member{well(1), well(2), with(well(3), leaderless), well(4), well(5)}, local: []uint64{1}},
		"one that is behind":            {members: []member{well(1), well(2), with(well(3), behind)}, local: []uint64{1}, want: []string{"without this machine only 1 of 3 members of the store would be healthy; a quorum needs 2", "n3: is 99999 entries behind"}},
		"one in an old term":            {members: []member{well(1), well(2), with(well(3), oldTerm)}, local: []uint64{1}, want: []string{"without this machine only 1 of 3 members of the store would be healthy; a quorum needs 2", "n3: is in term 1, others are in 2"}},
		"an alarm, reported by each":    {members: []member{well(1), with(well(2), full), with(well(3), full)}, local: []uint64{1}, want: []string{"the store has an alarm", "the store says: memberID:2 alarm:NOSPACE "}},
	} {
		t.Run(name, func(t *testing.T) {
			view := &coordv1.ObserveMembersResponse{}
			for _, m := range c.members {
				view.Members = append(view.Members, m.view())
			}
			expect(t, quorumReasons(observation{view: view, local: c.local}), c.want...)
		})
	}
}

// lateMembers answers for three members, whose URL is their ID. Member 3 applies the last entry at a time.
type lateMembers struct {
	clientv3.Maintenance
	appliesAt time.Time
}

func (l lateMembers) Status(_ context.Context, url string) (*clientv3.StatusResponse, error) {
	id, err := strconv.ParseUint(url, 10, 64)
	status := &clientv3.StatusResponse{Header: &pb.ResponseHeader{MemberId: id}, Leader: 1, RaftIndex: 8, RaftAppliedIndex: 8}
	if id == 3 && time.Now().Before(l.appliesAt) {
		status.RaftAppliedIndex = 7
	}
	return status, err
}

// TestMemberMustApplyWhatIsCommitted: one whose disk hangs answers, and in a quiet store it lacks only one entry.
func TestMemberMustApplyWhatIsCommitted(t *testing.T) {
	all := []*pb.Member{{ID: 1, ClientURLs: []string{"1"}}, {ID: 2, ClientURLs: []string{"2"}}, {ID: 3, ClientURLs: []string{"3"}}}
	for delay, mayStop := range map[time.Duration]bool{time.Second: true, time.Hour: false} {
		synctest.Test(t, func(t *testing.T) {
			store := &clientv3.Client{Maintenance: lateMembers{appliesAt: time.Now().Add(delay)}}
			if why := connection.AskMembers(t.Context(), store, all, statusTimeout).WhyNotStop(1); (why == nil) != mayStop {
				t.Errorf("beside a member that applies after %v, the reasons are %q", delay, why)
			}
		})
	}
}

// TestStatusNamesAnUntrustedCertificate: a member may be healthy, and only this machine cannot connect to it.
func TestStatusNamesAnUntrustedCertificate(t *testing.T) {
	server := httptest.NewUnstartedServer(nil)
	server.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	store, err := slots.NewClient(slots.ClientConfig{Endpoints: []string{server.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	var text string
	for timeout := 100 * time.Millisecond; timeout < time.Minute; timeout *= 2 { // until the handshake fits into it
		text = connection.AskMembers(t.Context(), store, []*pb.Member{{ClientURLs: []string{server.URL}}}, timeout).Members[0].Error
		if strings.Contains(text, server.URL) && strings.Contains(text, "unknown authority") {
			return
		}
	}
	t.Errorf("the error is %q, want the URL and the cause", text)
}

// TestQuorum uses clusters of real processes, which fail one after another.
func TestQuorum(t *testing.T) {
	t.Parallel()
	t.Run("coordd", func(t *testing.T) { testQuorum(t, testenv.Program(t, "coordd")) })
	t.Run("etcd", func(t *testing.T) { testQuorum(t, testenv.NeedBuilt(t, testenv.Etcd)) })
}

func testQuorum(t *testing.T, program string) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c, err := cluster.Start(ctx, cluster.Spec{Program: program, Size: 3, Dir: t.TempDir(), Flags: []string{"--strict-reconfig-check=false"}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Kill)
	client, err := clientv3.New(cluster.Config(c.Endpoints()...))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	ask := func(member string) []string {
		t.Helper()
		return reasons(t, client, member, 0)
	}
	// await repeats a short check until the reasons begin with want. Members need a moment to find each other.
	await := func(member string, want ...string) {
		t.Helper()
		for {
			got := reasons(t, client, member, 2*time.Second)
			if slices.EqualFunc(got, want, strings.HasPrefix) {
				return
			}
			if ctx.Err() != nil {
				t.Fatalf("the reasons are %q, want %q", got, want)
			}
		}
	}
	first := c.Members[0].Name
	await(first)
	expect(t, ask(config.MemberNone))
	expect(t, ask("nobody"), `quorum: no answer, so it blocks: the store has no member named "nobody": correct the name, or give auto on an observer`)
	expect(t, ask(config.MemberAuto), "quorum: without this machine only 0 of 3 members of the store would remain: no quorum")

	learner, err := client.MemberAddAsLearner(ctx, []string{"http://127.0.0.1:1"})
	if err != nil {
		t.Fatal(err)
	}
	expect(t, ask(first))
	if _, err := client.MemberRemove(ctx, learner.Member.ID); err != nil {
		t.Fatal(err)
	}

	third := c.Members[2]
	third.Kill()
	left := "quorum: without this machine only 1 of 3 members of the store would be healthy; a quorum needs 2"
	await(first, left, "quorum: "+third.Name+": no answer in 1s")
	await(third.Name) // its own reboot changes nothing
	if err := third.Start(); err != nil {
		t.Fatal(err)
	}
	if err := third.AwaitReady(ctx); err != nil {
		t.Fatal(err)
	}
	await(first)

	raise := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 7, Alarm: pb.AlarmType_NOSPACE}
	if _, err := pb.NewMaintenanceClient(client.ActiveConnection()).Alarm(ctx, raise); err != nil {
		t.Fatal(err)
	}
	await(first, "quorum: the store has an alarm", "quorum: the store says: ")

	c.Members[1].Kill()
	third.Kill()
	if got := reasons(t, client, first, 300*time.Millisecond); len(got) != 1 || !strings.HasPrefix(got[0], "quorum: no answer, so it blocks: list the members of the store: ") {
		t.Errorf("without a quorum the reasons are %q", got)
	}
}

// TestWhyNotRestart checks that a voter may not restart while another one is down.
func TestWhyNotRestart(t *testing.T) {
	t.Parallel()
	program := testenv.Program(t, "coordd")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c, err := cluster.Start(ctx, cluster.Spec{Program: program, Size: 3, Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Kill)
	client, err := clientv3.New(cluster.Config(c.Members[0].ClientURL))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	await := func(check func() error) {
		t.Helper()
		for err := check(); err != nil; err = check() {
			select {
			case <-time.After(100 * time.Millisecond):
			case <-ctx.Done():
				t.Fatal(err)
			}
		}
	}
	awaitReasons := func(want ...string) {
		t.Helper()
		await(func() error {
			got, err := (&Guard{Store: client, Unit: "store.service", Stops: c.Members[0].Name}).check(ctx, time.Second)
			if err == nil && !slices.EqualFunc(got, want, strings.HasPrefix) {
				return fmt.Errorf("the reasons are %q, want %q", got, want)
			}
			return err
		})
	}
	awaitReasons()
	c.Members[2].Kill() // a store that keeps no voters, like etcd
	awaitReasons("without this machine only 1 of 3", c.Members[2].Name+": ")
	if err := c.Members[2].Start(); err != nil {
		t.Fatal(err)
	}
	await(func() error { // all members must answer
		_, err := coordv1.NewVotersClient(client.ActiveConnection()).Keep(ctx, &coordv1.KeepRequest{Voters: new(uint32(3))})
		return err
	})
	awaitReasons()
	c.Members[2].Kill()
	awaitReasons("without this machine only 1 of 3", c.Members[2].Name+": ")
}

// reasons returns the sentences of an agent's check. timeout may be 0.
func reasons(t *testing.T, store *clientv3.Client, setting string, timeout time.Duration) []string {
	t.Helper()
	return (&Guard{Store: store, Setting: setting, Strict: true, Timeout: timeout}).Check(t.Context()).Sentences()
}

func expect(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("the reasons are %q, want %q", got, want)
	}
}
