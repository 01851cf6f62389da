//go:build long

package conformance

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/harness"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// TestNamespace makes the calls that name keys through a proxy with a namespace. The answers must be the same as from
// etcd without one, and no key may be outside the namespace.
func TestNamespace(t *testing.T) {
	const namespace = "team/\xff" // its last byte has no successor, so the range end is shorter
	for _, g := range groups {
		if !slices.Contains([]string{"kv", "watch", "lease", "lock"}, g.name) {
			continue
		}
		t.Run(g.name, func(t *testing.T) {
			etcd := startServers(t, harness.Etcd, g)
			c := startServers(t, harness.Coordd, g)
			newFixture(t, etcd, nil).settle()
			newFixture(t, c, nil).settle()
			proxy, err := c.Proxy("--namespace", namespace)
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			t.Cleanup(proxy.Kill)
			if err := proxy.Start(); err != nil {
				t.Fatal(err)
			}
			if err := proxy.AwaitReady(ctx); err != nil {
				log, _ := os.ReadFile(proxy.LogFile)
				t.Fatalf("%v\n%s", err, log)
			}
			member := newFixture(t, c, nil)
			c.Members[0].ClientURL = proxy.ClientURL
			for _, b := range g.bodies {
				if b.name == "compact" {
					continue // it reads hashes, which cover whole keys
				}
				t.Run(b.name, func(t *testing.T) {
					r := newFixture(t, c, nil)
					r.transcript.observer = true
					if diff := play(newFixture(t, etcd, nil), b).diff(play(r, b)); diff != "" {
						t.Errorf("etcd (-) and a proxy with a namespace (+) answer differently:\n%s", diff)
					}
				})
				if t.Failed() {
					return // revisions and keys may differ from now on
				}
			}
			all, err := member.Range(member.ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, KeysOnly: true})
			if err != nil {
				t.Fatal(err)
			}
			for _, kv := range all.Kvs {
				// The lock service also writes to the queue of coordd's recipes, so that both exclude each other.
				if k := string(kv.Key); !strings.HasPrefix(k, namespace) && !strings.HasPrefix(k, "/coordd/") {
					t.Errorf("the key %q is outside the namespace", k)
				}
			}
		})
	}
}
