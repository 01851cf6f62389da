package e2e

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// manager acts like systemd: it opens sockets, receives notifications and starts coordd.
type manager struct {
	t       *testing.T
	notices *net.UnixConn
	heard   chan string
}

func newManager(t *testing.T) *manager {
	t.Helper()
	dir, err := os.MkdirTemp("", "notify") // the path of a socket must be short
	must(t, err)
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(dir, "notify"), Net: "unixgram"})
	must(t, err)
	m := &manager{t: t, notices: conn, heard: make(chan string, 1000)}
	var hearing sync.WaitGroup
	hearing.Go(func() {
		buffer := make([]byte, 4096)
		for {
			n, err := conn.Read(buffer)
			if err != nil {
				return
			}
			for line := range strings.SplitSeq(string(buffer[:n]), "\n") {
				m.heard <- line
			}
		}
	})
	t.Cleanup(func() { conn.Close(); hearing.Wait(); os.RemoveAll(dir) })
	return m
}

// start runs coordd with sockets, as a service of Type=notify with a watchdog.
func (m *manager) start(sockets []*os.File, names string, flags ...string) (process *exec.Cmd, log *bytes.Buffer) {
	m.t.Helper()
	// LISTEN_PID must be the ID of the process itself.
	cmd := exec.Command("sh", append([]string{"-c", `LISTEN_PID=$$ exec "$0" "$@"`, program(m.t, coordd)}, flags...)...)
	cmd.Env = append(os.Environ(),
		"NOTIFY_SOCKET="+m.notices.LocalAddr().String(), "WATCHDOG_USEC=300000",
		fmt.Sprintf("LISTEN_FDS=%d", len(sockets)), "LISTEN_FDNAMES="+names)
	cmd.ExtraFiles = sockets
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	log = new(bytes.Buffer)
	cmd.Stdout, cmd.Stderr = log, log
	must(m.t, cmd.Start())
	m.t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
		if m.t.Failed() {
			m.t.Logf("log:\n%s", log)
		}
	})
	return cmd, log
}

// await waits for a notification.
func (m *manager) await(want string) {
	m.t.Helper()
	timeout := time.After(patience)
	for {
		select {
		case got := <-m.heard:
			if got == want {
				return
			}
		case <-timeout:
			m.t.Fatalf("coordd did not send the notification %s", want)
		}
	}
}

func socket(t *testing.T) (file *os.File, address string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { l.Close() })
	file, err = l.(*net.TCPListener).File()
	must(t, err)
	t.Cleanup(func() { file.Close() })
	return file, l.Addr().String()
}

// TestSystemdService tests socket activation, readiness, the watchdog, the change of the log level, and the stop.
func TestSystemdService(t *testing.T) {
	t.Parallel()
	m := newManager(t)
	clients, address := socket(t)
	peers, peerAddress := socket(t)
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{address}})
	must(t, err)
	defer client.Close()
	answered := make(chan error, 1)
	go func() { // this client connects before the service runs
		_, err := client.Put(within(t, patience), "early", "bird")
		answered <- err
	}()
	logFile := filepath.Join(t.TempDir(), "log")
	cmd, _ := m.start([]*os.File{clients, peers}, "client:peer", "--name", "a", "--data-dir", t.TempDir(), "--log-outputs", "stderr,"+logFile,
		"--listen-client-urls", "http://"+address, "--advertise-client-urls", "http://"+address,
		"--listen-peer-urls", "http://"+peerAddress, "--initial-advertise-peer-urls", "http://"+peerAddress)
	m.await("STATUS=waiting for its cluster")
	m.await("READY=1")
	m.await("STATUS=serving")
	for range 3 {
		m.await("WATCHDOG=1")
	}
	if err := <-answered; err != nil {
		t.Errorf("the client that connected before the service started: %v", err)
	}
	must(t, cmd.Process.Signal(syscall.SIGUSR1))
	await(t, "SIGUSR1 did not change the log's level", func() bool { return bytes.Contains(read(t, logFile), []byte("changing the log level")) })
	must(t, cmd.Process.Signal(syscall.SIGTERM))
	m.await("STOPPING=1")
	if err := cmd.Wait(); err != nil {
		t.Errorf("after SIGTERM, coordd ends with %v", err)
	}
}

// TestSocketWithoutURL passes a socket that no URL matches. The member must refuse to start, because clients of that
// socket would wait forever.
func TestSocketWithoutURL(t *testing.T) {
	t.Parallel()
	m := newManager(t)
	unknown, address := socket(t)
	cmd, log := m.start([]*os.File{unknown}, "web", "--data-dir", t.TempDir(),
		"--listen-client-urls", "http://127.0.0.1:0", "--advertise-client-urls", "http://127.0.0.1:2379", "--listen-peer-urls", "http://127.0.0.1:0")
	if err := cmd.Wait(); err == nil || !strings.Contains(log.String(), address) {
		t.Errorf("coordd ended with %v, want an error that names %s", err, address)
	}
}

// TestUnitsAreValid checks the units with systemd-analyze: they must cause no warnings and have a low exposure.
func TestUnitsAreValid(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("systemd-analyze"); err != nil {
		t.Skip("systemd-analyze is not installed")
	}
	dir := t.TempDir()
	found, err := filepath.Glob(filepath.Join("..", "deploy", "systemd", "*.s*e*")) // services and sockets
	must(t, err)
	var services []string
	arguments := []string{"verify", "--man=no", "--recursive-errors=no"}
	for _, unit := range found {
		text := strings.ReplaceAll(string(read(t, unit)), "/usr/bin/", filepath.Dir(program(t, coordd))+"/")
		copied := filepath.Join(dir, strings.Replace(filepath.Base(unit), "@.", "@coordd.", 1))
		write(t, copied, []byte(text))
		arguments = append(arguments, copied)
		if strings.HasSuffix(copied, ".service") {
			services = append(services, copied)
		}
	}
	// A drop-in can only be checked together with its unit.
	write(t, filepath.Join(dir, "dropped.service"), []byte("[Service]\nType=oneshot\nExecStart=/bin/true\n"))
	for service, samples := range map[string][]string{
		"dropped": {"50-start-slot.conf"}, "locksmithd": {"locksmithd-container.conf", "locksmithd-hooks.conf", "locksmithd-nonroot.conf"},
	} {
		for _, sample := range samples {
			text := strings.ReplaceAll(string(read(t, filepath.Join("..", "deploy", "systemd", sample))), "/usr/bin/", filepath.Dir(program(t, coordd))+"/")
			changed := filepath.Join(t.TempDir(), service+".service")
			write(t, changed, append(read(t, filepath.Join(dir, service+".service")), "\n"+text...))
			checkUnits(t, "verify", "--man=no", "--recursive-errors=no", changed)
		}
	}
	checkUnits(t, arguments...)
	if len(services) != 4 {
		t.Errorf("the services are %q, want four", services)
	}
	for _, service := range services {
		threshold := "25"
		if !strings.HasPrefix(filepath.Base(service), "coordd") {
			threshold = "30" // these services run the operator's programs, which must see the whole machine
		}
		ctx := within(t, patience)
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
	out, err := exec.CommandContext(within(t, patience), "systemd-analyze", arguments...).CombinedOutput()
	if err != nil || len(out) > 0 {
		t.Errorf("systemd-analyze %s: %v\n%s", strings.Join(arguments, " "), err, out)
	}
}
