package kv

import (
	"fmt"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/must"
)

func requestToNewStore(t *testing.T) cli.Request {
	client := must.Get(clientv3.New(clientv3.Config{Endpoints: []string{coorddtest.Start(t)}}))
	t.Cleanup(func() { _ = client.Close() })
	session := new(cli.Session)
	session.CommandTimeout = time.Minute
	return cli.Request{Session: session, Client: client, Ctx: t.Context()}
}

func TestLockTakenAfterTheSearchIsKept(t *testing.T) {
	t.Parallel()
	r := requestToNewStore(t)
	all := span{"/", "0"}
	must.Get(r.Put(r.Ctx, "/app/a", ""))
	guard := deleteGuard{spans: []span{all}}
	if err := guard.search(r, all); err != nil {
		t.Fatal(err)
	}

	must.Get(r.Put(r.Ctx, "/coordd/locks/a/q/1", ""))
	if _, err := guard.commit(r, clientv3.OpDelete("/", clientv3.WithPrefix())); err == nil || !strings.Contains(err.Error(), "/coordd/locks/a/q/1") {
		t.Errorf("the deletion: %v, want a refusal that names the lock", err)
	}
	if left := must.Get(r.Get(r.Ctx, "/", clientv3.WithPrefix())).Count; left != 2 {
		t.Errorf("%d keys are left, want 2", left)
	}
}

func TestSearchReadsAllPages(t *testing.T) {
	t.Parallel()
	r := requestToNewStore(t)
	for batch := range guardPageKeys / 100 {
		var puts []clientv3.Op
		for i := range 100 {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("team/a/%d/%d", batch, i), ""))
		}
		must.Get(r.Txn(r.Ctx).Then(puts...).Commit())
	}
	must.Get(r.Put(r.Ctx, "team/coordd/epoch", "1"))

	if err := new(deleteGuard).search(r, span{"team/", "team0"}); err == nil || !strings.Contains(err.Error(), "team/coordd/epoch") {
		t.Errorf("the search: %v, want a refusal that names the epoch", err)
	}
}
