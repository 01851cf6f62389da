package elected

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/retry"
)

// TestServiceOutlastsTheLocalMember: the machine has the secret, and no folder that names the other members.
func TestServiceOutlastsTheLocalMember(t *testing.T) {
	file := filepath.Join(t.TempDir(), "secret")
	testenv.Must(t, os.WriteFile(file, []byte(secret.New()), 0o600))
	c, err := cluster.Start(t.Context(), cluster.Spec{Program: testenv.Program(t, "coordd"), Size: 3, Dir: t.TempDir(), SecretFile: file})
	testenv.Must(t, err)
	t.Cleanup(c.Kill)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	connect := Connector(slots.ClientConfig{Endpoints: []string{c.Members[0].ClientURL}, SecretFile: file})
	open := func(what string) (client *clientv3.Client) {
		if !retry.Until(ctx, 100*time.Millisecond, func() bool { client, err = connect(); return err == nil }) {
			t.Fatalf("no client %s: %v", what, err)
		}
		t.Cleanup(func() { client.Close() })
		return client
	}
	leading := open("at first")
	c.Members[0].Stop()
	if !retry.Until(ctx, 100*time.Millisecond, func() bool { _, err = leading.Grant(ctx, 60); return err == nil }) {
		t.Fatalf("the client has ended with the local member: %v", err)
	}
	open("without the local member")
}
