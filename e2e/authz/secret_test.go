//go:build long

package authz

import (
	"crypto/tls"
	"net/http"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/credentials"
)

// With a secret, two callers of the table have credentials from coordctl.
const (
	machine     = reader // --role reboots
	application = writer // --prefix /b/ --locks
)

// forOperators are the routes of locksmith that a machine may not use. Requests that cannot succeed fail before they
// write, so TestCredentials tests those of rollouts.
var forOperators = []string{"set-max", "set-schedule", "hold", "unhold"}

// withCredentials returns a row with the answers for a machine and an application.
func (r row) withCredentials() row {
	_, route, isLocksmith := strings.Cut(r.method, " /locksmith/v1/")
	switch {
	case isLocksmith && (r.rule.fails != "" || !slices.Contains(forOperators, route)):
		r.rule.gets[machine] = served
	case r.method == "coord.v1.Sessions/Open": // it reads the epoch and grants a lease
		r.rule.gets[machine] = served
	case r.rule.needs == keysOfA.needs, r.rule.needs == theReader.needs:
		r.rule.gets[machine] = denied
	case strings.Contains(r.method, " /v2/keys"): // the v2 API has other keys
		r.rule.gets[application] = denied
	}
	return r
}

// TestGuardsWithASecret tests the table in a cluster that is protected as the guides say.
func TestGuardsWithASecret(t *testing.T) {
	t.Parallel()
	file := harness.NewSecretFile(t)
	r := launch(t, cluster.Spec{Size: 1, SecretFile: file}) // some rows need the leader, and this one stays
	asRoot, err := secret.RootConfig(file)
	testenv.Must(t, err)
	r.admin = harness.Connect(t, clientv3.Config{Endpoints: r.cluster.Endpoints(), TLS: asRoot})
	leader := r.cluster.Members[0]
	c := harness.Protected{Cluster: &cluster.Cluster{Members: r.cluster.Members}, SecretFile: file, Dir: t.TempDir()} // without the learner
	r.dial(t, leader, asRoot)
	r.take(t, []step{{"etcdserverpb.Auth/RoleAdd", `{"name": "reader"}`}, {"etcdserverpb.Auth/RoleAdd", `{"name": "writer"}`}})
	r.names["v2Index"] = "1" // the v2 API accepts no certificate
	r.prepareByGRPC(t)
	r.addLearner(t)
	keyring, err := secret.Load(file) // secret.ClientConfig would derive the CAs again for each of the many connections
	testenv.Must(t, err)
	r.dial(t, leader, &tls.Config{MinVersion: tls.VersionTLS12, ServerName: secret.ServerName, RootCAs: keyring.ClientCAs()})
	r.tokens[impostor] = "no-token.5"
	t.Run("users are off", r.testOnlyRootIsServed)

	for as, dir := range map[caller]string{
		machine:     c.NewCredentials(t, "web-7", "--role", "reboots"),
		application: c.NewCredentials(t, "shop", "--prefix", "/b/", "--locks"),
	} {
		folder, err := credentials.Read(dir)
		testenv.Must(t, err)
		r.users[as], r.passwords[as], r.tokens[as] = folder.User, folder.Password, r.leader.logIn(t, folder.User, folder.Password)
	}
	r.state = r.look(t)
	for _, row := range table {
		row = row.withCredentials()
		questions := slices.DeleteFunc(row.questions(t, r.leader), func(q question) bool { return q.as == root })
		t.Run(row.method, func(t *testing.T) { r.testRow(t, row, questions) })
	}
}

// dial replaces the connections to the leader.
func (r *fixture) dial(t *testing.T, leader *cluster.Member, secure *tls.Config) {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+strings.TrimPrefix(leader.ClientURL, "https://"), credentials.RequireTLS(secure)...)
	testenv.Must(t, err)
	t.Cleanup(func() { conn.Close() })
	r.leader = &member{Member: leader, role: "the leader", conn: conn}
	r.web = harness.NewHTTPClient(t, &http.Transport{TLSClientConfig: secure.Clone(), MaxIdleConnsPerHost: atOnce})
}

// testOnlyRootIsServed checks that a caller gets nothing while users are off that it would not get otherwise.
func (r *fixture) testOnlyRootIsServed(t *testing.T) {
	r.state = r.look(t)
	var all []question
	for _, row := range table {
		all = append(all, slices.DeleteFunc(row.questions(t, r.leader), func(q question) bool {
			return q.as > impostor || row.rule.gets[q.as] == served
		})...)
	}
	r.each(t.Context(), all, func(q question, got reply) {
		if !got.is(noUser) && !got.is(q.row.rule.gets[q.as]) {
			t.Errorf("%s: gets %s, want %s", q, got, noUser)
		}
	})
	r.wantUnchanged(t, "a stranger")
}
