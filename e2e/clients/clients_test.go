//go:build long

// Package clients runs clients in several languages against coordd: directly and through proxies, without TLS, and with
// TLS and a user.
package clients

import (
	"context"
	"os/exec"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/testenv"
)

// clients lists the programs, one for each language or gRPC library. All commands run in dir; build fails if
// something is not installed. $OUT is a directory for what it builds.
var clients = []struct{ name, dir, build, run string }{
	{"Python etcd3", "python", "/usr/bin/python3 -c 'import etcd3'", "/usr/bin/python3 client.py"}, // Debian's packages need Debian's Python
	{"Node etcd3", "node", `node -e "require('etcd3')"`, "node client.js"},
	{"connect-go", "connect", "go build -o $OUT/connect .", "$OUT/connect"},
	{"etcd 3.4 client", "oldgrpc", "go build -o $OUT/oldgrpc .", "$OUT/oldgrpc"},
	{"grpc-java", "java", "./build.sh", "java -XX:TieredStopAtLevel=1 -Djava.library.path=$OUT -cp $OUT:'/usr/share/java/*' Client"},
}

// TestClients lets each client put, get, watch and lease keys, in each way.
func TestClients(t *testing.T) {
	s := newSite(t)
	for _, c := range clients {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel() // the rows of one client use the same keys, one after the other
			env := []string{"OUT=" + t.TempDir(), "CACERT=" + s.CA, "USERNAME=root", "PASSWORD=" + password}
			if out, err := command(t.Context(), c.dir, c.build, env...).CombinedOutput(); err != nil {
				testenv.Skip(t, "%s: %v; 'make clients' installs what is missing\n%s", c.build, err, out)
			}
			for scheme, addresses := range s.At {
				for way, address := range addresses {
					t.Run(way+" "+scheme, func(t *testing.T) {
						ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
						defer cancel()
						run := command(ctx, c.dir, c.run, append(env, "ENDPOINT="+scheme+"://"+address)...)
						if out, err := run.CombinedOutput(); err != nil {
							t.Errorf("%s: %v\n%s", c.run, err, out)
						}
					})
				}
			}
		})
	}
}

// command returns a command line as a process that ends with the context.
func command(ctx context.Context, dir, line string, env ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "sh", "-c", "exec "+line)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), env...)
	cmd.SysProcAttr = local.Apart()
	return cmd
}
