//go:build long

package locks

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"os/exec"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

// coordEvent is a line of a coord.v1 stream in JSON.
type coordEvent struct {
	Result struct {
		Waiting *acquisition
		Granted *struct {
			acquisition
			Token      string
			ValidForMs int `json:"valid_for_ms"`
		}
		Renewed      *struct{}
		ReleaseAsked *struct{ Identity, Reason string } `json:"release_asked"`
		Ended        *struct{ Reason string }

		Leader *struct{ Value, Attempt string }
		Nobody *struct{}
	}
	Error *struct {
		Code    codes.Code
		Message string
	}
}

// acquisition identifies an acquisition, so that another connection can resume it.
type acquisition struct{ Session, Attempt string }

// curl is a curl that runs a stream of coord.v1.
type curl struct {
	t     *testing.T
	cmd   *exec.Cmd
	lines *bufio.Scanner
}

func startCurl(t *testing.T, url, method string, request any) *curl {
	t.Helper()
	body, err := json.Marshal(request)
	testenv.Must(t, err)
	cmd := exec.CommandContext(harness.Context(t), "curl", "-sSN", url+"/coord.v1/"+method, "-d", string(body), "-H", "Authorization: "+harness.Token(t, url))
	out, err := cmd.StdoutPipe()
	testenv.Must(t, err)
	testenv.Must(t, cmd.Start())
	c := &curl{t, cmd, bufio.NewScanner(out)}
	t.Cleanup(c.kill)
	return c
}

func (c *curl) kill() {
	c.cmd.Process.Kill() // fails only if it has ended
	_ = c.cmd.Wait()     // the test checks its output
}

// next returns the next event, except for renewals; false: the stream has ended.
func (c *curl) next() (e coordEvent, ok bool) {
	c.t.Helper()
	for c.lines.Scan() {
		e = coordEvent{}
		if err := json.Unmarshal(c.lines.Bytes(), &e); err != nil {
			c.t.Fatalf("%s: %v", c.lines.Text(), err)
		}
		if e.Result.Renewed == nil {
			return e, true
		}
	}
	return e, false
}

// begun returns the acquisition from the first event.
func (c *curl) begun() acquisition {
	c.t.Helper()
	e, _ := c.next()
	if e.Result.Waiting == nil {
		c.t.Fatalf("the first event is not \"waiting\": %s", c.lines.Text())
	}
	return *e.Result.Waiting
}

// granted waits for the grant and returns its token and acquisition.
func (c *curl) granted() (token fence.Token, contender acquisition) {
	c.t.Helper()
	for {
		e, ok := c.next()
		switch {
		case !ok || e.Error != nil:
			c.t.Fatalf("the stream ended or failed before a grant: %s", c.lines.Text())
		case e.Result.Granted != nil:
			token, err := fence.Parse(e.Result.Granted.Token)
			if err != nil || e.Result.Granted.ValidForMs <= 0 {
				c.t.Fatalf("the grant %s has no valid token or validity: %v", c.lines.Text(), err)
			}
			return token, e.Result.Granted.acquisition
		}
	}
}

// wantEnd checks the status code at the end of the stream. Only the event with its reason may come before.
func (c *curl) wantEnd(want codes.Code) {
	c.t.Helper()
	got := codes.OK
	e, ok := c.next()
	if ended := e.Result.Ended; (ended != nil && ended.Reason == "END_REASON_RELEASED") != (want == codes.OK) {
		c.t.Errorf("the stream is to end with %v, but its last event is %s", want, c.lines.Text())
	}
	if e.Result.Ended != nil {
		e, ok = c.next()
	}
	switch {
	case !ok:
		testenv.Must(c.t, c.cmd.Wait())
	case e.Error == nil:
		c.t.Fatalf("the stream continues, want its end: %s", c.lines.Text())
	default:
		got = e.Error.Code
	}
	if got != want {
		c.t.Errorf("the stream ends with %v, want %v", got, want)
	}
}

// coord makes a unary call, which must end with an HTTP status, and returns the response.
func coord(t *testing.T, status int, url, method string, message body) (answer body) {
	t.Helper()
	text, err := json.Marshal(message)
	testenv.Must(t, err)
	request, err := http.NewRequestWithContext(t.Context(), "POST", url+"/coord.v1/"+method, bytes.NewReader(text))
	testenv.Must(t, err)
	request.Header.Set("Authorization", harness.Token(t, url))
	response, err := http.DefaultClient.Do(request)
	testenv.Must(t, err)
	defer response.Body.Close()
	if err := json.NewDecoder(response.Body).Decode(&answer); err != nil || response.StatusCode != status {
		t.Fatalf("%s %s: %d %v, %v; want %d", method, text, response.StatusCode, answer, err, status)
	}
	return answer
}

func wantState(t *testing.T, url string, token fence.Token, want string) {
	t.Helper()
	if got := coord(t, http.StatusOK, url, "holds/verify", body{"token": token})["standing"]; got != "STANDING_"+want {
		t.Errorf("the token %s is %v, want %s", token, got, want)
	}
}

func coordRelease(t *testing.T, url string, token fence.Token) (released bool) {
	t.Helper()
	return coord(t, http.StatusOK, url, "holds/release", body{"token": token})["released"] == true
}

type body map[string]any

func rises(t *testing.T, first, then fence.Token) {
	t.Helper()
	if order, err := first.Compare(then); err != nil || order >= 0 {
		t.Errorf("the later token is not greater: %s, then %s: %v", first, then, err)
	}
}

// TestCurlAndGoExcludeEachOther checks that holders of a lock exclude each other, whether they use curl or the
// recipes. The first one to wait is the next holder.
func TestCurlAndGoExcludeEachOther(t *testing.T) {
	t.Parallel()
	url := harness.StartCluster(t, 1).Members[0].ClientURL
	ctx, client := harness.Context(t), harness.NewClient(t, url)
	session := harness.NewSession(t, client)
	name := "jobs/nightly über %"
	mutex, shared := recipes.NewMutex(session, name, nil), recipes.NewRWMutex(session, name, nil)

	holder := startCurl(t, url, "locks/acquire", body{"name": name})
	first, _ := holder.granted()
	if _, err := mutex.TryLock(ctx); !errors.Is(err, recipes.ErrLocked) {
		t.Fatalf("TryLock while curl holds the lock: %v, want ErrLocked", err)
	}
	if _, err := shared.TryRLock(ctx); !errors.Is(err, recipes.ErrLocked) {
		t.Fatalf("TryRLock while curl holds the lock: %v, want ErrLocked", err)
	}
	startCurl(t, url, "locks/acquire", body{"name": name, "try": true}).wantEnd(codes.AlreadyExists)
	wantState(t, url, first, "CURRENT")
	if !coordRelease(t, url, first) || coordRelease(t, url, first) {
		t.Error("the first release reports false, or the second one true")
	}
	holder.wantEnd(codes.OK)
	hold, err := mutex.Lock(ctx)
	testenv.Must(t, err)
	rises(t, first, hold.Token())
	wantState(t, url, first, "STALE")

	waiter := startCurl(t, url, "locks/acquire", body{"name": name})
	waiter.begun()
	harness.AwaitKeys(t, client, "/coordd/locks/", 2)
	wantState(t, url, hold.Token(), "CURRENT")
	testenv.Must(t, hold.Unlock(ctx))
	second, _ := waiter.granted()
	rises(t, hold.Token(), second)

	// An operator deletes the key.
	_, err = client.Delete(ctx, "/coordd/locks/", clientv3.WithPrefix())
	testenv.Must(t, err)
	waiter.wantEnd(codes.Aborted)
	wantState(t, url, second, "STALE")
}

// TestCurlShares checks that shared holders exclude exclusive ones.
func TestCurlShares(t *testing.T) {
	t.Parallel()
	url := harness.StartCluster(t, 1).Members[0].ClientURL
	ctx, client := harness.Context(t), harness.NewClient(t, url)
	session := harness.NewSession(t, client)
	one, _ := startCurl(t, url, "locks/acquire", body{"name": "l", "shared": true}).granted()
	startCurl(t, url, "locks/acquire", body{"name": "l", "shared": true, "try": true}).granted()
	reader, err := recipes.NewRWMutex(session, "l", nil).TryRLock(ctx)
	testenv.Must(t, err)
	if _, err := recipes.NewMutex(session, "l", nil).TryLock(ctx); !errors.Is(err, recipes.ErrLocked) {
		t.Fatalf("TryLock while readers hold the lock: %v, want ErrLocked", err)
	}
	writer := startCurl(t, url, "locks/acquire", body{"name": "l"})
	writer.begun()
	harness.AwaitKeys(t, client, "/coordd/locks/", 4)
	startCurl(t, url, "locks/acquire", body{"name": "l", "shared": true, "try": true}).wantEnd(codes.AlreadyExists)
	_, err = client.Delete(ctx, "/coordd/locks/l/q/r/", clientv3.WithPrefix())
	testenv.Must(t, err)
	last, _ := writer.granted()
	rises(t, one, last)
	if err := reader.Verify(ctx); !errors.Is(err, recipes.ErrLost) {
		t.Errorf("Verify of a reader whose key was deleted: %v, want ErrLost", err)
	}
}

// TestCurlAndGoShareASemaphore checks that holders with curl and with the recipes share one limit, and that a higher
// limit admits the first waiter.
func TestCurlAndGoShareASemaphore(t *testing.T) {
	t.Parallel()
	url := harness.StartCluster(t, 1).Members[0].ClientURL
	ctx := harness.Context(t)
	semaphore := recipes.NewSemaphore(harness.NewSession(t, harness.NewClient(t, url)), "s", nil)
	token, _ := startCurl(t, url, "semaphores/acquire", body{"name": "s", "weight": 2, "limit": 3}).granted()
	if _, err := semaphore.TryAcquire(ctx, 2); !errors.Is(err, recipes.ErrLocked) {
		t.Fatalf("TryAcquire of 2 slots when 1 is free: %v, want ErrLocked", err)
	}
	_, err := semaphore.TryAcquire(ctx, 1)
	testenv.Must(t, err)
	waiter := startCurl(t, url, "semaphores/acquire", body{"name": "s"})
	waiter.begun()
	coord(t, http.StatusOK, url, "semaphores/setlimit", body{"name": "s", "limit": 4})
	last, _ := waiter.granted()
	if slot := last.Fields().Slot; slot != "3" {
		t.Errorf("the waiter got slot %s, want 3", slot)
	}
	if answer := coord(t, http.StatusOK, url, "semaphores/getlimit", body{"name": "s"}); answer["limit"] != "4" {
		t.Errorf("getlimit returns %v, want 4", answer)
	}
	forged := token.Fields()
	forged.Slot = "7"
	other, err := fence.New(forged)
	testenv.Must(t, err)
	wantState(t, url, token, "CURRENT")
	wantState(t, url, other, "STALE")
}

// TestCurlObservesAnElection checks that an observer learns of each leader, of each proclaimed value, and that there
// is no leader.
func TestCurlObservesAnElection(t *testing.T) {
	t.Parallel()
	url := harness.StartCluster(t, 1).Members[0].ClientURL
	observer := startCurl(t, url, "elections/observe", body{"name": "office"})
	sees := func(want string) {
		t.Helper()
		e, _ := observer.next()
		switch got := e.Result; {
		case want == "" && got.Nobody != nil:
		case want != "" && got.Leader != nil && got.Leader.Value == want:
		default:
			t.Fatalf("the observer got %s, want leader %q", observer.lines.Text(), want)
		}
	}
	sees("")
	one := startCurl(t, url, "elections/campaign", body{"name": "office", "value": "one"})
	term, _ := one.granted()
	sees("one")
	coord(t, http.StatusOK, url, "elections/proclaim", body{"token": term, "value": "uno"})
	sees("uno")
	passed := startCurl(t, url, "elections/campaign", body{"name": "office", "value": "two"})
	contender := passed.begun()
	heir := startCurl(t, url, "elections/campaign", body{"name": "office", "value": "three"})
	candidate := heir.begun().Attempt
	harness.AwaitKeys(t, harness.NewClient(t, url), "/coordd/elections/office/q/", 4) // two keys for each candidate
	nobody := strings.Repeat("0", 32)
	coord(t, http.StatusNotFound, url, "elections/transfer", body{"token": term, "candidate": nobody})
	coord(t, http.StatusOK, url, "elections/transfer", body{"token": term, "candidate": candidate})
	next, appointed := heir.granted()
	rises(t, term, next)
	one.wantEnd(codes.OK)
	if appointed.Attempt != candidate {
		t.Errorf("%s leads, want %s", appointed.Attempt, candidate)
	}
	sees("three")
	coord(t, http.StatusConflict, url, "elections/proclaim", body{"token": term, "value": "late"})
	coord(t, http.StatusOK, url, "holds/abandon", body{"session": contender.Session})
	passed.wantEnd(codes.Aborted) // it has left the queue, so nobody follows the heir
	coordRelease(t, url, next)
	heir.wantEnd(codes.OK)
	sees("")
	coord(t, http.StatusNotFound, url, "elections/getleader", body{"name": "office"})
}

// TestCurlIsCutOff ends the connection of a holder, and the member that served it. Until its session expires, the
// holder can resume at any member with the same token. After that, the next waiter gets the lock.
func TestCurlIsCutOff(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3)
	killed, left := harness.SplitLeader(t, c)
	ctx := harness.Context(t)
	client := harness.NewClient(t, left[0].ClientURL, left[1].ClientURL)
	session := harness.NewSession(t, client)
	mutex := recipes.NewMutex(session, "l", nil)

	holder := startCurl(t, killed.ClientURL, "locks/acquire", body{"name": "l", "ttl_seconds": 20})
	token, contender := holder.granted()
	next := make(chan fence.Token, 1)
	go func() {
		hold, err := mutex.Lock(ctx)
		if err != nil {
			t.Errorf("the next holder: %v", err)
			next <- fence.Token{}
			return
		}
		next <- hold.Token()
	}()
	harness.AwaitKeys(t, client, "/coordd/locks/l/", 2)
	resume := func(url string) *curl {
		t.Helper()
		again := startCurl(t, url, "locks/acquire", body{"name": "l", "session": contender.Session, "attempt": contender.Attempt})
		if got, at := again.granted(); got != token || at != contender {
			t.Fatalf("the resumed stream has token and place %s %v, want %s %v", got, at, token, contender)
		}
		return again
	}
	holder.kill()
	resume(killed.ClientURL)
	killed.Kill()
	holder = resume(left[0].ClientURL)
	left[0].Stop()
	testenv.Must(t, killed.Start())
	holder.wantEnd(codes.Unavailable)
	testenv.Must(t, killed.AwaitReady(ctx))
	holder = resume(left[1].ClientURL)
	wantState(t, left[1].ClientURL, token, "CURRENT")
	select {
	case <-next:
		t.Fatal("the next holder got the lock while the first one still holds it")
	default:
	}
	holder.kill() // this time, the holder does not resume
	rises(t, token, <-next)
	late := startCurl(t, left[1].ClientURL, "locks/acquire", body{"name": "l", "session": contender.Session, "attempt": contender.Attempt})
	late.wantEnd(codes.Aborted)
}

// TestCurlSeesWhoHolds checks that the list contains all holders and waiters. With a token from the list, a client
// can ask the holder to release, whether the holder uses curl or Go.
func TestCurlSeesWhoHolds(t *testing.T) {
	t.Parallel()
	url := harness.StartCluster(t, 1).Members[0].ClientURL
	ctx, client := harness.Context(t), harness.NewClient(t, url)
	mutex := recipes.NewMutex(harness.NewSession(t, client), "l", &recipes.MutexOptions{Reason: "by Go"})
	hold, err := mutex.Lock(ctx)
	testenv.Must(t, err)
	waiter := startCurl(t, url, "locks/acquire", body{"name": "l", "identity": "curl", "reason": "by curl"})
	waiter.begun()
	harness.AwaitKeys(t, client, "/coordd/locks/l/", 2)
	list := func(kind, name string) []any {
		t.Helper()
		contenders, _ := coord(t, http.StatusOK, url, kind+"/list", body{"name": name})["places"].([]any)
		return contenders
	}
	contenders := list("locks", "l")
	if len(contenders) != 2 {
		t.Fatalf("the list is %v, want a holder and a waiter", contenders)
	}
	holder, waits := contenders[0].(map[string]any), contenders[1].(map[string]any)
	if holder["token"] != hold.Token().String() || holder["reason"] != "by Go" || waits["token"] != nil || waits["identity"] != "curl" {
		t.Fatalf("the list is %v, want Go as holder and curl as waiter", contenders)
	}
	ask := body{"token": holder["token"], "identity": "me", "reason": "it is urgent"}
	coord(t, http.StatusOK, url, "holds/asktorelease", ask)
	<-hold.ReleaseAsked()
	if by := hold.Asker(); by.Identity != "me" || by.Reason != "it is urgent" {
		t.Errorf("the request to release is from %v, want me", by)
	}
	testenv.Must(t, hold.Unlock(ctx))
	token, _ := waiter.granted()
	if contenders := list("locks", "l"); len(contenders) != 1 || contenders[0].(map[string]any)["token"] != token.String() {
		t.Fatalf("the list is %v, want only the new holder", contenders)
	}
	coord(t, http.StatusNotFound, url, "holds/asktorelease", ask)
	ask["token"] = token
	coord(t, http.StatusOK, url, "holds/asktorelease", ask)
	if e, _ := waiter.next(); e.Result.ReleaseAsked == nil || e.Result.ReleaseAsked.Identity != "me" {
		t.Errorf("the holder's stream has %s, want a request to release", waiter.lines.Text())
	}
	startCurl(t, url, "semaphores/acquire", body{"name": "s", "weight": 3, "limit": 5}).granted()
	contender := list("semaphores", "s")[0].(map[string]any)
	slot, err := fence.Parse(contender["token"].(string))
	if err != nil || contender["slots"] != "0-2" {
		t.Errorf("the semaphore's holder is listed as %v, %v", contender, err)
	}
	wantState(t, url, slot, "CURRENT")
	term, _ := startCurl(t, url, "elections/campaign", body{"name": "e", "value": "v"}).granted()
	contender = list("elections", "e")[0].(map[string]any)
	if contender["token"] != term.String() || contender["value"] != "v" {
		t.Errorf("the leader is listed as %v", contender)
	}
}

// TestCurlWaitsAtABarrier checks that curl and Go programs share a barrier.
func TestCurlWaitsAtABarrier(t *testing.T) {
	t.Parallel()
	url := harness.StartCluster(t, 1).Members[0].ClientURL
	ctx, client := harness.Context(t), harness.NewClient(t, url)
	barrier := recipes.NewBarrier(harness.NewSession(t, client), "schema", nil)
	call := func(method string, want int) { coord(t, want, url, "barriers/"+method, body{"name": "schema"}) }
	call("wait", http.StatusOK) // the barrier was never held
	call("hold", http.StatusOK)
	call("hold", http.StatusConflict)
	if err := barrier.Hold(ctx); !errors.Is(err, recipes.ErrLocked) {
		t.Fatalf("Hold of a barrier that curl holds: %v, want ErrLocked", err)
	}
	waits := startCurl(t, url, "barriers/wait", body{"name": "schema"})
	passed := make(chan bool)
	go func() { passed <- waits.lines.Scan() }()
	select {
	case <-passed:
		t.Fatalf("wait returns while the barrier is held: %s", waits.lines.Text())
	case <-time.After(100 * time.Millisecond): // no event shows that a client waits
	}
	testenv.Must(t, barrier.Release(ctx))
	if !<-passed || waits.lines.Text() != "{}" {
		t.Fatalf("after the barrier's release, wait returns %s, want {}", waits.lines.Text())
	}
	testenv.Must(t, barrier.Hold(ctx))
	call("release", http.StatusOK)
	call("release", http.StatusOK)
	testenv.Must(t, barrier.Wait(ctx))
}
