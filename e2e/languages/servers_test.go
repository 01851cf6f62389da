//go:build long

package languages

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// servers has the arguments with which Python runs recipes/python/tests/service.py.
var servers = map[string]string{
	"sync-preload":     gunicorn + "--preload service:wsgi",
	"gthread-preload":  gunicorn + "--preload --threads 4 service:wsgi",
	"gevent":           gunicorn + "-k gevent service:wsgi",
	"gevent-preload":   gunicorn + "--preload -k gevent service:wsgi",
	"eventlet":         gunicorn + "-k eventlet service:wsgi",
	"eventlet-preload": gunicorn + "--preload -k eventlet service:wsgi",
	"uvicorn-preload":  gunicorn + "--preload -k uvicorn.workers.UvicornWorker service:asgi",
	"uvicorn":          "-m uvicorn --host HOST --port PORT service:asgi",
}

const gunicorn = "-m gunicorn --bind HOST:PORT --workers 2 --timeout 600 "

// testServers checks that concurrent requests to a Python service get a lock one after another, whatever serves them.
func testServers(t *testing.T, s *site, py language) {
	testenv.Need(t, command(t, "", python, "-c", "import eventlet, gevent, gunicorn, uvicorn").Run())
	installed := strings.TrimSpace(run(t, py.dir, py.interpreter, "-c", "import sysconfig; print(sysconfig.get_path('purelib'))"))
	env := []string{"env", "PYTHONPATH=" + installed, "COORDD_CREDENTIALS=" + s.credentials}

	for name, args := range servers {
		t.Run(name, func(t *testing.T) {
			address := harness.FreeAddress(t)
			host, port, err := net.SplitHostPort(address)
			testenv.Must(t, err)
			args = strings.NewReplacer("HOST", host, "PORT", port).Replace(args)
			server := command(t, py.dir, env...)
			server.Args = append(server.Args, "LOCK="+name, python)
			server.Args = append(server.Args, strings.Fields(args)...)
			server.Cancel = func() error { return syscall.Kill(-server.Process.Pid, syscall.SIGKILL) } // with its workers
			harness.Background(t, server)

			const requests = 8
			var pending []net.Conn
			for range requests {
				pending = append(pending, sendRequest(t, address))
			}
			tokens := map[string]bool{}
			for _, conn := range pending {
				tokens[readResponse(t, conn)] = true
			}
			if len(tokens) != requests {
				t.Errorf("%d requests have the tokens %v, want one each", requests, tokens)
			}
		})
	}

	t.Run("patch without a fork", func(t *testing.T) {
		const program = "import service, gevent.monkey; gevent.monkey.patch_all(); service.wsgi({}, print)"
		run(t, py.dir, append(env, "LOCK=unforked", python, "-c", program)...)
	})
}

// sendRequest sends a request as soon as a server listens, and does not wait for the response.
func sendRequest(t *testing.T, address string) (conn net.Conn) {
	t.Helper()
	harness.Await(t, "the server does not listen", func() bool {
		var err error
		conn, err = new(net.Dialer).DialContext(t.Context(), "tcp", address)
		return err == nil
	})
	t.Cleanup(func() { conn.Close() })
	_, err := io.WriteString(conn, "GET / HTTP/1.0\r\n\r\n")
	testenv.Must(t, err)
	return conn
}

// readResponse returns the body of a response, which must be a success.
func readResponse(t *testing.T, conn net.Conn) string {
	t.Helper()
	testenv.Must(t, conn.SetReadDeadline(time.Now().Add(harness.Timeout)))
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	testenv.Must(t, err)
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Fatalf("the service answers %s", response.Status)
	}
	body, err := io.ReadAll(response.Body)
	testenv.Must(t, err)
	return string(body)
}
