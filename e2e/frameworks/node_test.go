//go:build long

package frameworks

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/libraries"
	"github.com/coordd/coordd/e2e/testenv"
)

// needPackage returns the directory of a package that package.json names.
func needPackage(t *testing.T, name string) string {
	t.Helper()
	dir, err := filepath.Abs("node_modules/" + name)
	testenv.Must(t, err)
	if _, err := os.Stat(dir); err != nil {
		testenv.Skip(t, "%v: make e2e/frameworks/node_modules", err)
	}
	return dir
}

// stopWaits finds the times for which an example waits after pm2's signal: for its server, and in shutdown.
var stopWaits = regexp.MustCompile(`(closed, sleep\(|shutdown\(\{ waitMs: )([\d_]+)`)

// patientWaitMs replaces those times, so that work can finish on a busy machine.
const patientWaitMs = "100_000"

// longestStopMs returns how long the example can run after pm2's signal.
func longestStopMs(t *testing.T, a *app) int {
	t.Helper()
	total := 2000 // shutdown then waits for the releases
	for _, wait := range stopWaits.FindAllStringSubmatch(a.example.Code, -1) {
		ms, err := strconv.Atoi(strings.ReplaceAll(wait[2], "_", ""))
		testenv.Must(t, err)
		total += ms
	}
	return total
}

// startPM2 starts the example with the README's command, and with the client of probe.mjs. Each of the example's stopWaits
// becomes waitMs, and the kill timeout is stretched to cover patientWaitMs.
func startPM2(t *testing.T, a *app, framework, waitMs string) (reload func()) {
	t.Helper()
	readme := harness.ReadFile(t, filepath.Join(testenv.Root(t), libraries.NodeReadme))
	command := regexp.MustCompile("`pm2 (start " + a.example.File + `[^\n]*? --kill-timeout) (\d+)`).FindStringSubmatch(string(readme))
	if command == nil {
		t.Fatal("the README has no command that starts the example with a kill timeout")
	}
	killTimeoutMs, err := strconv.Atoi(command[2])
	testenv.Must(t, err)
	if stopMs := longestStopMs(t, a); killTimeoutMs <= stopMs {
		t.Errorf("the kill timeout is %d ms, but the example can take %d ms to stop", killTimeoutMs, stopMs)
	}

	a.edit(t, `from "coordd";`, `from "coordd"; import * as probe from "./probe.mjs";`)
	a.edit(t, "new Client(", "probe.client(")
	a.example.Code = stopWaits.ReplaceAllString(a.example.Code, "${1}"+waitMs)
	a.write(t, framework)

	// The variables turn off the two version checks and the link to pm2's hosted service.
	a.env = append(a.env, "PM2_HOME="+a.path("pm2"), "PM2_DISCRETE_MODE=true", "PM2_DISABLE_VERSION_CHECK=true", "PM2_NO_INTERACTION=true")
	pm2 := needPackage(t, "pm2") + "/bin/pm2"

	// With --no-daemon, the daemon is this process, which ends with the test.
	argv := append([]string{pm2, "--no-daemon"}, strings.Fields(command[1])...)
	a.start(t, append(argv, strconv.Itoa(10*killTimeoutMs))...)

	return func() {
		if out, err := a.command(t, pm2, "reload", strings.TrimSuffix(a.example.File, ".mjs")).CombinedOutput(); err != nil {
			t.Errorf("pm2 reload: %v\n%s", err, out)
			a.run(t, pm2, "kill") // If the daemon was dead, the command has started another.
			t.FailNow()
		}
	}
}

// startExpress returns when the example runs under pm2, with this value of maxHoldMs. waitMs is that of startPM2.
func startExpress(t *testing.T, a *app, maxHoldMs, waitMs string) (address string, reload func()) {
	t.Helper()
	address = harness.FreeAddress(t)
	host, port, err := net.SplitHostPort(address)
	testenv.Must(t, err)

	a.edit(t, "{ charge }", "{ authenticate, charge }")
	a.edit(t, "app.post(", "app.use(authenticate).post(")
	a.edit(t, "listen(3000)", fmt.Sprintf("listen(%s, %q)", port, host))
	a.edit(t, "maxHoldMs: 60_000", "maxHoldMs: "+maxHoldMs)
	testenv.Must(t, os.Symlink(needPackage(t, "express"), a.path("node_modules/express")))

	reload = startPM2(t, a, "express", waitMs)
	a.await(t, 2, "started")
	return address, reload
}

func testExpressHandlerThatHangs(t *testing.T, a *app) {
	address, reload := startExpress(t, a, "2000", "100")
	send(t, address, payOrder)
	a.await(t, 1, "holding orders/7")
	a.awaitNoHolder(t, "a handler that hangs keeps its lock")

	// The request is still open, so the server never closes.
	reload()
	wantExits(t, a)
}

// wantExits checks that both processes from before a reload have exited before pm2 would have killed them.
func wantExits(t *testing.T, a *app) {
	t.Helper()
	if n := a.count(t, "exited"); n != 2 {
		t.Errorf("%d of 2 processes have exited by themselves", n)
	}
}

func testExpress(t *testing.T, a *app) {
	address, reload := startExpress(t, a, "600_000", patientWaitMs)
	checkPayRoute(t, a, address)

	// These orders are charged only after the signal. One client leaves, and its order outlasts the server.
	staying, leaving := send(t, address, "POST /orders/slow1/pay"), send(t, address, "POST /orders/slow-abandoned/pay")
	keptAlive := make(chan error, 1)
	go func() { keptAlive <- payTwiceOnOneConnection(address) }()
	a.await(t, 3, "charging slowly")
	leaving.Close()

	// This order is accepted before the signal, and asks for its lock after it.
	late := send(t, address, "POST /orders/late/pay")
	a.await(t, 1, "authenticating slowly")
	reload()

	wantStatus(t, late, http.StatusOK)
	wantStatus(t, staying, http.StatusOK)
	testenv.Must(t, <-keptAlive)
	wantExits(t, a)
	a.await(t, 4, "charged slowly")
	a.awaitNoHolder(t, "the reload has left a lock")
	wantStatus(t, send(t, address, payOrder), http.StatusOK)
}

// payTwiceOnOneConnection acts like a proxy whose connection is busy when the signal comes. The server must serve both requests,
// and close the connection with the second. Otherwise the proxy would keep it from closing.
func payTwiceOnOneConnection(address string) error {
	conn, err := net.DialTimeout("tcp", address, harness.Timeout)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(2 * harness.Timeout)); err != nil {
		return err
	}

	reader := bufio.NewReader(conn)
	for range 2 {
		if _, err := io.WriteString(conn, "POST /orders/slow2/pay HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n"); err != nil {
			return err
		}
		response, err := http.ReadResponse(reader, nil)
		if err != nil {
			return err
		}
		if err := response.Body.Close(); err != nil {
			return err
		}

		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("a response on a keep-alive connection has the status %d", response.StatusCode)
		}
		if response.Close {
			return nil
		}
	}
	return errors.New("a server that is closing keeps a connection alive")
}

func testPM2Worker(t *testing.T, a *app) {
	a.edit(t, "3_600_000", strconv.FormatInt(longPeriod().Milliseconds(), 10))
	checkScheduler(t, a, startPM2(t, a, "pm2", patientWaitMs))
}

func testNodeRunner(t *testing.T, a *app) {
	a.write(t, "node-test")
	a.run(t, "node", "--test", a.example.File)
}
