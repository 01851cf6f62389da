package e2e

import (
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/cluster"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// TestGRPCProxy runs 'coordd grpc-proxy start' in front of members that demand certificates, and etcdctl against it.
func TestGRPCProxy(t *testing.T) {
	t.Parallel()
	ca := newAuthority(t, "ca")
	server := ca.issue(t, "server")
	c := startSpec(t, cluster.Spec{Size: 3, ClientScheme: "http", PeerScheme: "https", Flags: ca.peerPort(server)})

	refused := command(t, coordd, append([]string{"grpc-proxy", "start", "--endpoints", strings.Join(c.Endpoints(), ","), "--listen-addr", freeAddress(t)},
		ca.args(newAuthority(t, "clients").issue(t, "someone"))...)...)
	if out, err := refused.CombinedOutput(); err == nil || !strings.Contains(string(out), "peer URLs, so --cert") {
		t.Errorf("grpc-proxy accepts a certificate that the members refuse: %v: %s", err, out)
	}

	proxy := startProxy(t, c, ca.args(server, "--cert-file", server.CertFile, "--key-file", server.KeyFile, "--dial-keepalive-time", "3s")...)
	if log := logOf(t, proxy); !containsAll(log, []string{"have no effect", "dial-keepalive-time"}) {
		t.Errorf("the log does not name the flag without effect: %s", log)
	}
	at := "https://" + strings.TrimPrefix(proxy.ClientURL, "http://")
	for _, step := range []struct{ want, args string }{
		{"OK", "put key value"},
		{"value", "get key"},
		{"held", "lock name echo held"},
		{proxy.ClientURL, "member list"}, // clients that look for members continue to use the proxy
	} {
		wantCtl(t, step.want, at, append([]string{"--cacert", ca.File}, strings.Fields(step.args)...)...)
	}
	wantKeys(t, newClient(t, c.Endpoints()...), "key", 1)
}

// TestGRPCProxyNamespace checks that two proxies with namespaces do not see each other's keys.
func TestGRPCProxyNamespace(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	var clients []*clientv3.Client
	for _, namespace := range []string{"a/", "b/"} {
		clients = append(clients, newClient(t, startProxy(t, c, "--namespace", namespace).ClientURL))
	}
	ctx := within(t, patience)
	events := clients[1].Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	<-events
	for i, client := range clients {
		put(t, client, "key", string(rune('a'+i)))
	}
	if e := (<-events).Events; len(e) != 1 || string(e[0].Kv.Key) != "key" || string(e[0].Kv.Value) != "b" {
		t.Errorf("a watch through the proxy of b/ gets %v, want only its own key", e)
	}
	all, err := newClient(t, c.Endpoints()...).Get(ctx, "", clientv3.WithPrefix())
	if err != nil || len(all.Kvs) != 2 || string(all.Kvs[0].Key) != "a/key" || string(all.Kvs[1].Key) != "b/key" {
		t.Errorf("the members' store has %v, %v", all, err)
	}
}

// TestGRPCProxyWithUsers checks that a proxy starts without a user after authentication was enabled, even if a member is
// down, and that its clients need one.
func TestGRPCProxyWithUsers(t *testing.T) {
	t.Parallel()
	ca := newAuthority(t, "ca")
	cert := ca.issue(t, "machine") // no user has this name
	for name, c := range map[string]struct {
		spec  cluster.Spec
		flags []string
	}{
		"without TLS":       {spec: cluster.Spec{Size: 3, Plain: true}},
		"with certificates": {cluster.Spec{Size: 3, ClientScheme: "https", PeerScheme: "https", Flags: append(ca.clientPort(cert), ca.peerPort(cert)...)}, ca.args(cert)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c.spec.Flags = append(c.spec.Flags, "--bcrypt-cost=4")
			members := startSpec(t, c.spec)
			for _, step := range []string{"put key value", "user add root:r", "user grant-role root root", "auth enable"} {
				wantCtl(t, "", members.Members[0].ClientURL, slices.Concat(c.flags, strings.Fields(step))...)
			}
			members.Members[0].Kill()
			_, address, _ := strings.Cut(startProxy(t, members, c.flags...).ClientURL, "://") // the proxy itself has no certificate
			wantCtl(t, "value", address, "--user", "root:r", "get", "key")
			if out, err := ctl(t, address, "get", "key"); err == nil || !strings.Contains(out, "user name is empty") {
				t.Errorf("a client without a user gets %v: %s", err, out)
			}
		})
	}
}

// startProxy runs a proxy of a cluster until the test ends.
func startProxy(t *testing.T, c *cluster.Cluster, flags ...string) *cluster.Member {
	t.Helper()
	proxy, err := c.Proxy(flags...)
	must(t, err)
	adopt(t, proxy)
	startReady(t, proxy)
	return proxy
}
