//go:build long

package clients

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"text/template"
	"time"

	"github.com/coordd/coordd/coordd/certs/certtest"
	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/testenv"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
)

var server = flag.String("server", "../../bin/coordd", "the program to test; with ../peers/bin/etcd, what etcd does")

// proxies lists the proxies, and the ways in which their configurations forward calls. Programs have their paths in
// Debian, which only root has in $PATH.
var proxies = []struct {
	program, args, config string
	ways                  []string
}{
	{"/usr/sbin/nginx", "-e stderr -c", "nginx.conf", []string{"nginx_grpc", "nginx_stream"}},
	{"/usr/sbin/haproxy", "-db -f", "haproxy.cfg", []string{"haproxy_http", "haproxy_tcp"}},
	{"/usr/bin/caddy", "run --adapter caddyfile --config", "Caddyfile", []string{"caddy"}},
}

const password = "secret"

// site is one member without TLS, one with TLS and users, and the proxies in front of both.
type site struct {
	Dir           string
	At            map[string]map[string]string // by scheme and way: the address of the member or proxy
	CA, Cert, Key string                       // files
}

// newSite starts the members and proxies.
func newSite(t *testing.T) *site {
	t.Helper()
	dir := t.TempDir()
	ca := certtest.NewCA(t, dir, "ca")
	cert := ca.Issue(t, dir, "server", "server", nil)
	if err := os.Link(cert.KeyFile, cert.CertFile+".key"); err != nil { // where HAProxy looks for it
		t.Fatal(err)
	}
	s := &site{Dir: dir, CA: ca.File, Cert: cert.CertFile, Key: cert.KeyFile}
	s.At = map[string]map[string]string{
		"http":  {"direct": startMember(t, "http")},
		"https": {"direct": startMember(t, "https", "--cert-file", s.Cert, "--key-file", s.Key, "--bcrypt-cost", "4")},
	}
	s.enableUsers(t)
	for _, p := range proxies {
		if _, err := os.Stat(p.program); err != nil {
			testenv.Skip(t, "%v; 'make clients' installs it", err)
		}
		s.startProxy(t, p.program+" "+p.args, p.config, p.ways)
	}
	return s
}

// startMember starts a cluster of one member and returns its address for clients.
func startMember(t *testing.T, scheme string, flags ...string) string {
	t.Helper()
	program, err := filepath.Abs(*server)
	if err != nil {
		t.Fatal(err)
	}
	c, err := cluster.Start(t.Context(), cluster.Spec{
		Program: program, Size: 1, Dir: t.TempDir(), ClientScheme: scheme, PeerScheme: "http", Flags: flags,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Kill)
	return strings.TrimPrefix(c.Endpoints()[0], scheme+"://")
}

func (s *site) enableUsers(t *testing.T) {
	t.Helper()
	config, err := transport.TLSInfo{TrustedCAFile: s.CA}.ClientConfig()
	if err != nil {
		t.Fatal(err)
	}
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{"https://" + s.At["https"]["direct"]}, TLS: config})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	_, added := c.UserAdd(t.Context(), "root", password)
	_, granted := c.UserGrantRole(t.Context(), "root", "root")
	_, enabled := c.AuthEnable(t.Context())
	if err := errors.Join(added, granted, enabled); err != nil {
		t.Fatal(err)
	}
}

// startProxy starts a proxy with its configuration as the last argument, and waits until it listens. It runs until the
// end of the test.
func (s *site) startProxy(t *testing.T, line, config string, ways []string) {
	t.Helper()
	free, err := local.TakePorts(2 * len(ways))
	if err != nil {
		t.Fatal(err)
	}
	for i, way := range ways {
		s.At["http"][way] = fmt.Sprintf("127.0.0.1:%d", free[2*i])
		s.At["https"][way] = fmt.Sprintf("127.0.0.1:%d", free[2*i+1])
	}
	file, err := os.Create(filepath.Join(s.Dir, config))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if err := template.Must(template.ParseFiles(filepath.Join("proxies", config))).Execute(file, s); err != nil {
		t.Fatal(err)
	}
	cmd := command(t.Context(), s.Dir, line+" "+file.Name(), "HOME="+s.Dir)
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // it is killed
	for _, port := range free {
		awaitListener(t, port)
	}
}

func awaitListener(t *testing.T, port int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", fmt.Sprintf("127.0.0.1:%d", port))
		if err == nil {
			conn.Close()
			return
		}
		select {
		case <-ctx.Done():
			t.Fatal(err)
		case <-time.After(10 * time.Millisecond):
		}
	}
}
