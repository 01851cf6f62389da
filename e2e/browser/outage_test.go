package browser

import (
	"bufio"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/credentials"
)

// losesAnswers makes openTab run loseAnswers in each new tab. Only a test that is not parallel may set it.
var losesAnswers bool

// loseAnswers replaces the answer to each change that succeeds with a timeout.
const loseAnswers = `{
	const changes = /\/(txn|compaction|alarm|restore|limit|break|asktorelease|moveleader|add|remove|promote|changepw|delete|grant|revoke|enable|disable|pause|resume|set-max|unlock|forget|hold|unhold|start|cancel|retry|skip)$/;
	const send = fetch;
	window.fetch = async (url, options) => {
		const response = await send(url, options);
		const isChange = response.ok && changes.test(url.pathname) && !/"dry_run":true|"action":"GET"/.test(options.body);
		return isChange && (!url.pathname.endsWith("txn") || (await response.clone().json()).succeeded)
			? Response.json({code: 14, message: "etcdserver: request timed out"}, {status: 503}) : response;
	};
}`

// TestLostAnswers repeats the tests of the screens while no change gets its answer. The page must find each one in the store.
func TestLostAnswers(t *testing.T) {
	losesAnswers = true
	t.Cleanup(func() { losesAnswers = false })
	c := start(t, 1)
	store := connect(t, c)
	for _, screen := range []struct {
		name string
		test func(*testing.T, string, *clientv3.Client)
	}{
		{"edit", testEdit}, {"history", testHistory}, {"limit", testFields},
		{"locks", testLocks}, {"reboots", testReboots}, {"forget", testForget}, {"rollouts", testRollouts},
	} {
		t.Run(screen.name, func(t *testing.T) { screen.test(t, c.Members[0].ClientURL, store) })
	}
	t.Run("users", TestManageUsers)
}

// testLostRequest checks that the page tells when a change has not arrived, and lets the user repeat it.
func testLostRequest(t *testing.T, member string, _ *clientv3.Client) {
	p := open(t, member, "#/reboots/lost")
	p.press("Pause…")
	p.fill("reason", "a holiday")
	eval[any](p, `{
		const send = fetch;
		window.fetch = (url, options) => url.pathname.endsWith("/pause") ? (window.fetch = send, Promise.reject(new TypeError())) : send(url, options);
	}`)
	p.hide(true) // the check waits for that
	p.press("Pause")
	p.await(`document.querySelector("dialog .problem").innerText.includes("It is not known whether this was done")`)
	p.hide(false)
	p.await(`document.querySelector("dialog .problem").innerText.includes("the store does not have this change")`)
	p.confirm("Pause")
	p.await(`document.getElementById("outcomes").innerText.includes("it is done")`)
}

// testSlowMember checks that the page stops saying "Connected" before it gives up on its member.
func testSlowMember(t *testing.T, member string, _ *clientv3.Client) {
	p := open(t, member, "#/live/")
	p.awaitCurrent()
	eval[any](p, `{
		window.fetch = () => new Promise(() => {});
		import("./state.js").then(({checkMember}) => void checkMember());
	}`)
	p.sees("Waiting for the member…")
}

// TestOutage uses a cluster with a secret through coordctl console, while it loses its majority and gets it back.
func TestOutage(t *testing.T) {
	t.Parallel()
	secret := harness.NewSecretFile(t)
	c := startSpec(t, cluster.Spec{Size: 2, SecretFile: secret, Flags: []string{"--bcrypt-cost", "4"}})
	dir := t.TempDir()
	coordctl := func(args ...string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), testenv.Program(t, "coordctl"),
			append([]string{"--secret-file", secret, "--endpoints", c.Members[0].ClientURL, "--command-timeout", "1m", "--dial-timeout", "1m"}, args...)...)
		cmd.Dir, cmd.Env = dir, []string{} // without the certificates of the other tests
		return cmd
	}
	run := func(args ...string) string {
		t.Helper()
		out, err := coordctl(args...).CombinedOutput()
		if err != nil {
			t.Fatalf("coordctl %v: %v: %s", args, err, out)
		}
		return string(out)
	}
	run("credentials", "new", "alice", "--role", "root")
	run("put", "mode", "old")
	alice, err := credentials.Read(filepath.Join(dir, "alice"))
	testenv.Must(t, err)
	forwarder := coordctl("console", "--listen", "127.0.0.1:0", "--no-browser")
	out, err := forwarder.StdoutPipe()
	testenv.Must(t, err)
	harness.Background(t, forwarder)
	address, err := bufio.NewReader(out).ReadString('\n')
	testenv.Must(t, err)
	origin := strings.TrimSuffix(address, "/console/\n")

	p := openTab(t, origin, "#/cluster/")
	p.signIn("alice", alice.Password)
	p.sees("2 of 2 voters answering")
	p.photograph("cluster")
	if status := eval[string](p, `fetch("status").then((response) => response.ok ? response.text() : "")`); strings.Contains(status, c.Members[1].ClientURL) {
		t.Errorf("with a majority, the members are listed for everybody: %s", status)
	}
	p.visit("#/keys/?key=mode")
	p.press("Edit")
	p.fill("value", "new")
	p.press("Review the change")
	other := c.Members[1]
	other.Signal(syscall.SIGSTOP)
	p.press("Save")
	p.await(`document.querySelector(".panel .problem")?.innerText.includes("It is not known whether this was done")`)

	stranger := openTab(t, origin, "#/locks/")
	stranger.signIn("alice", alice.Password)
	stranger.sees("Signing in needs a majority")
	stranger.await(`$1.every((text) => document.querySelector("dialog").innerText.includes(text))`, []string{
		"It reaches 1 of 2 voters", "No answer from " + other.Name, "Start the missing members", "coordctl console --endpoints " + other.ClientURL,
	})
	stranger.await(`document.querySelector("dialog a").href === $1`, other.ClientURL+"/console/#/locks/")
	stranger.inspect("sign-in")
	p.photograph("unknown")

	p.visit("#/cluster/")
	p.sees("is still being saved")
	p.confirm("Discard")
	p.sees("its data may be out of date")
	p.press("Save a snapshot…")
	p.press("Save")
	p.sees("This member does not reach a majority. It has revision")
	p.confirm("Close")

	// The write may or may not survive the election. The page must say which, also on another screen.
	p.visit("#/space/")
	other.Signal(syscall.SIGCONT)
	p.sees("Save mode. Checked at")
	if said, stored := p.text("#outcomes"), run("get", "mode", "--print-value-only"); strings.Contains(said, "it is done") != (stored == "new\n") {
		t.Errorf("the page says %q, and the value is %q", said, stored)
	}
	p.photograph("checked")
	stranger.confirm("Sign in")
	stranger.sees("Nobody holds anything.")
}
