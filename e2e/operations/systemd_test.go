//go:build long

package operations

import (
	"bytes"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func socket(t *testing.T) (file *os.File, address string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	testenv.Must(t, err)
	t.Cleanup(func() { l.Close() })
	file, err = l.(*net.TCPListener).File()
	testenv.Must(t, err)
	t.Cleanup(func() { file.Close() })
	return file, l.Addr().String()
}

// TestSystemdService tests socket activation, readiness, the watchdog, the change of the log level, and the stop.
func TestSystemdService(t *testing.T) {
	t.Parallel()
	m := harness.NewSystemd(t)
	clients, address := socket(t)
	peers, peerAddress := socket(t)
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{address}})
	testenv.Must(t, err)
	defer client.Close()
	answered := make(chan error, 1)
	go func() { // this client connects before the service runs
		_, err := client.Put(harness.Context(t), "early", "bird")
		answered <- err
	}()
	logFile := filepath.Join(t.TempDir(), "log")
	cmd, _ := m.Start([]*os.File{clients, peers}, "client:peer", "--name", "a", "--data-dir", t.TempDir(), "--log-outputs", "stderr,"+logFile,
		"--listen-client-urls", "http://"+address, "--advertise-client-urls", "http://"+address,
		"--listen-peer-urls", "http://"+peerAddress, "--initial-advertise-peer-urls", "http://"+peerAddress)
	m.Await("STATUS=waiting for its cluster")
	m.Await("READY=1")
	m.Await("STATUS=serving")
	for range 3 {
		m.Await("WATCHDOG=1")
	}
	if err := <-answered; err != nil {
		t.Errorf("the client that connected before the service started: %v", err)
	}
	testenv.Must(t, cmd.Process.Signal(syscall.SIGUSR1))
	harness.Await(t, "SIGUSR1 did not change the log's level", func() bool { return bytes.Contains(harness.ReadFile(t, logFile), []byte("changing the log level")) })
	testenv.Must(t, cmd.Process.Signal(syscall.SIGTERM))
	m.Await("STOPPING=1")
	if err := cmd.Wait(); err != nil {
		t.Errorf("after SIGTERM, coordd ends with %v", err)
	}
}

// TestSocketWithoutURL passes a socket that no URL matches. The member must refuse to start, because clients of that
// socket would wait forever.
func TestSocketWithoutURL(t *testing.T) {
	t.Parallel()
	m := harness.NewSystemd(t)
	unknown, address := socket(t)
	cmd, log := m.Start([]*os.File{unknown}, "web", "--data-dir", t.TempDir(),
		"--listen-client-urls", "http://127.0.0.1:0", "--advertise-client-urls", "http://127.0.0.1:2379", "--listen-peer-urls", "http://127.0.0.1:0")
	if err := cmd.Wait(); err == nil || !strings.Contains(log.String(), address) {
		t.Errorf("coordd ended with %v, want an error that names %s", err, address)
	}
}

// TestUnitsAreValid checks the units with systemd-analyze: they must cause no warnings and have a low exposure.
func TestUnitsAreValid(t *testing.T) {
	t.Parallel()
	testenv.NeedProgram(t, "systemd-analyze")
	dir := t.TempDir()
	found, err := filepath.Glob(filepath.Join("..", "..", "deploy", "systemd", "*.s*e*")) // services and sockets
	testenv.Must(t, err)
	scripts, err := filepath.Abs(filepath.Join("..", "..", "deploy", "systemd", "locksmith-"))
	testenv.Must(t, err)
	var services []string
	arguments := []string{"verify", "--man=no", "--recursive-errors=no"}
	for _, unit := range found {
		if filepath.Base(unit) == "floating-address.service" {
			continue // an example that needs further programs: e2e/machines runs it
		}
		text := strings.ReplaceAll(string(harness.ReadFile(t, unit)), "/usr/bin/", testenv.Bin(t)+"/")
		text = strings.ReplaceAll(text, "/usr/lib/locksmith/", scripts)
		text = strings.ReplaceAll(text, "/usr/lib/coordd/", filepath.Dir(scripts)+"/coordd-")
		copied := filepath.Join(dir, strings.Replace(filepath.Base(unit), "@.", "@coordd.", 1))
		harness.WriteFile(t, copied, []byte(text))
		arguments = append(arguments, copied)
		if strings.HasSuffix(copied, ".service") {
			services = append(services, copied)
		}
	}
	// A drop-in can only be checked together with its unit.
	harness.WriteFile(t, filepath.Join(dir, "dropped.service"), []byte("[Service]\nType=oneshot\nExecStart=/bin/true\n"))
	for service, samples := range map[string][]string{
		"dropped": {"50-start-slot.conf"}, "locksmithd": {"locksmithd-container.conf", "locksmithd-hooks.conf", "locksmithd-nonroot.conf"},
	} {
		for _, sample := range samples {
			text := strings.ReplaceAll(string(harness.ReadFile(t, filepath.Join("..", "..", "deploy", "systemd", sample))), "/usr/bin/", testenv.Bin(t)+"/")
			changed := filepath.Join(t.TempDir(), service+".service")
			harness.WriteFile(t, changed, append(harness.ReadFile(t, filepath.Join(dir, service+".service")), "\n"+text...))
			checkUnits(t, "verify", "--man=no", "--recursive-errors=no", changed)
		}
	}
	checkUnits(t, arguments...)
	if len(services) != 14 {
		t.Errorf("the services are %q, want 14", services)
	}
	for _, service := range services {
		if name := filepath.Base(service); strings.HasSuffix(name, "-upgrade.service") || strings.HasPrefix(name, "locksmith-prepare@") {
			continue // a package manager cannot be sandboxed: packages and their scripts may change anything
		}
		threshold := "25"
		if !strings.HasPrefix(filepath.Base(service), "coordd") {
			threshold = "30" // these services run the operator's programs, which must see the whole machine
		}
		if strings.HasPrefix(filepath.Base(service), "lock-leader@") {
			continue // its check must pass whenever it passes in a shell of root
		}
		ctx := harness.Context(t)
		out, err := exec.CommandContext(ctx, "systemd-analyze", "security", "--offline=true", "--threshold="+threshold, "--no-pager", service).CombinedOutput()
		score := regexp.MustCompile(`Overall exposure level .*`).Find(out)
		t.Logf("%s", score)
		if err != nil || score == nil {
			t.Errorf("%s exposes too much: %v\n%s", service, err, out)
		}
	}
}

// checkUnits runs systemd-analyze. It must print nothing, because an unknown key is only a warning.
func checkUnits(t *testing.T, arguments ...string) {
	t.Helper()
	out, err := exec.CommandContext(harness.Context(t), "systemd-analyze", arguments...).CombinedOutput()
	if err != nil || len(out) > 0 {
		t.Errorf("systemd-analyze %s: %v\n%s", strings.Join(arguments, " "), err, out)
	}
}
