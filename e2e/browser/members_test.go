package browser

import (
	"bufio"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
)

// allWork ends the summary of three healthy voters.
const allWork = " leads, tolerates 1 failure"

// testMembers tests all actions of the screen Cluster, and kills members while it is open.
func testMembers(t *testing.T, c *cluster.Cluster, store *clientv3.Client) {
	asked := c.Members[0]
	p := open(t, asked.ClientURL, "#/cluster/")
	p.sees(allWork)

	version, err := exec.Command(testenv.Program(t, "coordd"), "--version").Output()
	testenv.Must(t, err)
	p.await(`[...document.querySelectorAll("[data-label=Version]")].filter((cell) => cell.innerText === $1).length === 3`, strings.Fields(string(version))[2])
	own, err := coordv1.NewFreshnessClient(store.ActiveConnection()).Confirm(harness.Context(t), &coordv1.ConfirmRequest{})
	testenv.Must(t, err) // the limits of other screens raise the active format
	p.await(`[...document.querySelectorAll("[data-label=Format]")].filter((cell) => cell.innerText === $1).length === 3`,
		fmt.Sprintf("%d of %d", own.GetActiveFormat(), own.GetFormat()))

	before := leader(t, store, c)
	p.press("Make leader…")
	p.press("Make leader")
	p.await(`!document.querySelector("dialog")`)
	if now := leader(t, store, c); now == before {
		t.Errorf("the leader is still %x after the request to move the leadership", now)
	}

	p.press("Defragment…")
	p.press("Defragment")
	p.sees("is as small as its content")

	revision := put(t, store, "compact", "old")
	put(t, store, "compact", "new")
	p.press("Compact…")
	for _, c := range []struct{ time, want string }{{"", "Give a time or a revision"}, {"6m", "6 months"}, {"1 week", "There is nothing to erase"}} {
		p.fill("time", c.time)
		p.press("Show what it erases")
		p.sees(c.want)
	}
	p.fill("time", "")
	p.fill("revision", fmt.Sprint(revision+1))
	p.press("Show what it erases")
	p.sees("This erases all history")
	p.press("Compact")
	p.sees(fmt.Sprintf("The history begins at revision %d.", revision+1))
	if _, err := store.Get(harness.Context(t), "compact", clientv3.WithRev(revision)); !errors.Is(err, rpctypes.ErrCompacted) {
		t.Errorf("a read of a compacted revision: %v, want ErrCompacted", err)
	}

	request(harness.Context(t), t, asked.ClientURL, "/v3/maintenance/alarm", `{"action":"ACTIVATE","memberID":5,"alarm":"NOSPACE"}`).Body.Close()
	p.seesProblem("store_full")
	p.press("Clear the alarm…")
	p.press("Clear the alarm")
	p.await(`!document.body.innerText.includes("NOSPACE")`)
	if alarms, err := store.AlarmList(harness.Context(t)); err != nil || len(alarms.Alarms) != 0 {
		t.Errorf("after the alarm was cleared, the alarms are %v, %v", alarms, err)
	}

	request(harness.Context(t), t, asked.ClientURL, "/coord.v1/voters/keep", `{"voters":3,"bar":["`+c.Members[2].Name+`"],"paused":true}`).Body.Close()
	p.sees("Must not vote: " + c.Members[2].Name + ".")
	request(harness.Context(t), t, asked.ClientURL, "/coord.v1/voters/keep", `{"allow":["`+c.Members[2].Name+`"],"paused":false}`).Body.Close()
	p.sees("The cluster keeps 3 voters. One that is silent for 30m loses its vote to another machine.")
	p.sees("Next step: none, because all voters answer.")

	testSnapshot(t, p)

	other := c.Members[1]
	other.Kill()
	p.seesProblem("member_down", "Member "+other.Name)
	p.sees("tolerates no failure")
	if err := other.Start(); err != nil {
		t.Fatal(err)
	}
	p.sees(allWork)
	recovers := hangDisk(t, other.PID())
	request(harness.Context(t), t, asked.ClientURL, "/v3/kv/put", `{"key":"aw=="}`).Body.Close()
	p.seesProblem("member_stuck", "Member "+other.Name+" applies no writes.")
	p.sees("tolerates no failure")
	client := harness.NewClient(t, asked.ClientURL)
	harness.Put(t, client, "k", "")
	secondRecovers := hangDisk(t, asked.PID()) // from now on nothing is committed, so this member does not lag
	var writing sync.WaitGroup
	writing.Go(func() { _, _ = client.Put(t.Context(), "k", "") }) // it times out, or succeeds after the recovery
	p.seesProblem("no_quorum", "a write needs 2 of 3 voters, and has 1")
	secondRecovers()
	recovers()
	writing.Wait()
	p.sees(allWork)
	asked.Kill()
	p.sees("This member does not answer. Trying again…")
	p.sees("What you see is from")
	p.await(`!document.querySelector("main :is(.good, .warn, .bad)")`)
	if address := eval[string](p, `[...document.querySelectorAll("#age a")].find((a) => a.innerText === $1).href`, other.Name); address != other.ClientURL+"/console/#/cluster/" {
		t.Errorf("the page of the dead member leads to %s", address)
	}
	if err := asked.Start(); err != nil {
		t.Fatal(err)
	}
	p.signInAgain() // the restart has ended the token
	p.sees("Connected")
	p.sees(allWork)
}

// hangDisk lets the syncs of a process wait until recovers is called.
func hangDisk(t *testing.T, pid int) (recovers func()) {
	strace := exec.CommandContext(t.Context(), testenv.NeedProgram(t, "strace"), "-f", "-p", strconv.Itoa(pid), "-o", os.DevNull,
		"-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:delay_enter=600s")
	messages, err := strace.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := strace.Start(); err != nil {
		t.Fatal(err)
	}
	if line, _ := bufio.NewReader(messages).ReadString('\n'); !strings.Contains(line, "attached") {
		t.Fatalf("strace says %q", line)
	}
	return func() {
		if err := strace.Process.Kill(); err != nil {
			t.Fatal(err)
		}
		_ = strace.Wait() // it reports the signal
	}
}

// testSnapshot saves a snapshot as a user does, and lets coordctl check it.
func testSnapshot(t *testing.T, p *page) {
	p.press("Save a snapshot…")
	if out, err := exec.Command(testenv.Program(t, "coordctl"), "snapshot", "status", p.download("Save")).CombinedOutput(); err != nil {
		t.Errorf("the snapshot is damaged: %v: %s", err, out)
	}
}

// TestChangeMembers replaces a dead member, starts the new one with the flags that the page shows, and removes and adds one.
func TestChangeMembers(t *testing.T) {
	c := start(t, 3)
	p := open(t, c.Members[0].ClientURL, "#/cluster/")
	dead := c.Members[2]
	dead.Kill()
	c.Forget(dead)
	locks := open(t, c.Members[0].ClientURL, "#/locks/") // its stream tells nothing about members
	locks.awaitCurrent()
	fresh, err := c.Prepare()
	if err != nil {
		t.Fatal(err)
	}
	p.seesProblem("member_down", "Member "+dead.Name)
	const onlyDead = "2 of 3 voters answering"
	p.awaitRows(memberRows{answering: 2, silent: 1})
	p.pressIn(c.Members[1].Name, "Remove…", onlyDead)
	p.fill("sure", c.Members[1].Name)
	p.press("Remove")
	p.sees("Start or remove the silent members first.")
	p.confirm("Cancel")
	p.pressIn(dead.Name, "Replace…", onlyDead)
	p.sees("The cluster then has 2 voters. If one more fails, nothing can be written.")
	p.fill("name", fresh.Name)
	p.fill("url", "10.0.0.4")
	p.press("Replace")
	p.sees("the scheme must be http")
	p.fill("url", fresh.PeerURL)
	p.confirm("Replace")
	p.sees("Start " + fresh.Name + " now")
	if err := fresh.Start(strings.Fields(strings.ReplaceAll(p.text("dialog pre"), `\`, ""))...); err != nil {
		t.Fatal(err)
	}
	p.confirm("Close")
	if err := fresh.AwaitReady(harness.Context(t)); err != nil {
		t.Fatal(err)
	}
	p.pressIn(fresh.Name, "Promote…")
	p.confirm("Promote")
	links := eval[[]string](locks, `import("./outage.js").then(async ({survey, otherMembers}) =>
		(await survey(), [...otherMembers().querySelectorAll("a")].map((a) => a.innerText)))`)
	if !slices.Contains(links, fresh.Name) || slices.Contains(links, dead.Name) {
		t.Errorf("after %s has replaced %s, a page that was open links to %q", fresh.Name, dead.Name, links)
	}

	p.awaitRows(memberRows{answering: 3})
	p.pressIn(fresh.Name, "Remove…", allWork)
	p.fill("sure", c.Members[1].Name)
	p.press("Remove")
	p.sees("Type " + fresh.Name + " if you mean this member.")
	p.fill("sure", fresh.Name)
	p.confirm("Remove")
	c.Forget(fresh)
	fresh.Kill()

	eval[any](p, loseAnswers)
	p.press("Add a member…")
	p.fill("name", "later")
	p.fill("url", fresh.PeerURL)
	p.confirm("Add")
	list, err := connect(t, c).MemberList(harness.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]bool{}
	for _, m := range list.Members {
		got[m.Name] = m.IsLearner
	}
	if want := map[string]bool{c.Members[0].Name: false, c.Members[1].Name: false, "": true}; !maps.Equal(got, want) {
		t.Errorf("the members, and whether they are learners: %v, want %v", got, want)
	}
}

// memberRows counts rows of the table of members. Learners also count as answering or silent.
type memberRows struct{ answering, silent, learners int }

// awaitRows waits for the table of members. A question about a member rests on that table, which can lag behind the summary.
func (p *page) awaitRows(want memberRows) {
	p.Helper()
	p.await(`document.querySelectorAll("th .dot.good").length === $1 && document.querySelectorAll("th .dot.bad").length === $2 &&
		[...document.querySelectorAll("th .tag")].filter((tag) => tag.innerText.includes("learner")).length === $3`,
		want.answering, want.silent, want.learners)
}

// leader returns the member that leads.
func leader(t *testing.T, store *clientv3.Client, c *cluster.Cluster) uint64 {
	t.Helper()
	status, err := store.Status(harness.Context(t), c.Members[0].ClientURL)
	if err != nil {
		t.Fatal(err)
	}
	return status.Leader
}
