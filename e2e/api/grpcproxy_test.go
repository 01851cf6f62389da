//go:build long

package api

import (
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestGRPCProxy runs 'coordd grpc-proxy start' in front of members that demand certificates, and etcdctl against it.
func TestGRPCProxy(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t, "ca")
	server := ca.Issue(t, "server")
	c := harness.StartSpec(t, cluster.Spec{Size: 3, ClientScheme: "http", PeerScheme: "https", Flags: ca.PeerFlags(server)})

	refused := harness.Command(t, harness.Coordd, append([]string{"grpc-proxy", "start", "--endpoints", strings.Join(c.Endpoints(), ","), "--listen-addr", harness.FreeAddress(t)},
		ca.Args(harness.NewCA(t, "clients").Issue(t, "someone"))...)...)
	if out, err := refused.CombinedOutput(); err == nil || !strings.Contains(string(out), "peer URLs, so --cert") {
		t.Errorf("grpc-proxy accepts a certificate that the members refuse: %v: %s", err, out)
	}

	proxy := startProxy(t, c, ca.Args(server, "--cert-file", server.CertFile, "--key-file", server.KeyFile, "--dial-keepalive-time", "3s")...)
	if log := harness.LogOf(t, proxy); !harness.ContainsAll(log, []string{"have no effect", "dial-keepalive-time"}) {
		t.Errorf("the log does not name the flag without effect: %s", log)
	}
	at := "https://" + strings.TrimPrefix(proxy.ClientURL, "http://")
	for _, step := range []struct{ want, args string }{
		{"OK", "put key value"},
		{"value", "get key"},
		{"held", "lock name echo held"},
		{proxy.ClientURL, "member list"}, // clients that look for members continue to use the proxy
	} {
		harness.WantEtcdctl(t, step.want, at, append([]string{"--cacert", ca.File}, strings.Fields(step.args)...)...)
	}
	harness.WantKeys(t, harness.NewClient(t, c.Endpoints()...), "key", 1)
}

// TestGRPCProxyNamespace checks that two proxies with namespaces do not see each other's keys.
func TestGRPCProxyNamespace(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 1)
	var clients []*clientv3.Client
	for _, namespace := range []string{"a/", "b/"} {
		clients = append(clients, harness.NewClient(t, startProxy(t, c, "--namespace", namespace).ClientURL))
	}
	ctx := harness.Context(t)
	events := clients[1].Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	<-events
	for i, client := range clients {
		harness.Put(t, client, "key", string(rune('a'+i)))
	}
	if e := (<-events).Events; len(e) != 1 || string(e[0].Kv.Key) != "key" || string(e[0].Kv.Value) != "b" {
		t.Errorf("a watch through the proxy of b/ gets %v, want only its own key", e)
	}
	all, err := harness.NewClient(t, c.Endpoints()...).Get(ctx, "", clientv3.WithPrefix())
	if err != nil || len(all.Kvs) != 2 || string(all.Kvs[0].Key) != "a/key" || string(all.Kvs[1].Key) != "b/key" {
		t.Errorf("the members' store has %v, %v", all, err)
	}
}

// TestGRPCProxyWithUsers checks that a proxy starts without a user after authentication was enabled, even if a member is
// down, and that its clients need one.
func TestGRPCProxyWithUsers(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t, "ca")
	cert := ca.Issue(t, "machine") // no user has this name
	for name, c := range map[string]struct {
		spec  cluster.Spec
		flags []string
	}{
		"without TLS":       {spec: cluster.Spec{Size: 3, Plain: true}},
		"with certificates": {cluster.Spec{Size: 3, ClientScheme: "https", PeerScheme: "https", Flags: append(ca.ClientFlags(cert), ca.PeerFlags(cert)...)}, ca.Args(cert)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c.spec.Flags = append(c.spec.Flags, "--bcrypt-cost=4")
			members := harness.StartSpec(t, c.spec)
			for _, step := range []string{"put key value", "user add root:r", "user grant-role root root", "auth enable"} {
				harness.WantEtcdctl(t, "", members.Members[0].ClientURL, slices.Concat(c.flags, strings.Fields(step))...)
			}
			members.Members[0].Kill()
			_, address, _ := strings.Cut(startProxy(t, members, c.flags...).ClientURL, "://") // the proxy itself has no certificate
			harness.WantEtcdctl(t, "value", address, "--user", "root:r", "get", "key")
			if out, err := harness.RunEtcdctl(t, address, "get", "key"); err == nil || !strings.Contains(out, "user name is empty") {
				t.Errorf("a client without a user gets %v: %s", err, out)
			}
		})
	}
}

// startProxy runs a proxy of a cluster until the test ends.
func startProxy(t *testing.T, c *cluster.Cluster, flags ...string) *cluster.Member {
	t.Helper()
	proxy, err := c.Proxy(flags...)
	testenv.Must(t, err)
	harness.KillOnCleanup(t, proxy)
	harness.StartReady(t, proxy)
	return proxy
}
